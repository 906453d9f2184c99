//! Generates the reference of a peer's settings from the options of `hcube node run`.

use std::fmt::Write as _;

use clap::{Arg, CommandFactory as _};

use super::{default_of, escape};
use crate::args::Cli;

/// The command with these options.
pub const COMMAND: &str = "hcube node run";

const INTRODUCTION: &str = "\
# Settings of a peer

`hcube node run` runs a peer. It reads each setting from an option, such as `--data-dir`, or from an environment variable. This
page is generated.

| where peers run | where to change a setting |
|---|---|
| [Kubernetes](../kubernetes.md) | the fields of the Hypercube, and `spec.podTemplate.env` for other variables |
| [servers](../servers.md) | `/etc/hcube/hcube.env`, then restart the service |
| `hcube local` | the options of [`hcube local up`](commands.md#hcube-local-up), and other variables in its environment |

`hcube cluster settings` shows the settings of the running peers.

| variable | option | default | meaning |
|---|---|---|---|
";

/// The page.
pub fn page() -> String {
    let mut command = Cli::command();
    command.build();
    let names = COMMAND.split(' ').skip(1);
    let run =
        names.fold(&command, |command, name| command.find_subcommand(name).expect("the command exists"));
    let is_setting = |arg: &&Arg| !arg.is_global_set() && !arg.is_hide_set() && arg.get_env().is_some();
    let mut page = INTRODUCTION.to_owned();
    for arg in run.get_arguments().filter(is_setting) {
        let variable = arg.get_env().unwrap_or_default().to_string_lossy();
        let option = arg.get_long().unwrap_or_default();
        let default = if arg.get_action().takes_values() { default_of(arg) } else { String::new() };
        let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
        let help = escape(&help).replace("\n\n", ". ").replace('|', "\\|");
        writeln!(page, "| `{variable}` | `--{option}` | {default} | {help} |")
            .expect("writing to a string cannot fail");
    }
    page
}

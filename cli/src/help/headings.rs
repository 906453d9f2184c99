//! The headings of the commands in `hcube --help`. clap has only one for all of them.

use std::fmt::Write as _;

use clap::Command;

const HEADINGS: [(&str, &[&str]); 8] = [
    ("Run a hypercube", &["demo", "local", "server", "k8s", "node"]),
    (
        "Topics and messages",
        &["topic", "publish", "pull", "subscribe", "get", "set", "unset", "publisher", "transaction"],
    ),
    ("Consumer groups", &["group", "work", "ack"]),
    ("Backups", &["archive", "backup", "restore"]),
    ("Watch and administer", &["doctor", "top", "console", "cluster", "replica", "route"]),
    ("Access", &["token", "user", "acl", "quota", "auth", "block", "unblock"]),
    ("Test", &["verify", "bench"]),
    ("This command", &["config", "explain", "completions"]),
];

/// Gives the definition of `hcube` its help.
pub fn add(definition: Command) -> Command {
    let (header, literal) = (definition.get_styles().get_header(), definition.get_styles().get_literal());
    let width =
        HEADINGS.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or_default();
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in HEADINGS {
        write!(template, "\n{header}{heading}:{header:#}\n").expect("writing to a string cannot fail");
        for command in names.iter().filter_map(|name| definition.find_subcommand(name)) {
            let (name, about) = (command.get_name(), command.get_about().cloned().unwrap_or_default());
            writeln!(template, "  {literal}{name:width$}{literal:#}  {about}")
                .expect("writing to a string cannot fail");
        }
    }
    write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}")
        .expect("writing to a string cannot fail");
    definition.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn the_help_lists_each_command_once_and_all_options() {
        let mut definition = add(Cli::command());
        let help = definition.render_help().to_string();
        for command in definition
            .get_subcommands()
            .filter(|command| !command.is_hide_set() && command.get_name() != "help")
        {
            assert_eq!(
                help.matches(&format!("\n  {} ", command.get_name())).count(),
                1,
                "{}",
                command.get_name()
            );
        }
        for option in definition.get_arguments().filter_map(|arg| arg.get_long()) {
            assert!(help.contains(&format!("--{option}")), "{option}");
        }
    }
}

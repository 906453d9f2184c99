//! `hcube config`: the hypercube that commands use if no option or variable selects one.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::{Output, Table};
use hcube_client::parse_endpoint;
use serde::{Deserialize, Serialize};

use crate::install::config::args::{ConfigCommand, SavedOption};

pub mod args;

/// The content of the file.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct SavedDefaults {
    endpoint: Option<String>,
    ca_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
}

/// Runs the command.
pub fn run(command: ConfigCommand, output: &Output) -> anyhow::Result<()> {
    let path = path().context("neither XDG_CONFIG_HOME nor HOME is set; set one, or use HCUBE_ENDPOINT")?;
    let (name, value) = match command {
        ConfigCommand::Show => {
            output.info(format_args!(
                "saved in {}; for the settings of peers, use `hcube cluster settings`",
                path.display()
            ));
            return output.document(&load(&path)?, table);
        }
        ConfigCommand::Set { name, value } => (Some(name), Some(value)),
        ConfigCommand::Unset { name } => (name, None),
    };
    let mut saved = if name.is_some() { load(&path)? } else { SavedDefaults::default() };
    let file = |name: String| {
        std::fs::File::open(&name)
            .and_then(|_| std::path::absolute(&name))
            .with_context(|| format!("cannot open {name}"))
    };
    match name {
        Some(SavedOption::Endpoint) => {
            value
                .iter()
                .flat_map(|urls| urls.split(','))
                .try_for_each(|url| parse_endpoint(url.trim()).map(drop))?;
            // The token of one hypercube must not reach another one.
            if saved.endpoint.is_some() && saved.endpoint != value {
                saved = SavedDefaults::default();
            }
            saved.endpoint = value;
        }
        Some(SavedOption::CaFile) => saved.ca_file = value.map(file).transpose()?,
        Some(SavedOption::TokenFile) => saved.token_file = value.map(file).transpose()?,
        None => {}
    }
    let text = serde_json::to_string_pretty(&saved)? + "\n";
    let written =
        path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| std::fs::write(&path, text));
    written.with_context(|| format!("cannot write {}", path.display()))?;
    output.document(&saved, table)
}

/// Like [`Connection::find`], but a saved endpoint precedes the hypercube of this machine.
pub fn connection(
    endpoints: &[String],
    ca_file: Option<&Path>,
    token_file: Option<&Path>,
    local_dir: Option<&Path>,
) -> anyhow::Result<Connection> {
    let found = Connection::find(endpoints, ca_file, token_file, local_dir)?;
    let saved = path().filter(|_| found.is_default).map(|path| load(&path)).transpose()?.unwrap_or_default();
    let Some(endpoint) = saved.endpoint else { return Ok(found) };
    let (ca_file, token_file) =
        (ca_file.or(saved.ca_file.as_deref()), token_file.or(saved.token_file.as_deref()));
    Connection::find(&[endpoint], ca_file, token_file, None)
}

/// Warns users who start a hypercube on this machine that commands do not use it.
pub fn report_saved_endpoint(output: &Output) {
    if let Some(endpoint) = path().and_then(|path| load(&path).ok()?.endpoint) {
        output.info(format_args!(
            "commands use the saved endpoint {endpoint}; to use the hypercube of this machine, run `hcube config unset`"
        ));
    }
}

fn path() -> Option<PathBuf> {
    let absolute = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let dir = absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")))?;
    Some(dir.join("hcube/config.json"))
}

fn load(path: &Path) -> anyhow::Result<SavedDefaults> {
    match std::fs::read(path) {
        Ok(bytes) => serde_json::from_slice(&hcube_core::text::decode(&bytes)).with_context(|| {
            format!("{} is invalid; correct it, or run `hcube config unset`", path.display())
        }),
        // After a change of the user, HOME may be missing or belong to another one.
        Err(error) if error.kind() == ErrorKind::NotFound || !path.exists() => Ok(SavedDefaults::default()),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

fn table(saved: &SavedDefaults) -> Table {
    let file = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    let mut table = Table::new(["option", "default"]);
    for (name, value) in [
        ("endpoint", saved.endpoint.clone()),
        ("ca-file", file(&saved.ca_file)),
        ("token-file", file(&saved.token_file)),
    ] {
        table.row([name, value.as_deref().unwrap_or("-")]);
    }
    table
}

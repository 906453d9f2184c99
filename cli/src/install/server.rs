//! `hcube server`: a hypercube on servers, with one command for each of them.
//!
//! `init` and `join` write these files to /etc/hcube. They belong to the user `hcube`, if there is one.
//!
//! | file | content | mode |
//! |---|---|---|
//! | `hcube.env` | settings of `hcube node run`: lines with `HCUBE_NAME=value` | 0644 |
//! | `secret`, `token`, `ca.key` | peer secret, administration token, key of the certificate authority | 0600 |
//! | `ca.crt`, `url` | what clients on this server need, see `HCUBE_DIR` | 0644 |
//! | `cluster-id` | only on the server that created the hypercube | 0644 |
//!
//! The service `hcube.service` of the packages runs `hcube node run` with
//! `User=hcube`, `EnvironmentFile=/etc/hcube/hcube.env`, `ConditionPathExists=/etc/hcube/hcube.env`, `StateDirectory=hcube`,
//! `StateDirectoryMode=0700`, `Restart=always` and `LimitNOFILE=65536`. The package creates the user, and neither enables
//! nor starts the service: `init` and `join` do.

use std::path::{Path, PathBuf};

use anyhow::bail;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::Output;

use crate::install::server::args::ServerCommand;

mod address;
pub mod args;
mod files;
mod init;
mod invitation;
mod invite;
mod join;
mod leave;
mod peer;
mod process;
mod redundancy;
mod replace;
mod settings;
mod status;

use files::{ConfigDir, SETTINGS, TOKEN, URL};

/// Runs `hcube server`.
pub async fn run(command: ServerCommand, output: &Output) -> anyhow::Result<()> {
    match command {
        ServerCommand::Init(args) => init::run(&args, output).await,
        ServerCommand::Join(args) => join::run(&args, output).await,
        ServerCommand::Invite { invitation, dir } => invite::run(invitation, &dir.config_dir, output).await,
        ServerCommand::Leave(args) => leave::run(&args, output).await,
        ServerCommand::Replace(args) => replace::run(&args, output).await,
        ServerCommand::Status { dir } => status::run(&dir.config_dir, output).await,
        ServerCommand::Run { dir } => process::replace_this_process(&dir.config_dir),
    }
}

/// The directory that describes the hypercube of this server, for commands without options that select another one.
pub fn default_dir() -> Option<PathBuf> {
    Some(config_dir()).filter(|dir| dir.join(URL).exists())
}

/// Like [`default_dir`], if HCUBE_CONFIG_DIR selects it.
pub fn selected_dir() -> Option<PathBuf> {
    std::env::var_os("HCUBE_CONFIG_DIR").and_then(|_| default_dir())
}

fn config_dir() -> PathBuf {
    std::env::var_os("HCUBE_CONFIG_DIR").map_or_else(|| files::DEFAULT_DIR.into(), PathBuf::from)
}

/// The command that starts the hypercube on this machine.
pub fn start_command() -> String {
    let files = ConfigDir::new(&config_dir());
    if files.has(SETTINGS) { process::start_command(&files) } else { "hcube local up".to_owned() }
}

/// Adds the administration port of this server to a connection that uses its files.
pub fn with_administration(connection: Connection) -> anyhow::Result<Connection> {
    let dir = default_dir().filter(|_| connection.is_default);
    let is_own = |dir: &PathBuf| connection.token_file.as_deref() == Some(&dir.join(TOKEN));
    match dir.filter(is_own) {
        Some(dir) => {
            let administration = administration_of(&dir)?;
            Ok(Connection { administration, ..connection })
        }
        None => Ok(connection),
    }
}

fn administration_of(dir: &Path) -> anyhow::Result<Vec<String>> {
    if std::fs::File::open(ConfigDir::new(dir).path(TOKEN)).is_err() {
        bail!(
            "only root and hcube can read the administration token of this server; use sudo, or select the hypercube with \
             --endpoint, --ca-file and --token-file (a token of `hcube token create`)"
        );
    }
    Ok(vec![peer::OwnPeer::load(dir)?.admin_url()?])
}

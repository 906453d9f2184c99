//! Arguments of `hcube backup` and `hcube restore`.

use std::path::PathBuf;

use clap::Args;
use hcube_core::access::TopicPattern;
use hcube_core::topic::Name;

use crate::args::list::item;

/// How an archive is restored.
pub const RESTORE_ARCHIVE: &str = "an archive becomes a new hypercube with `hcube server init --archive URL --restore` or `hcube local up --archive URL --restore`";

/// Arguments of `hcube backup`.
#[derive(Debug, Clone, Args)]
#[command(after_help = BACKUP_EXAMPLES)]
pub struct BackupArgs {
    /// New directory for the backup
    #[arg(value_name = "DIRECTORY", value_parser = parse_directory)]
    pub directory: PathBuf,
    /// Topics; a `*` at the end stands for any text
    #[arg(long, alias = "topic", value_name = "TOPIC", num_args = 1.., value_delimiter = ',', default_value = "*", value_parser = item::<TopicPattern>)]
    pub topics: Vec<TopicPattern>,
    /// Leave out the consumer groups that this token cannot see, instead of failing
    #[arg(long)]
    pub own_groups: bool,
}

const BACKUP_EXAMPLES: &str = "\
Examples:
  hcube backup backups/$(date +%F)
  hcube backup billing --topics invoices 'orders.*'
  cd billing && sha256sum -c SHA256SUMS          check a backup without hcube";

/// Arguments of `hcube restore`.
#[derive(Debug, Clone, Args)]
pub struct RestoreArgs {
    /// Directory of the backup
    #[arg(value_name = "DIRECTORY", value_parser = parse_backup)]
    pub directory: PathBuf,
    /// Topics; a `*` at the end stands for any text
    #[arg(long, alias = "topic", value_name = "TOPIC", num_args = 1.., value_delimiter = ',', default_value = "*", value_parser = item::<TopicPattern>)]
    pub topics: Vec<TopicPattern>,
    /// Restore one topic under this name, beside the original
    #[arg(long = "as", aliases = ["rename", "to"], value_name = "TOPIC")]
    pub new_name: Option<Name>,
    /// Only check the files and list the topics; needs no hypercube
    #[arg(long, aliases = ["verify", "list", "dry-run"])]
    pub check: bool,
    /// Leave out the consumer groups that this token cannot restore, instead of failing
    #[arg(long)]
    pub own_groups: bool,
}

/// Refuses the subcommands that other tools have, because they would become the name of the directory.
fn parse_directory(text: &str) -> Result<PathBuf, String> {
    match text {
        "-" => Err(
            "a backup is a directory; pack it with `tar`, or print messages with `hcube pull TOPIC -o json`"
                .into(),
        ),
        "create" | "new" | "save" => Err("use `hcube backup DIRECTORY`".into()),
        "restore" | "load" | "list" | "ls" | "check" | "verify" => {
            Err("use `hcube restore DIRECTORY`, with --check to list what it contains".into())
        }
        "status" | "show" | "describe" | "info" | "enable" | "disable" | "delete" | "help" => Err(format!(
            "`hcube backup` has no subcommands; the continuous backup is `hcube archive`, and a directory of this name is ./{text}"
        )),
        _ if is_url(text) => Err(
            "a backup is a local directory; to back up to an object store, use `hcube archive enable URL`"
                .into(),
        ),
        _ => Ok(text.into()),
    }
}

fn parse_backup(text: &str) -> Result<PathBuf, String> {
    if is_url(text) {
        return Err(format!("a backup is a local directory; {RESTORE_ARCHIVE}"));
    }
    Ok(text.into())
}

/// Other colons are common in the names of backups, as in `2026-12-17T08:00`.
fn is_url(text: &str) -> bool {
    text.split_once(":/").is_some_and(|(scheme, _)| {
        scheme.starts_with(|c: char| c.is_ascii_alphabetic()) && !scheme.contains('/')
    })
}

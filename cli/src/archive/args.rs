//! Arguments of `hcube archive`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use hcube_cli_common::units::parse_duration;

use super::options::{ScheduleArgs, StoreArgs, parse_past};
use crate::cluster::args::AdminArgs;

/// Arguments of `hcube archive`.
#[derive(Debug, Subcommand)]
pub enum ArchiveSubcommand {
    /// Start the continuous backup, or change its settings; waits for a restore point
    ///
    /// Each peer reads the credentials from its own directory archive-credentials, in /etc/hcube or in the directory of the local
    /// hypercube. With the same URL, options that are left out keep their values; to remove one, disable the archive first. On
    /// Kubernetes, set spec.archive instead.
    Enable {
        /// s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH, or a directory that all peers share
        #[arg(value_name = "URL")]
        archive: String,
        #[command(flatten)]
        store: StoreArgs,
        #[command(flatten)]
        schedule: ScheduleArgs,
        /// Do not wait for the upload
        #[arg(long)]
        no_wait: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Stop the continuous backup; its restore points stay in the store
    Disable(AdminArgs),
    /// Show the oldest and the newest restore point; fails if there is no archive, or if it does not work
    #[command(aliases = ["show", "describe"])]
    Status(AdminArgs),
    /// Wait for a restore point with all that is acknowledged now
    Checkpoint {
        /// How long to wait while the archive fails [default: 1m]
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        timeout: Option<Duration>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Let messages and restore points expire again after a restore or a repair, and continue a fenced archive
    Resume(AdminArgs),
    /// List the restore points in a store; needs no hypercube
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        source: SourceArgs,
        /// Number of the newest restore points to list
        #[arg(long, value_name = "N", default_value_t = 20)]
        last: usize,
    },
    /// Read and check all that a restore would download; needs no hypercube
    ///
    /// For each damaged object, it leaves a note in the store. The hypercube then uploads those messages again.
    #[command(alias = "check")]
    Verify {
        #[command(flatten)]
        source: SourceArgs,
        /// Check the last restore point up to this time, such as "yesterday 14:00" or 2h [default: the newest]
        #[arg(long, value_name = "TIME", value_parser = parse_past)]
        at: Option<u64>,
    },
}

/// An archive that the command reads itself.
#[derive(Debug, Clone, Args)]
pub struct SourceArgs {
    /// URL or directory of the archive
    #[arg(value_name = "URL")]
    pub archive: String,
    #[command(flatten)]
    pub store: StoreArgs,
    /// Directory with a file for each credential, such as `AWS_ACCESS_KEY_ID` [default: that of the peers on this machine]
    #[arg(long, value_name = "DIR", env = "HCUBE_ARCHIVE_CREDENTIALS", hide_env_values = true)]
    pub credentials: Option<PathBuf>,
}

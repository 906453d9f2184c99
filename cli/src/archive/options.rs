//! Options about an archive that several commands share.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use hcube_api::archive::{CloudIdentity, ScheduleChange, StoreAddress};
use hcube_cli_common::units::parse_duration;
use hcube_client::Url;
use hcube_core::topic::Name;
use jiff::Zoned;

use crate::args::list::item;
use crate::args::time::parse_time;

const HEADING: &str = "Archive";

#[derive(Debug, Clone, Args)]
pub struct StoreArgs {
    /// URL of the object store, if it is not that of the cloud provider; `https://{bucket}.HOST` is virtual-hosted
    #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new(), requires = "archive", help_heading = HEADING)]
    store_endpoint: Option<String>,
    /// Region of the S3 bucket [default: us-east-1]
    #[arg(long, requires = "archive", help_heading = HEADING)]
    region: Option<String>,
    /// Use credentials of the platform instead of files
    #[arg(long, value_enum, requires = "archive", help_heading = HEADING)]
    identity: Option<IdentityArg>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum IdentityArg {
    WebIdentity,
    PodIdentity,
    InstanceMetadata,
}

impl StoreArgs {
    /// A text with a colon before its first slash is a URL, so a mistyped one does not become a directory.
    pub fn address(&self, text: &str) -> anyhow::Result<StoreAddress> {
        let mut address = StoreAddress::new(text);
        if !text.split('/').next().is_some_and(|first| first.contains(':')) {
            let url = std::path::absolute(text).ok().and_then(|path| Url::from_file_path(path).ok());
            address.url = url.with_context(|| format!("{text:?} is neither a URL nor a directory"))?.into();
        }
        address.endpoint.clone_from(&self.store_endpoint);
        address.region.clone_from(&self.region);
        address.identity = self.identity.map(|identity| match identity {
            IdentityArg::WebIdentity => CloudIdentity::WebIdentity,
            IdentityArg::PodIdentity => CloudIdentity::PodIdentity,
            IdentityArg::InstanceMetadata => CloudIdentity::InstanceMetadata,
        });
        Ok(address)
    }
}

#[derive(Debug, Clone, Copy, Args)]
pub struct ScheduleArgs {
    /// Time between two restore points [default: 30s, or as before]
    #[arg(long, value_name = "TIME", value_parser = parse_ms, requires = "archive", help_heading = HEADING)]
    pub interval: Option<u64>,
    /// How long restore points stay [default: 7d, or as before]
    #[arg(long, value_name = "TIME", value_parser = parse_ms, requires = "archive", help_heading = HEADING)]
    pub window: Option<u64>,
    /// How long messages stay on the disks; the archive has the ONLY copy of older ones. `off` brings them back [default: off, or as before]
    #[arg(long, value_name = "TIME", value_parser = parse_ms_or_off, requires = "archive", help_heading = HEADING)]
    pub local_retention: Option<u64>,
}

impl ScheduleArgs {
    /// The error begins with the option.
    pub fn change(self) -> anyhow::Result<ScheduleChange> {
        let mut change = ScheduleChange::new(self.interval, self.window);
        change.local_retention_ms = self.local_retention;
        change.check().map_err(|problem| anyhow::anyhow!("--{}", problem.detail))?;
        Ok(change)
    }
}

/// Options of `hcube local up` and `hcube server init`.
#[derive(Debug, Clone, Args)]
pub struct NewArchiveArgs {
    /// Back up continuously to s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH or a directory
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    pub archive: Option<String>,
    /// Directory with a file for each credential, such as `AWS_ACCESS_KEY_ID`; the peers keep reading it
    #[arg(long, value_name = "DIR", help_heading = HEADING)]
    pub credentials: Option<PathBuf>,
    #[command(flatten)]
    pub store: StoreArgs,
    #[command(flatten)]
    pub schedule: ScheduleArgs,
    /// Create the hypercube from the archive, and take that over from the old one
    #[arg(long, requires = "archive", help_heading = HEADING)]
    pub restore: bool,
    /// Restore the last point up to this time, such as "yesterday 14:00" or 2h [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = parse_past, requires = "restore", help_heading = HEADING)]
    pub at: Option<u64>,
    /// Only read the archive, whose hypercube may keep running
    #[arg(long, requires = "restore", conflicts_with_all = ["interval", "window", "local_retention"], help_heading = HEADING)]
    pub read_only: bool,
    /// Restore only these topics; implies --read-only
    #[arg(long, alias = "topic", value_name = "TOPIC", num_args = 1.., value_delimiter = ',', value_parser = item::<Name>)]
    #[arg(requires = "restore", conflicts_with_all = ["interval", "window", "local_retention"], help_heading = HEADING)]
    pub topics: Vec<Name>,
    /// Take the archive over at once, without watching whether the old hypercube still writes
    #[arg(long, requires = "restore", conflicts_with_all = ["read_only", "topics"], help_heading = HEADING)]
    pub skip_wait: bool,
    /// Restore all that is intact; lists the damaged messages, whose offsets become holes
    #[arg(long, requires = "restore", help_heading = HEADING)]
    pub accept_data_loss: bool,
}

/// Returns milliseconds since 1970. A time in the future is usually a mistake of the day or the zone.
pub(super) fn parse_past(text: &str) -> Result<u64, String> {
    let now = Zoned::now();
    let time = parse_time(text, &now)?
        .ok_or("use a time such as 2026-12-17T08:00:00Z, \"yesterday 14:00\" or 2h")?
        .timestamp;
    if time > now.timestamp() {
        return Err(format!(
            "{time} is in the future; check the day and the zone, or leave --at out for the newest restore point"
        ));
    }
    time.as_millisecond().try_into().map_err(|_| format!("{time} is too long ago"))
}

/// Off is 0. A time of 0 would rather mean that nothing stays, so it is refused.
fn parse_ms_or_off(text: &str) -> Result<u64, String> {
    if text.eq_ignore_ascii_case("off") {
        return Ok(0);
    }
    parse_ms(text)
        .ok()
        .filter(|ms| *ms > 0)
        .ok_or_else(|| "use a time from 1s to 3650d, such as 1h, or off".into())
}

fn parse_ms(text: &str) -> Result<u64, String> {
    Ok(parse_duration(text)?.as_millis().try_into().unwrap_or(u64::MAX))
}

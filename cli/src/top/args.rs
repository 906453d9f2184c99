//! Arguments of `hcube top`.

use std::time::Duration;

use clap::Args;
use hcube_cli_common::units::parse_duration;

/// Arguments of `hcube top`.
#[derive(Debug, Clone, Copy, Args)]
pub struct TopArgs {
    /// Time between two updates, at least 500ms
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_interval)]
    pub interval: Duration,
    /// Stop after this number of JSON documents [default: no limit]
    #[arg(long, alias = "count", value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: Option<u64>,
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_duration(text)?;
    if interval < Duration::from_millis(500) { Err("must be at least 500ms".into()) } else { Ok(interval) }
}

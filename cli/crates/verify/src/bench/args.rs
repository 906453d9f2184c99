//! Arguments of `hcube bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use hcube_cli_common::units::parse_duration;

/// Heading of the options that need `--pods`.
const PODS: &str = "Load from pods";

const COLUMNS: &str = "\
Columns:
  student per s  the rate of the student system in docs/student-system.md, which kept all in memory
  ratio          the measured rate, divided by that one
  of limit       the measured rate, as a part of what the disk and the network allow for one client";

/// Arguments of `hcube bench`.
#[derive(Debug, Clone, Args)]
#[command(after_help = COLUMNS)]
pub struct BenchArgs {
    /// Start a local hypercube with this number of peers, instead of using --endpoint
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=64))]
    pub peers: Option<u16>,
    /// Start the peers of --peers with TLS
    #[arg(long, requires = "peers")]
    pub tls: bool,
    /// Number of sequential requests to each API
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub requests: u32,
    /// Number of clients in the concurrent part, or in each pod; 0 skips this part
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(0..=4096))]
    pub clients: u16,
    /// Number of messages in the concurrent part, over all clients
    #[arg(long, value_name = "N", default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(1..=100_000_000))]
    pub messages: u32,
    /// Size of a message value
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub size: u32,
    /// Directory for the fdatasync measurement and for the data of --peers [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Run the concurrent part from this number of pods, in the namespace of a Hypercube on Kubernetes
    #[arg(
        long,
        value_name = "N",
        value_parser = clap::value_parser!(u16).range(1..=256),
        conflicts_with_all = ["peers", "requests", "messages", "dir"],
        help_heading = PODS
    )]
    pub pods: Option<u16>,
    /// Duration of each of the three loads
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_time, requires = "pods", help_heading = PODS)]
    pub duration: Duration,
    /// How long to wait until all pods run
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_time, requires = "pods", help_heading = PODS)]
    pub start_timeout: Duration,
    /// Image of the pods, which must be one of hcube-node [default: that of the peers]
    #[arg(long, value_name = "IMAGE", requires = "pods", help_heading = PODS)]
    pub image: Option<String>,
    /// Label of the pods, for example one that a network policy requires; can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_label, requires = "pods", help_heading = PODS)]
    pub pod_label: Vec<(String, String)>,
}

fn parse_time(text: &str) -> Result<Duration, String> {
    let time = parse_duration(text)?;
    if (1..=3600).contains(&time.as_secs()) { Ok(time) } else { Err("use a time from 1s to 1h".to_owned()) }
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("use KEY=VALUE, such as team=billing")?;
    Ok((key.to_owned(), value.to_owned()))
}

//! Arguments of `hcube demo`.

use clap::Args;

/// Arguments of `hcube demo`.
#[derive(Debug, Clone, Args)]
pub struct DemoArgs {
    /// Number of peers
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u16).range(3..=64))]
    pub peers: u16,
    /// Keep data and logs of the peers
    #[arg(long)]
    pub keep: bool,
}

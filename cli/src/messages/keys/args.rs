//! Arguments of `hcube get`, `hcube set` and `hcube unset`.

use clap::Args;
use hcube_core::topic::Name;

/// Arguments of `hcube get`.
#[derive(Debug, Clone, Args)]
#[command(after_help = EXAMPLES)]
pub struct GetArgs {
    /// Topic
    pub topic: Name,
    /// Key [default: all keys, each with its value]
    pub key: Option<String>,
    /// Only keys that begin with this text
    #[arg(long, value_name = "TEXT", conflicts_with = "key")]
    pub prefix: Option<String>,
    /// Print the stored messages of these keys, and then each new one
    #[arg(short, long, short_alias = 'f', alias = "follow")]
    pub watch: bool,
    /// Look only in this partition
    #[arg(long, value_name = "P", requires = "key", conflicts_with = "watch")]
    pub partition: Option<u16>,
}

const EXAMPLES: &str = "\
Examples:
  hcube set prices tea 9.90
  hcube get prices tea
  hcube get prices --prefix te --watch
  hcube unset prices tea";

/// Arguments of `hcube set`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "To change the settings of a topic, use `hcube topic alter`.")]
pub struct SetArgs {
    /// Topic
    pub topic: Name,
    /// Key
    pub key: String,
    /// Value; `-` stands for all of the standard input
    #[arg(allow_negative_numbers = true)]
    pub value: String,
    /// Partition [default: that of the key's newest message, or the one that the topic's partitioner chooses]
    #[arg(long, value_name = "P")]
    pub partition: Option<u16>,
}

/// Arguments of `hcube unset`.
#[derive(Debug, Clone, Args)]
pub struct UnsetArgs {
    /// Topic
    pub topic: Name,
    /// Keys
    #[arg(required = true, value_name = "KEY")]
    pub keys: Vec<String>,
    /// Publish the null values only to this partition
    #[arg(long, value_name = "P")]
    pub partition: Option<u16>,
}

//! Arguments of `hcube config`.

use clap::{Subcommand, ValueEnum};

/// Arguments of `hcube config`.
#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Show the saved defaults
    #[command(aliases = ["view", "get", "list", "ls"])]
    Show,
    /// Save a default; options and variables such as HCUBE_ENDPOINT take precedence
    Set {
        /// The option to save. The files are only used together with the saved endpoint
        name: SavedOption,
        /// URLs separated by commas, or a file
        value: String,
    },
    /// Remove a default
    Unset {
        /// The option [default: all, so that commands use the hypercube of this machine again]
        name: Option<SavedOption>,
    },
}

/// A global option that can be saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SavedOption {
    #[value(aliases = ["url", "server"])]
    Endpoint,
    CaFile,
    TokenFile,
}

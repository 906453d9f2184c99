//! Shared by all commands of `hcube`: connections to a hypercube, output, progress and exit codes.

pub mod admin_pool;
pub mod archive;
pub mod connection;
pub mod exit;
pub mod next_step;
pub mod output;
pub mod peer_name;
pub mod printer;
pub mod progress;
pub mod retries;
pub mod route;
pub mod scrub;
pub mod shell;
pub mod signals;
pub mod units;

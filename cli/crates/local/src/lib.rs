//! Runs a hypercube as processes on this machine. [`fleet::Fleet`] is the entry point.

mod admin;
mod cluster_dir;
pub mod fleet;
mod host;
mod port_owner;
pub mod ports;
mod process;

pub use cluster_dir::{ClusterDir, PendingResize, default_dir};

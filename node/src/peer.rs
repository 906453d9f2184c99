//! A running peer, without its clients: data directory, membership, threads and links.

pub(crate) mod blocking_task;
pub(crate) mod bootstrap;
pub mod config;
pub(crate) mod core_runtime;
mod discard;
mod dns_check;
pub(crate) mod engine;
pub(crate) mod handle;
mod inbox;
pub(crate) mod links;
pub(crate) mod memory_limit;
pub(crate) mod memory_shares;
pub(crate) mod metrics;
pub(crate) mod node;
pub(crate) mod own_addresses;
mod restore;
mod waiting;

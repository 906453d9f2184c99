//! The hcube peer process: threads, sockets and clocks around the pure [`hcube_broker::Peer`].
//!
//! [`Node::start`] locks the data directory and listens for other peers. A node whose disk belongs to a hypercube
//! starts at once. Any other node waits for one of these:
//!
//! - [`Node::bootstrap`] creates a hypercube with this node as a founder,
//! - another founder sends the genesis,
//! - a member sends an invitation, after this node was added to its hypercube.
//!
//! After that, [`Node::handle`] serves requests.

pub mod auth;
mod blocking_task;
mod bootstrap;
pub mod config;
mod core_runtime;
mod discard;
mod dns_check;
mod engine;
mod handle;
mod http;
mod inbox;
mod kafka;
mod links;
mod memory_limit;
mod memory_shares;
mod metrics;
mod node;
mod own_addresses;
mod port_tls;
mod restore;
pub mod run;
pub mod server;
mod service;
mod socket;
mod waiting;

pub use bootstrap::Error as MembershipError;
pub use config::Config;
pub use engine::Error as EngineError;
pub use handle::Handle;
pub use links::linked_peers;
pub use metrics::Metrics;
pub use node::{BootstrapError, BootstrapParams, Node, NodeStartError};

//! The hcube peer process: threads, sockets and clocks around the pure [`hcube_broker::Peer`].
//!
//! [`Node::start`] locks the data directory and listens for other peers. A node whose disk belongs to a hypercube
//! starts at once. Any other node waits for one of these:
//!
//! - [`Node::bootstrap`] creates a hypercube with this node as a founder,
//! - another founder sends the genesis,
//! - a member sends an invitation, after this node was added to its hypercube.
//!
//! After that, [`Node::handle`] serves requests. The modules `http` and `kafka` import `service`, which imports `peer`.

mod http;
mod kafka;
mod peer;
pub mod run;
pub mod server;
mod service;

pub use peer::bootstrap::Error as MembershipError;
pub use peer::config::{self, Config};
pub use peer::engine::Error as EngineError;
pub use peer::handle::Handle;
pub use peer::links::linked_peers;
pub use peer::metrics::Metrics;
pub use peer::node::{BootstrapError, BootstrapParams, Node, NodeStartError};
pub use service::auth;

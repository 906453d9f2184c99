//! Harness for tests of whole hypercubes. It runs the program `hcube`, sends HTTP requests to its peers and checks
//! the results. It uses no crate of the product, so that the two cannot share a bug.
//!
//! Peers run on 127.0.0.1, in network namespaces, or in the kind cluster of `tests/kind/up`. Every wait has a
//! timeout. Helpers panic with the request and the response when something unexpected happens. A [`LocalCluster`] dropped
//! by a panic prints the end of its peers' logs; a [`kubernetes::Namespace`] prints all of its objects.

pub mod argocd;
pub mod bulk;
pub mod cgroup;
pub mod cluster;
pub mod events;
pub mod file_publisher;
pub mod history;
pub mod http;
pub mod kubernetes;
pub mod load;
pub mod loop_disk;
pub mod losses;
pub mod netns;
pub mod network;
pub mod process;
pub mod program;
pub mod prometheus;
pub mod publisher;
pub mod raw;
pub mod reading;
pub mod readme;
pub mod servers;
pub mod skip;
pub mod steady_traffic;
pub mod store_server;
pub mod tmpfs;
pub mod wait;

pub use cluster::{LocalCluster, Shape};
pub use events::Events;
pub use file_publisher::FilePublisher;
pub use history::{Acked, Reading, StoredMessage};
pub use http::HttpResponse;
pub use netns::{NetnsCluster, PeerFault};
pub use process::PeerPid;
pub use program::{CommandOutput, hcube};
pub use publisher::HttpPublisher;
pub use servers::TestServers;
pub use steady_traffic::SteadyTraffic;
pub use wait::{eventually, seconds};

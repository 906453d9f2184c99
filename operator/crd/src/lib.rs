//! The custom resources `Hypercube`, `HypercubeTopic` and `HypercubeGrant`, and the YAML that installs them.
//!
//! The operator and the command line share these types. Schema and CEL rules are defined here only. The API server
//! checks them.

#![warn(missing_docs)]

pub mod conditions;
pub mod grant;
pub mod hypercube;
pub mod manifest;
pub mod names;
pub mod quantity;
pub mod topic;

pub use grant::{HypercubeGrant, HypercubeGrantSpec, HypercubeGrantStatus};
pub use hypercube::{Hypercube, HypercubeSpec, HypercubeStatus};
pub use quantity::{Amount, ByteAmount};
pub use topic::{HypercubeTopic, HypercubeTopicSpec, HypercubeTopicStatus, TopicCompactionSpec};

/// API group of the resources, and prefix of their labels and annotations.
pub const GROUP: &str = "hcube.dev";

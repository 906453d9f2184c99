//! The Kubernetes operator of hcube.
//!
//! [`reconcile`] runs one step after the other: observe, validate, plan, build, execute, update the status. Validation,
//! planning and building are pure functions. The cluster itself moves replicas. While the operator or Kubernetes is
//! down, clients can still publish and subscribe; only scaling and repairs stop.

pub(crate) mod access;
mod archive;
pub mod build;
pub mod config;
pub mod context;
pub(crate) mod count;
pub mod error;
pub mod events;
pub mod execute;
pub mod health;
mod ignored;
pub mod kubernetes;
pub mod leader_election;
pub mod metrics;
pub mod observe;
pub(crate) mod openshift;
pub mod ownership;
pub mod peers;
pub mod plan;
pub mod rbac;
pub mod reconcile;
pub mod run;
pub mod secrets;
pub mod status;
pub mod stores;
pub mod topics;
pub(crate) mod update_time;
pub mod validate;
pub mod watches;

pub use hcube_crd::names;

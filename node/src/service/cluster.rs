//! The state of the hypercube and of this peer, as clients see it.

pub(crate) mod cluster_view;
pub(crate) mod description;
pub(crate) mod health;
pub(crate) mod member_status;
pub(crate) mod phase;
pub(crate) mod plan_cache;
pub(crate) mod ready;
pub(crate) mod reported_leaders;
pub(crate) mod shared_hosts;
pub(crate) mod whole_view;

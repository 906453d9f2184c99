//! Data types and algorithms of hcube: ids, limits, names, access rules and record batches, for clients and servers.
//!
//! This crate has no I/O, no clock, no async runtime and no source of randomness.

#![warn(missing_docs)]

pub mod access;
pub mod codec;
pub mod conf;
pub mod consumer_group;
pub mod ends;
pub mod failpoints;
pub mod feature;
pub mod ids;
pub mod key;
pub mod limits;
pub mod load;
pub mod meta;
pub mod record;
pub mod rng;
pub mod setting_names;
pub mod text;
pub mod topic;
#[doc(hidden)]
pub mod tree;

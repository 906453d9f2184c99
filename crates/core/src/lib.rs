//! Data types and algorithms of hcube: ids, limits, hypercube arithmetic, placement, metadata and record batches.
//!
//! This crate has no I/O, no clock, no async runtime and no source of randomness.

#![warn(missing_docs)]

pub mod access;
pub mod archive;
pub mod codec;
pub mod conf;
pub mod consumer_group;
pub mod cube;
pub mod ends;
pub mod failpoints;
pub mod feature;
pub mod history;
pub mod ids;
pub mod key;
pub mod limits;
pub mod load;
pub mod meta;
pub mod placement;
pub mod record;
pub mod rng;
pub mod text;
pub mod topic;
#[doc(hidden)]
pub mod tree;

//! Tests of one shard on several nodes with a simulated network and disks.

#![allow(clippy::unwrap_used, reason = "clippy lets tests unwrap, but not the helpers beside them")]

mod cluster;
mod disk;
mod reconfigure;

mod changes;
mod crashes;
mod force;
mod random;
mod replicas;
mod rules;
mod suspect_leader;

//! The commands that manage topics, their groups and their backups.

pub mod backup;
pub mod group;
pub mod owners;
pub mod topic;
pub mod transaction;
pub mod transfer;

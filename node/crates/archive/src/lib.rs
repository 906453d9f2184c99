//! Continuous backup to object storage, and the restore from it. See `docs/internals/archive.md`.
//!
//! An [`Archiver`] runs beside each peer, and [`jobs`] need no hypercube. Both only return [`StoreRequest`]s and take their results.
//! Inside, they are async functions without a runtime, so the simulator replays them exactly.

mod archiver;
mod catalog;
mod chain;
mod checkpoint;
mod config;
mod fetch;
mod head;
pub mod jobs;
mod leader;
mod manifest;
mod notes;
mod operation;
mod pages;
mod remote;
mod rows;
mod salvage;
mod store;
mod tasks;
#[cfg(test)]
mod tests;
mod upload;
mod work;
mod writer;

pub use archiver::{Archiver, ArchiverOutput};
pub use checkpoint::{CHECKPOINTS, Checkpoint, ShardEntry, Takeover};
pub use config::Config;
pub use jobs::inspect::{ArchiveListing, ListedPoint, Verification};
pub use jobs::plan::{RestoreMode, RestoreOrder, RestorePlan};
pub use manifest::SHARDS;
pub use operation::{StoreAnswer, StoreError, StoreOperation, StoreRequest, StoreResult};
pub use tasks::{ArchiveJob, JobProgress};

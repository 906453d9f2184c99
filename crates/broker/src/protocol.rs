//! What peers send each other, append to their logs, and pass to the threads of their node.

pub mod archive;
pub mod command;
pub mod compaction;
pub mod coordinator;
pub mod damage;
pub mod frame;
pub mod held;
pub mod merge;
pub(crate) mod observations;
pub mod recovery;
pub mod request;
pub mod stamps;
pub(crate) mod stored_batch;
pub mod transaction;
pub(crate) mod watch;

//! Reads partitions: by offset, by key, and as they grow.

pub(crate) mod compaction;
pub(crate) mod feed;
pub(crate) mod kafka_reads;
pub(crate) mod keys;
pub(crate) mod read_cache;
pub(crate) mod reader;
pub(crate) mod shared_chunk;
pub(crate) mod subscription;

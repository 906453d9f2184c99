//! Encoding of chunks. In a snapshot, all of them are in sorted files, or remote.

use std::collections::VecDeque;

use hcube_core::ids::{ReplicaId, ShardId};
use hcube_log::SortedFileId;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Chunk, ChunkLocation};

/// Stands for [`ChunkLocation::Remote`]. No replica has this file.
const ARCHIVE: SortedFileId = SortedFileId { shard: ShardId::META, replica: ReplicaId(0), generation: 0 };

#[derive(Serialize, Deserialize)]
struct ChunkRow {
    first: u64,
    end: u64,
    timestamp_ms: u64,
    bytes: u64,
    shard: ShardId,
    replica: ReplicaId,
    generation: u64,
}

pub fn serialize<S: Serializer>(chunks: &VecDeque<Chunk>, serializer: S) -> Result<S::Ok, S::Error> {
    let row = |&Chunk { first, end, timestamp_ms, bytes, location, .. }| {
        let SortedFileId { shard, replica, generation } = match location {
            ChunkLocation::File(id) => id,
            ChunkLocation::Remote => ARCHIVE,
            ChunkLocation::Log(_) => return Err(S::Error::custom("records are still in the log")),
        };
        Ok(ChunkRow { first, end, timestamp_ms, bytes, shard, replica, generation })
    };
    chunks.iter().map(row).collect::<Result<Vec<_>, _>>()?.serialize(serializer)
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<VecDeque<Chunk>, D::Error> {
    let chunk = |ChunkRow { first, end, timestamp_ms, bytes, shard, replica, generation }| {
        let file = SortedFileId { shard, replica, generation };
        let location = if file == ARCHIVE { ChunkLocation::Remote } else { ChunkLocation::File(file) };
        Chunk { first, end, timestamp_ms, greatest_ms: None, holes: 0, bytes, location }
    };
    Ok(Vec::<ChunkRow>::deserialize(deserializer)?.into_iter().map(chunk).collect())
}

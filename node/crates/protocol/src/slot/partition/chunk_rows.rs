//! Encoding of chunks. In a snapshot, all of them are in sorted files.

use std::collections::VecDeque;

use hcube_core::ids::{ReplicaId, ShardId};
use hcube_log::SortedFileId;
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{Chunk, ChunkLocation};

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
    let rows: Result<Vec<ChunkRow>, S::Error> = chunks
        .iter()
        .map(|chunk| match chunk.location {
            ChunkLocation::File(id) => Ok(ChunkRow {
                first: chunk.first,
                end: chunk.end,
                timestamp_ms: chunk.timestamp_ms,
                bytes: chunk.bytes,
                shard: id.shard,
                replica: id.replica,
                generation: id.generation,
            }),
            ChunkLocation::Log(_) => Err(S::Error::custom("records are still in the log")),
        })
        .collect();
    rows?.serialize(serializer)
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<VecDeque<Chunk>, D::Error> {
    let rows = Vec::<ChunkRow>::deserialize(deserializer)?;
    Ok(rows
        .into_iter()
        .map(|row| Chunk {
            first: row.first,
            end: row.end,
            timestamp_ms: row.timestamp_ms,
            greatest_ms: None,
            holes: 0,
            bytes: row.bytes,
            location: ChunkLocation::File(SortedFileId {
                shard: row.shard,
                replica: row.replica,
                generation: row.generation,
            }),
        })
        .collect())
}

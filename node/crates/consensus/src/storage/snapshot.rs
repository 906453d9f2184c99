//! Content of a Raft snapshot.

use bytes::Bytes;
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::ids::{ReplicaId, ShardId};
use hcube_log::{SortedFileId, SortedFileMeta};

/// Content of a Raft snapshot: the encoded state machine and its sorted files.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SnapshotData {
    /// The encoded state machine. Opaque to this crate.
    pub state: Bytes,
    /// The sorted files with the records, as named by this replica. Empty in messages to other replicas.
    pub files: Vec<SortedFileMeta>,
}

impl SnapshotData {
    /// Encodes the data for a Raft message.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.bytes(&self.state);
        out.list(self.files.iter(), |out, file| {
            out.u32(file.id.shard.0);
            out.u64(file.id.replica.0);
            out.u64(file.id.generation);
            out.u64(file.bytes);
            out.u64(file.batch_bytes);
            out.u32(file.crc);
        });
        out.into()
    }

    /// Decodes the data of a snapshot.
    ///
    /// # Errors
    /// If the bytes are not valid.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(bytes);
        let state = reader.bytes("snapshot state")?;
        let files = reader.list("snapshot files", |reader| {
            let id = SortedFileId {
                shard: ShardId(reader.u32("file shard")?),
                replica: ReplicaId(reader.u64("file replica")?),
                generation: reader.u64("file generation")?,
            };
            Ok(SortedFileMeta {
                id,
                bytes: reader.u64("file bytes")?,
                batch_bytes: reader.u64("bytes of batches")?,
                crc: reader.u32("file checksum")?,
            })
        })?;
        reader.finish()?;
        Ok(Self { state, files })
    }
}

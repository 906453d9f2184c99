//! The payload of a base frame.
//!
//! Index, term and the flag [`KEEP_TAIL`](super::KEEP_TAIL) are in the frame header. The payload, little-endian:
//!
//! | field | type |
//! |---|---|
//! | replica | `u64` |
//! | voters, learners, outgoing voters, next learners | for each list a `u32` count and `u64` replica ids |
//! | auto-leave | `u8` |
//! | sorted files | `u32` count; for each file shard `u32`, replica `u64`, generation `u64`, size `u64`, size of its batches `u64`, crc `u32` |
//! | state | the rest |

use bytes::Bytes;
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::conf::ConfState;
use hcube_core::ids::{ReplicaId, ShardId};

use super::{FrameHeader, KEEP_TAIL};
use crate::ops::Base;
use crate::sorted::{SortedFileId, SortedFileMeta};

/// Encodes everything before the state.
pub(crate) fn encode(replica: ReplicaId, base: &Base) -> Vec<u8> {
    let mut raw = Vec::new();
    raw.u64(replica.0);
    let conf = &base.conf;
    for replicas in [&conf.voters, &conf.learners, &conf.voters_outgoing, &conf.learners_next] {
        raw.list(replicas.iter(), |raw, replica| raw.u64(replica.0));
    }
    raw.flag(conf.auto_leave);
    raw.list(base.files.iter(), |raw, file| {
        raw.u32(file.id.shard.0);
        raw.u64(file.id.replica.0);
        raw.u64(file.id.generation);
        raw.u64(file.bytes);
        raw.u64(file.batch_bytes);
        raw.u32(file.crc);
    });
    raw
}

pub(crate) fn decode(header: &FrameHeader, payload: Bytes) -> Result<(ReplicaId, Base), DecodeError> {
    let mut reader = Reader::new(payload);
    let replica = ReplicaId(reader.u64("replica")?);
    let mut replicas =
        |what| reader.list(what, |reader| reader.u64("replica of the configuration").map(ReplicaId));
    let (voters, learners) = (replicas("voters")?, replicas("learners")?);
    let (voters_outgoing, learners_next) = (replicas("outgoing voters")?, replicas("next learners")?);
    let auto_leave = reader.flag("auto-leave")?;
    let files = reader.list("sorted files", |reader| {
        Ok(SortedFileMeta {
            id: SortedFileId {
                shard: ShardId(reader.u32("sorted file's shard")?),
                replica: ReplicaId(reader.u64("sorted file's replica")?),
                generation: reader.u64("sorted file's generation")?,
            },
            bytes: reader.u64("sorted file's bytes")?,
            batch_bytes: reader.u64("bytes of batches")?,
            crc: reader.u32("sorted file's crc")?,
        })
    })?;
    let base = Base {
        index: header.index,
        term: header.term,
        conf: ConfState { voters, learners, voters_outgoing, learners_next, auto_leave },
        state: reader.rest(),
        files,
        keep_tail: header.flags & KEEP_TAIL != 0,
    };
    Ok((replica, base))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn header(base: &Base) -> FrameHeader {
        let flags = if base.keep_tail { KEEP_TAIL } else { 0 };
        FrameHeader { length: 0, kind: 4, flags, shard: 1, chain: 0, term: base.term, index: base.index }
    }

    #[test]
    fn base_round_trips() {
        let id = SortedFileId { shard: ShardId(3), replica: ReplicaId(8), generation: 2 };
        let base = Base {
            index: 10,
            term: 4,
            conf: ConfState {
                voters: vec![ReplicaId(1), ReplicaId(2)],
                learners: vec![ReplicaId(3)],
                voters_outgoing: vec![ReplicaId(4)],
                learners_next: vec![],
                auto_leave: true,
            },
            state: Bytes::from_static(b"state"),
            files: vec![SortedFileMeta { id, bytes: 99, batch_bytes: 50, crc: 1 }],
            keep_tail: true,
        };
        let mut raw = encode(ReplicaId(8), &base);
        raw.extend_from_slice(&base.state);
        assert_eq!(decode(&header(&base), raw.into()).unwrap(), (ReplicaId(8), base));
    }

    proptest! {
        #[test]
        fn random_bytes_never_panic(raw in proptest::collection::vec(any::<u8>(), 0..120)) {
            let _ = decode(&header(&Base::default()), raw.into());
        }
    }
}

//! Builds and writes batches: checks every change and assigns a position to every frame before it touches the disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use hcube_core::codec::length_u32;
use hcube_core::ids::{ReplicaId, ShardId};

use super::{Log, ShardIndex};
use crate::disk::{Disk, File, is_full};
use crate::error::WriteError;
use crate::frame::base;
use crate::frame::{COPY, CREATE, FRAME_HEADER_BYTES, FrameHeader, FrameKind, KEEP_TAIL, RESET, Salt};
use crate::ops::{Base, Entry, HardState, LogPosition, Op};
use crate::recovery::SegmentPosition;
use crate::segment;

const HEADER: u32 = FRAME_HEADER_BYTES as u32;
/// The encoding buffer keeps at most this much memory between batches.
const BUFFER_BYTES_KEPT: usize = 8 << 20;
/// A larger payload gets a write of its own, which costs less than its copy.
const COPIED_BYTES_MAX: usize = 128 << 10;

/// Maximum payload of one frame in a segment of this size, after the segment header and a frontier frame.
pub(super) fn payload_bytes_max(segment_bytes: u64) -> u64 {
    (segment_bytes - u64::from(segment::HEADER_BYTES) - 2 * u64::from(HEADER)) / 8 * 8
}

/// A frame with its position. `FrameHeader::chain` is set during encoding.
pub(super) struct PlannedFrame<'a> {
    position: SegmentPosition,
    header: FrameHeader,
    prefix: Vec<u8>,
    payload: &'a [u8],
}

/// In-memory changes of a batch, applied after it is written. `None` means that the shard was destroyed.
#[derive(Debug, Default)]
pub(super) struct BatchChanges {
    pub(super) shards: BTreeMap<ShardId, Option<ShardIndex>>,
    pub(super) tombstones: BTreeMap<(ShardId, ReplicaId), u64>,
    without_salvage: Vec<ShardId>,
    note: Option<(Bytes, u64)>,
}

pub(super) struct BatchBuilder<'l, 'a, D: Disk> {
    log: &'l Log<D>,
    frames: Vec<PlannedFrame<'a>>,
    ends: Vec<SegmentPosition>,
    head: SegmentPosition,
    changes: BatchChanges,
    positions: Vec<LogPosition>,
}

pub(super) struct WriteBatch<'a> {
    frames: Vec<PlannedFrame<'a>>,
    /// End positions of the segments that the batch fills.
    ends: Vec<SegmentPosition>,
    head: SegmentPosition,
    pub(super) changes: BatchChanges,
    pub(super) positions: Vec<LogPosition>,
}

impl<'a, D: Disk> BatchBuilder<'_, 'a, D> {
    pub(super) fn add(&mut self, op: &'a Op) -> Result<(), WriteError> {
        match op {
            Op::Append { shard, entries } => self.append(*shard, entries),
            Op::HardState { shard, hard_state } => self.hard_state(*shard, *hard_state),
            Op::Base { shard, replica, base } => self.base(*shard, *replica, base),
            Op::Destroy { shard, replica } => {
                self.destroy(*shard, *replica);
                Ok(())
            }
            Op::Reset { shard, replica, base } => self.reset(*shard, *replica, base),
            Op::DropSalvage(shard) => {
                self.changes.without_salvage.push(*shard);
                Ok(())
            }
            Op::Note(note) => self.note(note),
        }
    }

    pub(super) fn note(&mut self, note: &'a Bytes) -> Result<(), WriteError> {
        self.check_bytes(note.len())?;
        let position = self.push(header(FrameKind::Note, 0, ShardId(0), (0, 0)), Vec::new(), note);
        self.changes.note = Some((note.clone(), position.segment));
        Ok(())
    }

    /// Marks the segments below `end` as not needed.
    pub(super) fn add_low_watermark(&mut self, end: u64) {
        self.push(header(FrameKind::LowWatermark, 0, ShardId(0), (0, end)), Vec::new(), &[]);
    }

    pub(super) fn copy_hard_state(&mut self, id: ShardId, hard_state: HardState) -> Result<(), WriteError> {
        self.hard_state(id, hard_state)
    }

    /// Adds a copy of the shard's base.
    pub(super) fn copy_base(&mut self, id: ShardId, base: &'a Base) -> Result<(), WriteError> {
        let mut shard = self.shard(id)?;
        let prefix = base::encode(shard.replica, base);
        self.check_bytes(prefix.len() + base.state.len())?;
        shard.base = self.push(
            header(FrameKind::Base, KEEP_TAIL | COPY, id, (base.term, base.index)),
            prefix,
            &base.state,
        );
        self.changes.shards.insert(id, Some(shard));
        Ok(())
    }

    pub(super) fn copy_tombstone(&mut self, id: ShardId, replica: ReplicaId) {
        let position = self.push(header(FrameKind::Destroy, COPY, id, (0, replica.0)), Vec::new(), &[]);
        self.changes.tombstones.insert((id, replica), position.segment);
    }

    /// An empty batch writes nothing, not even a frontier frame.
    pub(super) fn finish(self) -> WriteBatch<'a> {
        let Self { frames, ends, head, changes, positions, .. } = self;
        WriteBatch { frames, ends, head, changes, positions }
    }

    /// Adds a frontier frame if the batch is empty.
    pub(super) fn finish_with_frontier(mut self) -> WriteBatch<'a> {
        self.open_batch();
        self.finish()
    }

    fn append(&mut self, id: ShardId, entries: &'a [Entry]) -> Result<(), WriteError> {
        let Some(first) = entries.first() else { return Ok(()) };
        let mut shard = self.shard(id)?;
        let (lowest, next) = (shard.content.index.saturating_add(1), shard.last().saturating_add(1));
        if !(lowest..=next).contains(&first.index) {
            return Err(WriteError::NotDense { shard: id, first: lowest, next, found: first.index });
        }
        shard.truncate(first.index);
        for (entry, index) in entries.iter().zip(first.index..) {
            if entry.index != index {
                return Err(WriteError::NotDense {
                    shard: id,
                    first: lowest,
                    next: index,
                    found: entry.index,
                });
            }
            self.check_bytes(entry.data.len())?;
            let header = header(FrameKind::Entry, entry.kind, id, (entry.term, index));
            let position = self.push(header, Vec::new(), &entry.data);
            shard.push(index, position.segment);
            shard.last_term = entry.term;
            self.positions.push(position);
        }
        self.changes.shards.insert(id, Some(shard));
        Ok(())
    }

    fn hard_state(&mut self, id: ShardId, hard_state: HardState) -> Result<(), WriteError> {
        let mut shard = self.shard(id)?;
        let header = header(FrameKind::HardState, 0, id, (hard_state.term, hard_state.commit));
        let position = self.push(header, hard_state.vote.to_le_bytes().to_vec(), &[]);
        shard.hard_state = Some((hard_state, position.segment));
        self.changes.shards.insert(id, Some(shard));
        Ok(())
    }

    fn base(&mut self, id: ShardId, replica: ReplicaId, base: &'a Base) -> Result<(), WriteError> {
        let old = self.find(id).cloned();
        if self.is_tombstoned(id, replica) {
            return Err(WriteError::Tombstoned { shard: id, replica });
        }
        if let Some(old) = &old {
            if old.replica != replica {
                return Err(WriteError::OtherReplica { shard: id, existing: old.replica, found: replica });
            }
            if base.index < old.content.index {
                return Err(WriteError::BaseRegressed {
                    shard: id,
                    current: old.content.index,
                    found: base.index,
                });
            }
        }
        let keep = if base.keep_tail { KEEP_TAIL } else { 0 };
        let create = if old.is_none() { CREATE } else { 0 };
        let prefix = base::encode(replica, base);
        self.check_bytes(prefix.len() + base.state.len())?;
        let position = self.push(
            header(FrameKind::Base, keep | create, id, (base.term, base.index)),
            prefix,
            &base.state,
        );
        let (hard_state, runs, last_term) =
            old.map_or((None, Vec::new(), 0), |old| (old.hard_state, old.runs, old.last_term));
        let content = Arc::new(base.clone());
        let mut shard = ShardIndex { replica, content, base: position, hard_state, runs, last_term };
        if base.keep_tail {
            shard.flush(base.index);
        } else {
            shard.runs.clear();
        }
        if shard.runs.is_empty() {
            shard.last_term = base.term;
        }
        self.changes.shards.insert(id, Some(shard));
        Ok(())
    }

    fn reset(&mut self, id: ShardId, replica: ReplicaId, base: &'a Base) -> Result<(), WriteError> {
        let hard_state = HardState::after_reset(self.shard(id)?.hard_state.map(|(before, _)| before), base);
        let prefix = base::encode(replica, base);
        self.check_bytes(prefix.len() + base.state.len())?;
        let position =
            self.push(header(FrameKind::Base, RESET, id, (base.term, base.index)), prefix, &base.state);
        let shard = ShardIndex {
            replica,
            content: Arc::new(base.clone()),
            base: position,
            hard_state: Some((hard_state, position.segment)),
            runs: Vec::new(),
            last_term: base.term,
        };
        self.changes.shards.insert(id, Some(shard));
        Ok(())
    }

    fn destroy(&mut self, id: ShardId, replica: ReplicaId) {
        let destroyed = self.find(id).is_none_or(|shard| shard.replica == replica);
        // A tombstone for another replica than the one held here must not destroy this one.
        let flags = if destroyed { 0 } else { COPY };
        let position = self.push(header(FrameKind::Destroy, flags, id, (0, replica.0)), Vec::new(), &[]);
        self.changes.tombstones.insert((id, replica), position.segment);
        if destroyed {
            self.changes.shards.insert(id, None);
        }
    }

    /// The shard including the changes of this batch so far.
    fn find(&self, id: ShardId) -> Option<&ShardIndex> {
        match self.changes.shards.get(&id) {
            Some(changed) => changed.as_ref(),
            None => self.log.shards.get(&id),
        }
    }

    fn shard(&self, id: ShardId) -> Result<ShardIndex, WriteError> {
        self.find(id).cloned().ok_or(WriteError::UnknownShard(id))
    }

    fn is_tombstoned(&self, id: ShardId, replica: ReplicaId) -> bool {
        let key = (id, replica);
        self.changes.tombstones.contains_key(&key) || self.log.tombstones.contains_key(&key)
    }

    fn check_bytes(&self, payload: usize) -> Result<(), WriteError> {
        let (bytes, max) = (payload as u64, self.log.payload_bytes_max());
        if bytes > max { Err(WriteError::TooLarge { bytes, max }) } else { Ok(()) }
    }

    fn open_batch(&mut self) {
        if self.frames.is_empty() && !self.log.batch_open {
            let durable = self.log.durable;
            let at = (durable.segment, u64::from(durable.offset));
            self.place(header(FrameKind::Frontier, 0, ShardId(0), at), Vec::new(), &[]);
        }
    }

    fn push(&mut self, header: FrameHeader, prefix: Vec<u8>, payload: &'a [u8]) -> LogPosition {
        self.open_batch();
        self.place(header, prefix, payload)
    }

    fn begin_segment(&mut self) {
        self.ends.push(self.head);
        self.head = SegmentPosition { segment: self.head.segment + 1, offset: segment::HEADER_BYTES };
    }

    /// Assigns the next position with enough room to the frame. Returns the position of its payload.
    fn place(&mut self, mut header: FrameHeader, prefix: Vec<u8>, payload: &'a [u8]) -> LogPosition {
        let length = prefix.len() + payload.len();
        header.length =
            u32::try_from(length).expect("a payload fits a segment, and that has less than 4 GiB");
        let bytes = header.frame_bytes() as u64;
        while u64::from(self.head.offset) + bytes > self.log.segment_size(self.head.segment) {
            self.begin_segment();
        }
        let position = self.head;
        self.head.offset += u32::try_from(bytes).expect("a frame fits a segment");
        self.frames.push(PlannedFrame { position, header, prefix, payload });
        LogPosition { segment: position.segment, offset: position.offset + HEADER, length: header.length }
    }
}

fn header(kind: FrameKind, flags: u8, shard: ShardId, (term, index): (u64, u64)) -> FrameHeader {
    FrameHeader { length: 0, kind: kind as u8, flags, shard: shard.0, chain: 0, term, index }
}

impl<D: Disk> Log<D> {
    pub(super) fn begin_batch<'a>(&self) -> Result<BatchBuilder<'_, 'a, D>, WriteError> {
        if self.poisoned {
            return Err(WriteError::Poisoned);
        }
        let mut builder = BatchBuilder {
            log: self,
            frames: Vec::new(),
            ends: Vec::new(),
            head: self.head,
            changes: BatchChanges::default(),
            positions: Vec::new(),
        };
        if self.switch_segment {
            builder.begin_segment();
        }
        Ok(builder)
    }

    /// Size of a segment in bytes. Segments that do not exist yet will have the configured size.
    pub(super) fn segment_size(&self, number: u64) -> u64 {
        self.sizes.get(&number).copied().unwrap_or(self.config.segment_bytes)
    }

    /// Writes the frames of a batch, with one write for all small ones in a segment.
    pub(super) fn write_frames(&mut self, batch: &WriteBatch<'_>) -> Result<(), WriteError> {
        let WriteBatch { frames, head, .. } = batch;
        if !frames.is_empty() {
            self.shard_ends.break_seal(&self.disk);
        }
        self.create_segments_up_to(head.segment)?;
        let mut chain = self.chain;
        let mut buffer = std::mem::take(&mut self.buffer);
        for part in frames.chunk_by(|a, b| a.position.segment == b.position.segment) {
            let mut at = part[0].position;
            let salt = Salt::new(self.salt, at.segment);
            buffer.clear();
            for frame in part {
                debug_assert_eq!(
                    at.offset + length_u32(buffer.len()),
                    frame.position.offset,
                    "a gap between frames"
                );
                let linked = FrameHeader { chain, ..frame.header };
                let payload = [&frame.prefix[..], frame.payload];
                if frame.payload.len() <= COPIED_BYTES_MAX {
                    chain = linked.encode(&mut buffer, salt, frame.position.offset, payload);
                    continue;
                }
                chain = linked.encode_start(&mut buffer, salt, frame.position.offset, payload);
                for bytes in [&buffer[..], frame.payload] {
                    self.write_bytes(bytes, at)?;
                    at.offset += length_u32(bytes.len());
                }
                buffer.clear();
                buffer.extend_from_slice(linked.padding());
            }
            self.write_bytes(&buffer, at)?;
        }
        for end in &batch.ends {
            // A recycled file may still hold old data here. Zeros mark the end of the frames.
            let room = self.segment_size(end.segment).saturating_sub(end.offset.into());
            let zeros = &[0; FRAME_HEADER_BYTES]
                [..FRAME_HEADER_BYTES.min(usize::try_from(room).unwrap_or(FRAME_HEADER_BYTES))];
            self.write_bytes(zeros, *end)?;
        }
        buffer.clear();
        buffer.shrink_to(BUFFER_BYTES_KEPT);
        self.buffer = buffer;
        if let Some(last) = frames.last() {
            self.chain = chain;
            self.switch_segment = false;
            self.head = *head;
            self.batch_open = true;
            self.idle_marked = last.header.kind() == Some(FrameKind::Frontier);
        }
        Ok(())
    }

    fn write_bytes(&mut self, bytes: &[u8], at: SegmentPosition) -> Result<(), WriteError> {
        self.dirty.insert(at.segment);
        self.written_bytes += bytes.len() as u64;
        let file = self.file(at.segment);
        let mut written = file.write_at(bytes, at.offset.into());
        // A copy-on-write file system needs free space even to write into an allocated segment.
        if written.as_ref().is_err_and(is_full) && self.delete_reserve() {
            written = file.write_at(bytes, at.offset.into());
        }
        written.map_err(|error| {
            if is_full(&error) {
                // The batch can be written again at the same position. Each frame has the checksum of the one before it, so
                // frames that are left over from this attempt cannot follow others.
                self.full = true;
                return WriteError::Full;
            }
            // Part of the write may have reached the disk. Only a new scan could tell.
            self.poisoned = true;
            WriteError::Io(error)
        })
    }

    pub(super) fn apply_changes(&mut self, changes: BatchChanges) {
        for (id, shard) in changes.shards {
            match shard {
                Some(shard) => self.shards.insert(id, shard),
                None => self.shards.remove(&id),
            };
        }
        self.tombstones.extend(changes.tombstones);
        self.without_salvage.extend(changes.without_salvage);
        self.note = changes.note.or(self.note.take());
    }
}

//! Where each shard ended at a position of the log. Damage before that position then hides neither a term nor the end of a shard.
//!
//! The files `log/shards-0` and `log/shards-1` are overwritten in place. They change roles after a sync, so a power failure leaves one
//! of them whole. Each has the length `u32` of a [small file](crate::small_file), and that file: the log's salt `u64`, a segment `u64`, an
//! offset `u32`, and a list of shards. A shard is its ID `u32`, a flag, and six `u64`: replica, term, vote, commit index, last term and
//! last index.
//!
//! The small file `log/seal` has salt, segment and offset too, and the ID `u128` of the running kernel. It is overwritten before the next
//! write of the log. So until the machine restarts, it proves that nothing follows the position.

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{ReplicaId, ShardId};

use crate::disk::{Disk, File};
use crate::ops::HardState;
use crate::recovery::SegmentPosition;
use crate::{segment, small_file};

const PATHS: [&str; 2] = ["log/shards-0", "log/shards-1"];
const SEAL: &str = "log/seal";
/// Far more than all shards of a peer.
const BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ShardEnd {
    pub replica: ReplicaId,
    pub hard_state: HardState,
    /// Term and index of the last entry.
    pub last: (u64, u64),
    /// Whether the replica is untrusted. Term and `last` are then those that it had before its damage.
    pub is_salvaged: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ShardEnds {
    pub position: SegmentPosition,
    /// Untrusted replicas are missing if their ends are unknown.
    pub shards: BTreeMap<ShardId, ShardEnd>,
    /// Whether the log ends at the position.
    pub is_sealed: bool,
}

/// The files of an open log.
#[derive(Debug)]
pub(crate) struct ShardEndFiles {
    /// The one that is overwritten next.
    current: usize,
    /// The last position that was stored.
    pub position: Option<SegmentPosition>,
    pub is_synced: bool,
    may_be_sealed: bool,
}

impl ShardEndFiles {
    /// Also returns the newest ends that can be read.
    pub fn open<D: Disk>(disk: &D, salt: u64) -> (Self, Option<ShardEnds>) {
        let found = (0..PATHS.len()).filter_map(|number| Some((number, load(disk, salt, PATHS[number])?)));
        // A start after damage stores its ends at the position of the last ones.
        let newest =
            found.max_by_key(|(_, ends)| (ends.position, ends.shards.values().any(|end| end.is_salvaged)));
        let current = newest.as_ref().map_or(0, |(number, _)| 1 - number);
        let files = Self { current, position: None, is_synced: true, may_be_sealed: true };
        let ends =
            newest.filter(|_| !failpoints::is_enabled(Failpoint::ShardEndsIgnored)).map(|(_, ends)| {
                // Older versions write the end mark, but do not break the seal.
                let is_sealed = crate::end_mark::load(disk, salt) == Some(ends.position)
                    && seal_of(disk, salt, ends.position)
                        .is_some_and(|seal| small_file::load(disk, SEAL).is_ok_and(|found| found == seal));
                ShardEnds { is_sealed, ..ends }
            });
        (files, ends)
    }

    pub fn store<D: Disk>(
        &mut self,
        disk: &D,
        salt: u64,
        position: SegmentPosition,
        shards: &BTreeMap<ShardId, ShardEnd>,
    ) -> io::Result<()> {
        self.position = Some(position);
        self.is_synced = false;
        let mut content = encode_position(salt, position);
        content.list(shards.iter(), |out, (shard, end)| {
            let HardState { term, vote, commit } = end.hard_state;
            out.u32(shard.0);
            out.flag(end.is_salvaged);
            [end.replica.0, term, vote, commit, end.last.0, end.last.1]
                .into_iter()
                .for_each(|number| out.u64(number));
        });
        let mut raw = Vec::new();
        raw.bytes(&small_file::with_crc(&content));
        open_or_create(disk, PATHS[self.current])?.write_at(&raw, 0)
    }

    /// Makes the last ends durable.
    pub fn sync<D: Disk>(&mut self, disk: &D) -> io::Result<()> {
        if !std::mem::replace(&mut self.is_synced, true) {
            disk.open(PATHS[self.current])?.sync_data()?;
            self.current = 1 - self.current;
        }
        Ok(())
    }

    /// Records that the log ends at the last position.
    pub fn seal<D: Disk>(&mut self, disk: &D, salt: u64) -> io::Result<()> {
        let Some(seal) = self.position.and_then(|position| seal_of(disk, salt, position)) else {
            return Ok(());
        };
        self.may_be_sealed = true;
        open_or_create(disk, SEAL)?.write_at(&small_file::with_crc(&seal), 0)
    }

    /// Call it before each write of the log.
    pub fn break_seal<D: Disk>(&mut self, disk: &D) {
        if std::mem::take(&mut self.may_be_sealed)
            && let Ok(file) = disk.open(SEAL)
            && file.write_at(&[0; size_of::<u64>() + size_of::<u64>()], 0).is_err()
        {
            // The log's own write reports a disk that fails.
            let _optional = disk.remove(SEAL);
        }
    }
}

fn open_or_create<D: Disk>(disk: &D, path: &str) -> io::Result<D::File> {
    match disk.open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let file = disk.create_new(path)?;
            disk.sync_dir(segment::DIR)?;
            Ok(file)
        }
        opened => opened,
    }
}

fn encode_position(salt: u64, position: SegmentPosition) -> Vec<u8> {
    let mut content = Vec::new();
    content.u64(salt);
    content.u64(position.segment);
    content.u32(position.offset);
    content
}

fn seal_of<D: Disk>(disk: &D, salt: u64, position: SegmentPosition) -> Option<Vec<u8>> {
    let mut seal = encode_position(salt, position);
    seal.u128(disk.boot_id()?);
    Some(seal)
}

/// `None` if the file is missing, damaged, or of another log.
fn load<D: Disk>(disk: &D, salt: u64, path: &str) -> Option<ShardEnds> {
    let file = disk.open(path).ok()?;
    let mut raw = vec![0; file.len().ok()?.min(BYTES_MAX) as usize];
    file.read_exact_at(&mut raw, 0).ok()?;
    let content = small_file::without_crc(Reader::new(raw.into()).bytes("ends").ok()?)?;
    decode(content, salt).ok()
}

fn decode(content: Bytes, salt: u64) -> Result<ShardEnds, DecodeError> {
    let mut reader = Reader::new(content);
    if reader.u64("salt")? != salt {
        return Err(DecodeError::Invalid("salt"));
    }
    let position = SegmentPosition { segment: reader.u64("segment")?, offset: reader.u32("offset")? };
    let shards = reader.list("shards", |reader| {
        let shard = ShardId(reader.u32("shard")?);
        let end = ShardEnd {
            is_salvaged: reader.flag("salvaged")?,
            replica: ReplicaId(reader.u64("replica")?),
            hard_state: HardState {
                term: reader.u64("term")?,
                vote: reader.u64("vote")?,
                commit: reader.u64("commit")?,
            },
            last: (reader.u64("last term")?, reader.u64("last index")?),
        };
        Ok((shard, end))
    })?;
    Ok(ShardEnds { position, shards: shards.into_iter().collect(), is_sealed: false })
}

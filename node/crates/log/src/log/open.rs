//! Opens a log: scans it, truncates the torn tail, and makes everything that was found durable.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use hcube_core::ids::Incarnation;
use parking_lot::{Mutex, RwLock};

use super::{Config, Log, reserve};
use crate::disk::{Disk, File, is_full, read_or_zeros, zero};
use crate::error::OpenError;
use crate::frame::FRAME_HEADER_BYTES;
use crate::identity::DiskIdentity;
use crate::recovery::{Certainty, Recovery, SegmentPosition};
use crate::scan::{self, ScanEnd, Scanned};
use crate::segment::{self, Allocation, BYTES_MAX, BYTES_MIN, HEADER_BYTES};
use crate::shard_ends::ShardEndFiles;
use crate::{end_mark, small_file};

/// The segments on the disk, and the salt of their frames.
struct Found {
    numbers: Vec<u64>,
    salt: u64,
}

impl<D: Disk> Log<D> {
    /// Opens the log on a disk, or creates one on an empty disk.
    ///
    /// Truncates a torn tail, which was never acknowledged. Damage to durable data is reported in the [`Recovery`] and
    /// left as it is: a renewal removes it. Reads every segment that is not reclaimed yet, one
    /// at a time.
    pub fn open(disk: D, config: Config) -> Result<(Self, Recovery), OpenError> {
        let found = config.segment_bytes;
        if !(BYTES_MIN..=BYTES_MAX).contains(&found) || !found.is_multiple_of(512) {
            return Err(OpenError::SegmentBytes { found, min: BYTES_MIN, max: BYTES_MAX });
        }
        let mut found = find_segments(&disk)?;
        if found.numbers.is_empty()
            && DiskIdentity::load(&disk)?.is_some_and(|identity| identity.member.is_some())
        {
            // A member has had a log. Each scan reports one that lacks its first segment as damaged.
            let number = end_mark::load(&disk, found.salt).map_or(1, |end| end.segment) + 1;
            segment::create(&disk, number, found.salt, config.segment_bytes, Allocation::ZeroFilled)?;
            found.numbers.push(number);
        }
        let (end_files, ends) = ShardEndFiles::open(&disk, found.salt);
        if found.numbers.is_empty() {
            let mut log = Self::empty(disk, config, found.salt, end_files);
            log.open_reserve()?;
            log.start_segment(1)?;
            log.finish_open()?;
            return Ok((log, Recovery { fresh: true, ..Recovery::default() }));
        }
        let scanned = scan::scan(&disk, found.salt, &found.numbers, ends)?;
        let mut log = Self::empty(disk, config, found.salt, end_files);
        let (scanned_bytes, torn_bytes) = (scanned.bytes, torn_bytes(&scanned.end));
        log.open_reserve()?;
        log.set_write_position(&scanned, &found.numbers)?;
        log.note.clone_from(&scanned.state.note);
        log.chain = scanned.chain;
        log.idle_marked = scanned.idle_marked;
        let finished = scanned.state.finish();
        log.shards = finished.shards;
        log.tombstones = finished.tombstones;
        log.has_unmarked_damage = finished
            .damage
            .as_ref()
            .is_some_and(|damage| !damage.shards.is_empty() || damage.unseen != Certainty::Exact);
        log.finish_open()?;
        if let Some(damage) = &finished.damage {
            // Without the file, a restart during the repair knows less.
            let _optional = log.store_salvaged_ends(damage);
        }
        let recovery = Recovery {
            note: log.note.as_ref().map(|(note, _)| note.clone()),
            end: log.head,
            shards: finished.recovered,
            tombstones: log.tombstones.keys().copied().collect(),
            metadata_copy: finished
                .damage
                .as_ref()
                .and_then(|_| small_file::load(&log.disk, small_file::METADATA_COPY).ok()),
            damage: finished.damage,
            torn_bytes,
            scanned_bytes,
            fresh: false,
        };
        Ok((log, recovery))
    }

    fn empty(disk: D, config: Config, salt: u64, shard_ends: ShardEndFiles) -> Self {
        let start = SegmentPosition { segment: 0, offset: 0 };
        Self {
            disk,
            config,
            salt,
            files: Arc::new(RwLock::new(BTreeMap::new())),
            sizes: BTreeMap::new(),
            recycled: Vec::new(),
            reused_below: 0,
            renewal: None,
            reserve: None,
            head: start,
            chain: 0,
            durable: start,
            dirty: BTreeSet::new(),
            batch_open: false,
            idle_marked: true,
            shards: BTreeMap::new(),
            tombstones: BTreeMap::new(),
            has_unmarked_damage: false,
            without_salvage: BTreeSet::new(),
            note: None,
            shard_ends,
            idle_marks: 0,
            marked_end: None,
            shared_end: Arc::new(Mutex::new(start)),
            reserved: BTreeSet::new(),
            switch_segment: false,
            write_heavy: false,
            written_bytes: 0,
            full: false,
            preallocating: false,
            poisoned: false,
            buffer: Vec::new(),
        }
    }

    /// Creates a segment and makes it the active one. A full disk gets the reserve or a smaller one, because only a peer that runs
    /// can delete records.
    fn start_segment(&mut self, number: u64) -> io::Result<()> {
        let mut bytes = self.config.segment_bytes;
        let file = loop {
            match segment::create(&self.disk, number, self.salt, bytes, Allocation::ZeroFilled) {
                Err(error) if is_full(&error) && number > 1 && bytes >= 2 * BYTES_MIN => {
                    match self.use_reserve(number)? {
                        Some(file) => break file,
                        None => bytes = (bytes / 2).next_multiple_of(512),
                    }
                }
                created => break created?,
            }
        };
        self.install(number, bytes, file, false);
        self.head = SegmentPosition { segment: number, offset: HEADER_BYTES };
        Ok(())
    }

    /// Opens the segments, deletes what the scan cannot continue from, and sets the write position.
    fn set_write_position(&mut self, scanned: &Scanned, numbers: &[u64]) -> io::Result<()> {
        for number in numbers {
            let file = self.disk.open(&segment::path(*number))?;
            self.install(*number, file.len()?.min(BYTES_MAX), Arc::new(file), false);
        }
        let newest = numbers.last().copied().unwrap_or_default();
        match &scanned.end {
            ScanEnd::Truncated(head, ends) => {
                self.head = *head;
                self.zero_torn_tail(ends)?;
                self.rewrite_unsynced(scanned.state.frontier, numbers[0])?;
                self.drop_unusable_spares()?;
                if !self.is_intact(head.segment)? {
                    // Zeros mark the end of the frames, as in a full segment.
                    let end = u64::from(head.offset) + FRAME_HEADER_BYTES as u64;
                    zero(&*self.file(head.segment), head.offset.into(), end)?;
                    self.file(head.segment).sync_data()?;
                    self.drop_spares_beyond(head.segment)?;
                    self.start_segment(head.segment + 1)?;
                }
            }
            ScanEnd::Damaged => {
                let marked = end_mark::load(&self.disk, self.salt).map_or(0, |end| end.segment);
                self.start_segment(newest.max(marked) + 1)?;
            }
        }
        Ok(())
    }

    /// Zeroes the torn bytes, so that no stale data can be taken for a frame.
    fn zero_torn_tail(&mut self, ends: &[(u64, u64)]) -> io::Result<()> {
        for (number, end) in ends {
            let start = if *number == self.head.segment { self.head.offset } else { HEADER_BYTES };
            if *end > u64::from(start) {
                let file = self.file(*number);
                zero(&*file, start.into(), *end)?;
                file.sync_data()?;
            }
        }
        Ok(())
    }

    /// Writes and syncs everything after the last position that is known to be durable.
    ///
    /// If only the process died, that data may be readable from the page cache but missing on the disk. If its last
    /// sync failed, the kernel considers these pages clean, so a sync alone would do nothing.
    fn rewrite_unsynced(&mut self, frontier: Option<SegmentPosition>, oldest: u64) -> io::Result<()> {
        let start = SegmentPosition { segment: oldest, offset: HEADER_BYTES };
        let start = frontier.map_or(start, |frontier| frontier.max(start));
        let numbers: Vec<u64> =
            self.sizes.range(start.segment..=self.head.segment).map(|(n, _)| *n).collect();
        for number in numbers {
            let from = if number == start.segment { start.offset } else { HEADER_BYTES };
            let size = u32::try_from(self.segment_size(number)).unwrap_or(u32::MAX);
            let to = if number == self.head.segment { self.head.offset } else { size };
            let mut bytes = segment::blank(to.saturating_sub(from) as usize);
            let file = self.file(number);
            read_or_zeros(&*file, &mut bytes, from.into())?;
            file.write_at(&bytes, from.into())?;
            file.sync_data()?;
        }
        Ok(())
    }

    /// Keeps blank segments behind the end as preallocated ones, if they are intact, without a gap and of the
    /// configured size. A frame that does not fit a smaller one would leave a blank segment in the middle of the log.
    fn drop_unusable_spares(&mut self) -> io::Result<()> {
        let mut last = self.head.segment;
        while self.segment_size(last + 1) == self.config.segment_bytes
            && self.sizes.contains_key(&(last + 1))
            && self.is_intact(last + 1)?
        {
            last += 1;
        }
        self.drop_spares_beyond(last)
    }

    /// Deletes the newest first, so that a crash leaves no gap.
    fn drop_spares_beyond(&mut self, last: u64) -> io::Result<()> {
        while self.newest() > last {
            let number = self.newest();
            self.forget(number);
            self.disk.remove(&segment::path(number))?;
            self.disk.sync_dir(segment::DIR)?;
        }
        Ok(())
    }

    fn is_intact(&self, number: u64) -> io::Result<bool> {
        let mut raw = [0; HEADER_BYTES as usize];
        let file = self.file(number);
        if file.len()? < raw.len() as u64 {
            return Ok(false);
        }
        read_or_zeros(&*file, &mut raw, 0)?;
        let header = segment::decode_header(&raw, number).ok().flatten();
        Ok(header.is_some_and(|header| header.bytes == self.segment_size(number)))
    }

    /// Marks everything as durable, and preallocates a segment if there is space.
    fn finish_open(&mut self) -> io::Result<()> {
        self.durable = self.head;
        *self.shared_end.lock() = self.head;
        self.reused_below = self.newest() + 1;
        self.preallocate_segment()?;
        Ok(())
    }
}

fn torn_bytes(end: &ScanEnd) -> u64 {
    let ScanEnd::Truncated(head, ends) = end else { return 0 };
    let start = |number| if number == head.segment { head.offset } else { HEADER_BYTES };
    ends.iter().map(|(number, end)| end.saturating_sub(start(*number).into())).sum()
}

/// Lists the segments, deletes unfinished ones, and reads all headers.
fn find_segments<D: Disk>(disk: &D) -> Result<Found, OpenError> {
    let identity = DiskIdentity::load(disk)?.map(|identity| salt_of(identity.incarnation));
    if !disk.exists(segment::DIR)? {
        disk.create_dir_all(segment::DIR)?;
    }
    // The directory may have been created but not synced before a crash.
    disk.sync_dir("")?;
    let names = disk.list(segment::DIR)?;
    for name in names.iter().filter(|name| name.ends_with(segment::TEMPORARY) && *name != reserve::NAME) {
        disk.remove(&format!("{}/{name}", segment::DIR))?;
    }
    let numbers: Vec<u64> = names.iter().filter_map(|name| segment::number(name)).collect();
    let mut salt = None;
    for number in &numbers {
        let Some(found) = read_salt(disk, *number)? else { continue };
        // A log that was created before the identity has salt 0.
        let foreign = found != 0 && identity != Some(found);
        if foreign || *salt.get_or_insert(found) != found {
            return Err(OpenError::Foreign { segment: *number });
        }
    }
    let salt = match (salt.or(identity), numbers.first()) {
        (Some(salt), _) => salt,
        (None, None) => 0,
        (None, Some(segment)) => return Err(OpenError::Unreadable { segment: *segment }),
    };
    Ok(Found { numbers, salt })
}

/// The salt in a segment's header, or `None` if the header is damaged.
fn read_salt<D: Disk>(disk: &D, number: u64) -> Result<Option<u64>, OpenError> {
    let file = disk.open(&segment::path(number))?;
    let mut raw = [0; HEADER_BYTES as usize];
    if file.len()? < raw.len() as u64 {
        return Ok(None);
    }
    read_or_zeros(&file, &mut raw, 0)?;
    Ok(segment::decode_header(&raw, number)?.map(|header| header.salt))
}

/// Derives the salt from an incarnation. Never 0, which means no salt.
fn salt_of(incarnation: Incarnation) -> u64 {
    let [low, high] = [incarnation.0, incarnation.0 >> 64].map(|half| (half & u128::from(u64::MAX)) as u64);
    (low ^ high).max(1)
}

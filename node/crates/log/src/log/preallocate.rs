//! Allocates the next segment ahead of time.
//!
//! The segment after the active one is created in the background. A batch that finds no spare segment reserves one with
//! `fallocate` instead of waiting. When the disk has no room for another segment, the log is *full*: publishes must be
//! refused, and the rest of the active segment serves votes, retention and deletes, followed by the reserve (`reserve.rs`).
//! Free space of one more segment is left to the sorted files, because no segment can be reclaimed without them.

use std::io;
use std::sync::Arc;

use super::{Log, RecycledFile};
use crate::disk::{Disk, is_full};
use crate::error::WriteError;
use crate::segment::{self, Allocation};

/// A job that allocates a segment; runs on any thread.
#[derive(Debug)]
pub struct Preallocation<D: Disk> {
    disk: D,
    /// The file becomes the reserve. It has no segment number yet.
    is_reserve: bool,
    number: u64,
    salt: u64,
    bytes: u64,
    recycled: Option<RecycledFile<D>>,
    /// Only reserve the space of a new file. A recycled file is always used as it is.
    reserve_only: bool,
}

/// The result of a [`Preallocation`].
#[derive(Debug)]
pub struct PreallocatedSegment<D: Disk> {
    /// Temporary path, until the segment is published under its name.
    path: String,
    is_reserve: bool,
    number: u64,
    bytes: u64,
    file: io::Result<Arc<D::File>>,
    reserved: bool,
}

impl<D: Disk> Preallocation<D> {
    /// Allocates the segment. Takes one sync with a recycled file, and tens of milliseconds of writing without one.
    ///
    /// `throttle` is called with the number of bytes before each write. It may sleep, or cancel the job with an error.
    pub fn run(self, mut throttle: impl FnMut(u64) -> io::Result<()>) -> PreallocatedSegment<D> {
        let Self { disk, is_reserve, number, salt, bytes, recycled, reserve_only } = self;
        let reserved = reserve_only && recycled.is_none();
        let needed = if recycled.is_some() { bytes } else { bytes.saturating_mul(2) };
        let has_room = disk.free_bytes().map(|free| free >= needed);
        // Differs from the temporary path of `segment::create`, which a batch may use at the same time.
        let ahead = || format!("{}/{number:020}-ahead{}", segment::DIR, segment::TEMPORARY);
        let path = recycled.as_ref().map_or_else(ahead, |recycled| recycled.path.clone());
        let file = match (has_room, recycled) {
            (Ok(true), Some(recycled)) if is_reserve => Ok(recycled.file),
            (Ok(true), Some(recycled)) => recycled.into_segment(&disk, number, salt, bytes),
            (Ok(true), None) => {
                let how =
                    if reserve_only { Allocation::Reserved } else { Allocation::Throttled(&mut throttle) };
                segment::allocate(&disk, &path, number, salt, bytes, how)
            }
            // The disk is nearly full: its free space is worth more than a recycled file.
            (Ok(false), Some(_)) => disk.remove(&path).and(Err(io::ErrorKind::StorageFull.into())),
            (Ok(false), None) => Err(io::ErrorKind::StorageFull.into()),
            (Err(error), _) => Err(error),
        };
        PreallocatedSegment { path, is_reserve, number, bytes, file, reserved }
    }
}

impl<D: Disk> Log<D> {
    /// Whether the disk has no space for another segment.
    ///
    /// Publishes must be refused while this is true, so that the remaining space serves votes, retention and deletes.
    /// [`Log::reclaim`] retries the allocation. Callers that free space in another way call [`Log::preallocate_segment`].
    pub fn is_full(&self) -> bool {
        self.full
    }

    /// Selects how new segments are allocated.
    ///
    /// Under heavy writes their space is only reserved (`fallocate`), because filling them would compete for the disk.
    /// Otherwise they are zero-filled in advance, which makes every later sync cheaper. A log that is no longer
    /// write-heavy leaves a reserved segment as soon as a zero-filled one is available.
    pub fn set_write_heavy(&mut self, write_heavy: bool) {
        self.write_heavy = write_heavy;
        let (active, newest) = (self.head.segment, self.newest());
        // A segment without any frame would look like a gap in the log.
        let has_frames = self.head.offset > segment::HEADER_BYTES;
        self.switch_segment = !write_heavy
            && has_frames
            && self.reserved.contains(&active)
            && newest > active
            && !self.reserved.contains(&(active + 1));
    }

    /// Returns a job if the next segment is missing, or is only reserved although the log is not write-heavy.
    ///
    /// Call it after each [`Log::write`], run the job on another thread, and pass the result to
    /// [`Log::finish_preallocation`]. Without these calls the log allocates segments itself, within `write`.
    pub fn begin_preallocation(&mut self) -> Option<Preallocation<D>> {
        if self.preallocating || self.poisoned {
            return None;
        }
        let next = self.head.segment + 1;
        let number = match self.has_spare() {
            false => self.newest() + 1,
            true if !self.write_heavy && self.reserved.contains(&next) => next,
            true => return None,
        };
        self.preallocating = true;
        Some(self.allocation(Some(number)))
    }

    /// A job for the segment with this number, or for the reserve.
    pub(super) fn allocation(&mut self, number: Option<u64>) -> Preallocation<D> {
        Preallocation {
            disk: self.disk.clone(),
            is_reserve: number.is_none(),
            number: number.unwrap_or_default(),
            salt: self.salt,
            bytes: self.config.segment_bytes,
            recycled: self.take_recycled(),
            reserve_only: self.write_heavy || number.is_none(),
        }
    }

    /// Adds a preallocated segment to the log.
    ///
    /// A full disk is not an error, see [`Log::is_full`]. After any other error the log still works.
    pub fn finish_preallocation(&mut self, segment: PreallocatedSegment<D>) -> io::Result<()> {
        self.preallocating = false;
        match segment.file {
            Ok(file) if segment.is_reserve => self.install_reserve(&segment.path, file),
            Ok(file) if self.has_use_for(segment.number, segment.reserved) => {
                segment::publish(&self.disk, &segment.path, segment.number)?;
                self.install(segment.number, segment.bytes, file, segment.reserved);
                self.full = false;
                Ok(())
            }
            // Meanwhile a batch has allocated a segment of this number. A zero-filled file is recycled; a reserved one is
            // as cheap to allocate again.
            Ok(_) if segment.reserved => self.disk.remove(&segment.path),
            Ok(file) => {
                self.recycled.push(RecycledFile { path: segment.path, file });
                Ok(())
            }
            // Deleting recycled files makes room. The next job shows whether it is enough.
            Err(error) if is_full(&error) && !self.recycled.is_empty() => self.delete_recycled(),
            Err(error) if is_full(&error) && segment.is_reserve => Ok(()),
            Err(error) if is_full(&error) => {
                // Keep the reserved segment, if there is one, instead of replacing it.
                self.full = !self.has_spare();
                self.reserved.remove(&segment.number);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Allocates the next segment now if it is missing. Returns whether the log has a spare segment.
    pub fn preallocate_segment(&mut self) -> io::Result<bool> {
        if let Some(job) = self.begin_preallocation() {
            self.finish_preallocation(job.run(|_| Ok(())))?;
        }
        Ok(self.has_spare())
    }

    /// Allocates the next segment once the active one is half full, unless a background job is doing it.
    pub(super) fn preallocate_when_half_full(&mut self) {
        if !self.has_spare() && u64::from(self.head.offset) * 2 > self.segment_size(self.head.segment) {
            // The batch has been written. If the disk fails, the next call returns the error.
            let _ = self.preallocate_segment();
        }
    }

    /// Creates the segments that a batch needs, however little space is left.
    pub(super) fn create_segments_up_to(&mut self, last: u64) -> Result<(), WriteError> {
        while self.newest() < last {
            let number = self.newest() + 1;
            match self.create_segment(number) {
                Ok((file, reserved)) => self.install(number, self.config.segment_bytes, file, reserved),
                Err(error) if is_full(&error) => {
                    self.full = true;
                    return Err(WriteError::Full);
                }
                Err(error) => {
                    self.poisoned = true;
                    return Err(WriteError::Io(error));
                }
            }
        }
        Ok(())
    }

    /// Creates a segment without zero-filling it, since a batch is waiting. Returns whether its space is only reserved.
    fn create_segment(&mut self, number: u64) -> io::Result<(Arc<D::File>, bool)> {
        let (salt, bytes) = (self.salt, self.config.segment_bytes);
        let Some(recycled) = self.take_recycled() else {
            let file = match segment::create(&self.disk, number, salt, bytes, Allocation::Reserved) {
                Err(error) if is_full(&error) => self.use_reserve(number)?.ok_or(error)?,
                created => created?,
            };
            return Ok((file, true));
        };
        let path = recycled.path.clone();
        let file = recycled.into_segment(&self.disk, number, salt, bytes)?;
        segment::publish(&self.disk, &path, number)?;
        Ok((file, false))
    }

    /// Whether the log can use a preallocated segment: as the next one, or to replace an unused reserved one.
    fn has_use_for(&self, number: u64, reserved: bool) -> bool {
        let replaces = number > self.head.segment && !reserved && self.reserved.contains(&number);
        replaces || number > self.newest()
    }

    pub(super) fn install(&mut self, number: u64, bytes: u64, file: Arc<D::File>, reserved: bool) {
        self.sizes.insert(number, bytes);
        if reserved {
            self.reserved.insert(number);
        } else {
            self.reserved.remove(&number);
        }
        self.files.write().insert(number, file);
    }

    /// Number of the newest segment, including preallocated ones.
    pub(super) fn newest(&self) -> u64 {
        self.sizes.last_key_value().map_or(self.head.segment, |(number, _)| *number)
    }

    pub(super) fn has_spare(&self) -> bool {
        self.newest() > self.head.segment
    }
}

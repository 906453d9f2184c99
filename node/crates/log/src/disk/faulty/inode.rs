//! A file in memory: its visible content, its durable content, and the unsynced writes.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use hcube_core::rng::Rng;

/// Sectors are written atomically.
const SECTOR_BYTES: usize = 512;

/// Damage to a file. The numbers are positions of bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FileInjury {
    FlippedBit(usize, u8),
    Zeros(Range<usize>),
    Truncated(usize),
    Missing,
    /// Reads of this byte fail until it is written again.
    ReadError(usize),
}

#[derive(Debug, Default)]
pub(super) struct Inode {
    visible: Vec<u8>,
    durable: Vec<u8>,
    unsynced: Vec<Write>,
    unreadable: Vec<usize>,
}

#[derive(Debug)]
struct Write {
    at: usize,
    bytes: Vec<u8>,
}

impl Inode {
    pub(super) fn len(&self) -> u64 {
        self.visible.len() as u64
    }

    pub(super) fn read(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        if self.unreadable.iter().any(|byte| (at..at + buf.len() as u64).contains(&(*byte as u64))) {
            return Err(io::Error::other("simulated read error"));
        }
        let rest = usize::try_from(at).ok().and_then(|at| self.visible.get(at..)).unwrap_or_default();
        let count = rest.len().min(buf.len());
        buf[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    pub(super) fn write(&mut self, bytes: &[u8], at: u64) {
        let write = Write { at: usize::try_from(at).expect("a file fits memory"), bytes: bytes.to_vec() };
        write.apply(&mut self.visible, 0..usize::MAX);
        self.unreadable.retain(|byte| !(write.at..write.at + bytes.len()).contains(byte));
        self.unsynced.push(write);
    }

    pub(super) fn sync(&mut self) {
        for write in self.unsynced.drain(..) {
            write.apply(&mut self.durable, 0..usize::MAX);
        }
    }

    /// Drops the unsynced writes, as a kernel does after a failed sync.
    pub(super) fn forget_unsynced(&mut self) {
        self.unsynced.clear();
    }

    /// Zeroes the bytes from `from` on, durably.
    pub(super) fn zero_from(&mut self, from: usize) {
        for bytes in [&mut self.visible, &mut self.durable] {
            bytes.iter_mut().skip(from).for_each(|byte| *byte = 0);
        }
    }

    /// The end of the last nonzero byte, or 0.
    pub(super) fn content_end(&self) -> usize {
        self.durable.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
    }

    pub(super) fn flip(&mut self, byte: usize, bit: u8) {
        self.visible[byte] ^= 1 << bit;
        if let Some(durable) = self.durable.get_mut(byte) {
            *durable ^= 1 << bit;
        }
    }

    pub(super) fn injure(&mut self, injury: &FileInjury) {
        let contents = [&mut self.visible, &mut self.durable].into_iter();
        match injury {
            FileInjury::FlippedBit(byte, bit) => {
                contents.filter_map(|bytes| bytes.get_mut(*byte)).for_each(|byte| *byte ^= 1 << bit)
            }
            FileInjury::Zeros(range) => contents
                .flat_map(|bytes| bytes.iter_mut().take(range.end).skip(range.start))
                .for_each(|byte| *byte = 0),
            FileInjury::Truncated(end) => contents.for_each(|bytes| bytes.truncate(*end)),
            FileInjury::Missing => {}
            FileInjury::ReadError(byte) => self.unreadable.push(*byte),
        }
    }

    /// Copies the visible content, as durable.
    pub(super) fn fork(&self) -> Self {
        Self {
            visible: self.visible.clone(),
            durable: self.visible.clone(),
            unsynced: Vec::new(),
            unreadable: self.unreadable.clone(),
        }
    }

    /// Copies the durable content.
    pub(super) fn durable_fork(&self) -> Self {
        Self {
            visible: self.durable.clone(),
            durable: self.durable.clone(),
            unsynced: Vec::new(),
            unreadable: self.unreadable.clone(),
        }
    }

    /// Simulates a power loss. In a third of all crashes no write survives, in another third all do. Otherwise each
    /// sector keeps a random number of its first writes.
    pub(super) fn crash(&mut self, rng: &mut Rng) {
        let mut sectors: BTreeMap<usize, Vec<&Write>> = BTreeMap::new();
        for write in self.unsynced.iter().filter(|write| !write.bytes.is_empty()) {
            let last = (write.at + write.bytes.len() - 1) / SECTOR_BYTES;
            for sector in write.at / SECTOR_BYTES..=last {
                sectors.entry(sector).or_default().push(write);
            }
        }
        let mode = rng.below(3);
        for (sector, writes) in sectors {
            let survive = match mode {
                0 => 0,
                1 => writes.len(),
                _ => usize::try_from(rng.below(writes.len() as u64 + 1)).unwrap_or_default(),
            };
            let range = sector * SECTOR_BYTES..(sector + 1) * SECTOR_BYTES;
            for write in &writes[..survive] {
                write.apply(&mut self.durable, range.clone());
            }
        }
        self.unsynced.clear();
        self.visible = self.durable.clone();
    }
}

impl Write {
    /// Applies the part of the write in `range`, and extends the file with zeros if needed.
    fn apply(&self, file: &mut Vec<u8>, range: Range<usize>) {
        let start = self.at.max(range.start);
        let end = (self.at + self.bytes.len()).min(range.end);
        if start < end {
            if file.len() < end {
                file.resize(end, 0);
            }
            file[start..end].copy_from_slice(&self.bytes[start - self.at..end - self.at]);
        }
    }
}

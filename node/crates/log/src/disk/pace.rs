//! Lets a thread do its work on a [`RealDisk`](super::RealDisk) in pieces, between which the syncs of the log can pass.
//!
//! The pace belongs to the thread, because the log and its readers use the same files.

use std::cell::RefCell;
use std::os::unix::fs::FileExt as _;
use std::{fs, io};

use super::BLOCK_BYTES;

/// An operation that reaches the disk, with its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskPiece {
    Read(usize),
    /// Also freeing space.
    Write(usize),
}

/// Decides when the operations of a thread run.
pub trait DiskPace {
    /// The size of the next piece, or `None` if there is no limit now.
    fn piece_bytes(&self) -> Option<usize>;
    /// Runs the operation once. May block before and after it.
    fn run(&self, piece: DiskPiece, operation: &mut dyn FnMut() -> io::Result<usize>) -> io::Result<usize>;
}

thread_local! {
    static PACE: RefCell<Option<Box<dyn DiskPace>>> = const { RefCell::new(None) };
}

/// Applies to the current thread.
pub fn set_pace(pace: impl DiskPace + 'static) {
    PACE.set(Some(Box::new(pace)));
}

fn piece_bytes() -> Option<usize> {
    PACE.with_borrow(|pace| Some(pace.as_ref()?.piece_bytes()?.next_multiple_of(BLOCK_BYTES)))
}

pub(super) fn run(piece: DiskPiece, mut operation: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    PACE.with_borrow(|pace| match pace {
        Some(pace) => pace.run(piece, &mut operation),
        None => operation(),
    })
}

/// For a file that bypasses the page cache.
pub(super) fn write_at(file: &fs::File, mut buf: &[u8], mut at: u64) -> io::Result<()> {
    while !buf.is_empty() {
        let piece;
        (piece, buf) = buf.split_at(buf.len().min(piece_bytes().unwrap_or(usize::MAX)));
        at +=
            run(DiskPiece::Write(piece.len()), || file.write_all_at(piece, at).map(|()| piece.len()))? as u64;
    }
    Ok(())
}

/// Reads one piece at most. Bytes from the page cache do not wait.
#[cfg(target_os = "linux")]
pub(super) fn read_at(file: &fs::File, buf: &mut [u8], at: u64) -> io::Result<usize> {
    use rustix::fs::{Advice, fadvise};
    use rustix::io::{ReadWriteFlags, preadv2};

    /// Replaces the read-ahead of the kernel, which can be many MiB at once.
    const AHEAD_BYTES: usize = 64 << 10;

    if buf.len() < BLOCK_BYTES {
        return file.read_at(buf, at);
    }
    let limit = piece_bytes();
    let _optional = fadvise(file, 0, None, if limit.is_some() { Advice::Random } else { Advice::Normal });
    let Some(count) = limit.map(|limit| limit.min(buf.len())) else { return file.read_at(buf, at) };
    let buf = &mut buf[..count];
    if let Ok(cached @ 1..) = preadv2(file, &mut [io::IoSliceMut::new(buf)], at, ReadWriteFlags::NOWAIT) {
        return Ok(cached);
    }
    let bytes = count.max(AHEAD_BYTES);
    run(DiskPiece::Read(bytes), || {
        let _optional = fadvise(file, at, std::num::NonZeroU64::new(bytes as u64), Advice::WillNeed);
        file.read_at(buf, at)
    })
}

#[cfg(not(target_os = "linux"))]
pub(super) fn read_at(file: &fs::File, buf: &mut [u8], at: u64) -> io::Result<usize> {
    let count = buf.len().min(piece_bytes().unwrap_or(usize::MAX));
    run(DiskPiece::Read(count), || file.read_at(&mut buf[..count], at))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;
    use crate::disk::File;

    struct RecordedPace(Sender<DiskPiece>);

    impl DiskPace for RecordedPace {
        fn piece_bytes(&self) -> Option<usize> {
            Some(5000)
        }

        fn run(
            &self,
            piece: DiskPiece,
            operation: &mut dyn FnMut() -> io::Result<usize>,
        ) -> io::Result<usize> {
            self.0.send(piece).unwrap();
            operation()
        }
    }

    #[test]
    fn pieces_are_whole_blocks_and_keep_the_content() {
        let (sender, pieces) = channel();
        set_pace(RecordedPace(sender));
        let file = tempfile::tempfile().unwrap();
        let bytes: Vec<u8> = (0..5 * BLOCK_BYTES).map(|at| (at % 251) as u8).collect();
        write_at(&file, &bytes, 0).unwrap();
        assert!(pieces.try_iter().eq([8192, 8192, 4096].map(DiskPiece::Write)));
        file.sync_data().unwrap();
        file.evict(bytes.len() as u64);
        let mut read = vec![0; bytes.len() - 7];
        assert!(read_at(&file, &mut read, 7).unwrap() <= 8192);
        File::read_exact_at(&file, &mut read, 7).unwrap();
        assert!(read == bytes[7..]);
        assert_eq!(read_at(&file, &mut read, bytes.len() as u64).unwrap(), 0);
        PACE.take();
    }
}

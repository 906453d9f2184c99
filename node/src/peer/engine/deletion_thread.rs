//! The thread that frees the space of deleted files, slowly enough for the syncs of the log to pass.

use std::io;
use std::sync::mpsc::Receiver;
use std::thread::sleep;
use std::time::{Duration, Instant};

use hcube_log::disk::DeletedFile;

use super::io_scheduler::IoScheduler;

/// Files that may wait, each with a file descriptor. Further ones are freed at once.
pub(super) const QUEUE_FILES: usize = 256;
/// So are all files while the disk has less free space than this many segments.
pub(super) const FREE_SEGMENTS_MIN: u64 = 16;
const READER_POLL: Duration = Duration::from_millis(20);
/// A reader that keeps a file for longer frees it by closing it.
const READER_TIMEOUT: Duration = Duration::from_millis(200);

/// Frees files until all users of the disk have ended.
pub(super) fn run(files: &Receiver<DeletedFile>, scheduler: &IoScheduler) {
    for file in files {
        let deadline = Instant::now() + READER_TIMEOUT;
        while !scheduler.is_disabled() {
            match file.shrink() {
                Ok(1..) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && Instant::now() < deadline => {
                    sleep(READER_POLL)
                }
                Ok(0) | Err(_) => break,
            }
        }
    }
}

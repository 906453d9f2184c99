//! Waits for the program that reads the output of the command through a pipe.
//!
//! A pipe accepts 64 KiB before anything is read from it, so a successful write says nothing about the reader.

use std::os::fd::AsFd;
use std::time::Duration;

use hcube_cli_common::output::StdoutClosed;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fstat};
use rustix::io::ioctl_fionread;

/// Number of checks without a pause. A reader that waits for the next message needs some microseconds.
const QUICK_CHECKS: u32 = 100;
/// Longest time between later checks.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Completes when everything in the pipe was read, and at once if the output is no pipe.
///
/// # Errors
/// The reader has closed the pipe before.
pub async fn until_read(output: impl AsFd) -> Result<(), StdoutClosed> {
    let is_pipe = fstat(&output).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo);
    let (mut checks, mut pause) = (0, Duration::from_millis(1));
    while is_pipe && ioctl_fionread(&output).is_ok_and(|unread| unread > 0) {
        let mut reader = [PollFd::new(&output, PollFlags::empty())];
        let now = Timespec { tv_sec: 0, tv_nsec: 0 };
        if poll(&mut reader, Some(&now)).is_ok() && reader[0].revents().contains(PollFlags::ERR) {
            return Err(StdoutClosed);
        }
        checks += 1;
        if checks < QUICK_CHECKS {
            std::thread::yield_now();
        } else {
            tokio::time::sleep(pause).await;
            pause = (2 * pause).min(PAUSE_MAX);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_message_in_the_pipe_was_not_read() {
        let (mut reader, mut writer) = std::io::pipe().unwrap();
        assert!(until_read(&writer).await.is_ok(), "the pipe is empty");
        writer.write_all(b"job").unwrap();
        assert!(until_read(&writer).now_or_never().is_none());
        reader.read_exact(&mut [0; 3]).unwrap();
        assert!(until_read(&writer).await.is_ok());
        writer.write_all(b"job").unwrap();
        drop(reader);
        assert!(until_read(&writer).await.is_err());
    }

    #[tokio::test]
    async fn a_file_has_no_reader() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"job").unwrap();
        assert!(until_read(&file).await.is_ok());
    }
}

//! Passes on what a program writes to stderr, and keeps its last line.

use std::io::{self, Write as _};
use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::process::ChildStderr;
use tokio::sync::watch;
use tokio::time::timeout;

/// Bytes of a line that are kept. A group stores no longer reason.
const LINE_BYTES_MAX: usize = 200;

/// A copy that runs until the program and its children have closed stderr.
pub struct StderrCopy(watch::Receiver<LastLine>);

impl StderrCopy {
    pub fn start(mut from: ChildStderr) -> Self {
        let (sender, receiver) = watch::channel(LastLine::default());
        tokio::spawn(async move {
            let mut buffer = vec![0; 64 << 10];
            while let Ok(read @ 1..) = from.read(&mut buffer).await {
                let piece = buffer[..read].to_vec();
                sender.send_modify(|last| last.add(&piece));
                // An error on stderr cannot be reported anywhere.
                let _written = tokio::task::spawn_blocking(move || io::stderr().write_all(&piece)).await;
            }
        });
        Self(receiver)
    }

    /// Waits for the end of the copy, and returns the last line with text.
    pub async fn last_line(mut self, wait: Duration) -> Option<String> {
        let _still_open = timeout(wait, async { while self.0.changed().await.is_ok() {} }).await;
        self.0.borrow().text()
    }
}

/// The beginning of the last line with text.
#[derive(Debug, Default)]
struct LastLine {
    bytes: Vec<u8>,
    has_ended: bool,
}

impl LastLine {
    fn add(&mut self, piece: &[u8]) {
        for byte in piece {
            // Progress bars begin each line with CR.
            if matches!(byte, b'\n' | b'\r') {
                self.has_ended = true;
            } else if self.has_ended && !byte.is_ascii_whitespace() {
                *self = Self { bytes: vec![*byte], has_ended: false };
            } else if !self.has_ended && self.bytes.len() < LINE_BYTES_MAX {
                self.bytes.push(*byte);
            }
        }
    }

    fn text(&self) -> Option<String> {
        Some(String::from_utf8_lossy(self.bytes.trim_ascii()).into_owned()).filter(|text| !text.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_with_text_is_kept_however_it_arrives() {
        let long = "x".repeat(1000);
        for (text, expected) in [
            ("Traceback\n  line 3\nKeyError: 'price'\n\n \n", Some("KeyError: 'price'")),
            ("10%\r20%\r  no space", Some("no space")),
            (&long, Some(&long[..LINE_BYTES_MAX])),
            (" \n", None),
        ] {
            for size in [1, 4096] {
                let mut last = LastLine::default();
                text.as_bytes().chunks(size).for_each(|piece| last.add(piece));
                assert_eq!(last.text().as_deref(), expected);
            }
        }
    }
}

//! A reader whose beginning can be examined before it is read.

use std::io::{self, BufRead, Read};

use hcube_core::limits;

/// Maximum length of a line: a message in base64, plus its headers.
pub const LINE_BYTES_MAX: usize = limits::MESSAGE_BYTES_MAX / 2 * 3;

/// Any input.
pub type Source = Box<dyn BufRead + Send>;

/// A reader that keeps what [`Peek::read_ahead`] has read.
pub struct Peek {
    beginning: Vec<u8>,
    /// Number of bytes of `beginning` that have been read.
    at: usize,
    rest: Source,
    has_ended: bool,
}

impl Peek {
    pub fn new(rest: Source) -> Self {
        Self { beginning: Vec::new(), at: 0, rest, has_ended: false }
    }

    /// What was read ahead.
    pub fn beginning(&self) -> &[u8] {
        &self.beginning[self.at..]
    }

    /// Whether the beginning is everything.
    pub fn is_complete(&self) -> bool {
        self.has_ended
    }

    /// Reads ahead until the beginning has this length, or the input ends.
    pub fn read_ahead(&mut self, bytes: usize) -> io::Result<()> {
        while self.beginning().len() < bytes && self.read_piece()?.is_some() {}
        Ok(())
    }

    /// Reads ahead until another line end arrives. Returns false if the input has ended, or the beginning has this length.
    pub fn read_line_ahead(&mut self, bytes_max: usize) -> io::Result<bool> {
        while self.beginning().len() < bytes_max {
            match self.read_piece()? {
                None => return Ok(false),
                Some(new) if self.beginning[new..].contains(&b'\n') => return Ok(true),
                Some(_) => {}
            }
        }
        Ok(false)
    }

    /// Waits for more input. Returns where it begins in the beginning, or `None` at the end.
    fn read_piece(&mut self) -> io::Result<Option<usize>> {
        let read = loop {
            match self.rest.fill_buf() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => break read?,
            }
        };
        let (from, bytes) = (self.beginning.len(), read.len());
        self.beginning.extend_from_slice(read);
        self.rest.consume(bytes);
        self.has_ended = bytes == 0;
        Ok((bytes > 0).then_some(from))
    }
}

impl BufRead for Peek {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.at < self.beginning.len() {
            return Ok(&self.beginning[self.at..]);
        }
        self.beginning = Vec::new();
        self.at = 0;
        self.rest.fill_buf()
    }

    fn consume(&mut self, bytes: usize) {
        if self.at < self.beginning.len() {
            self.at += bytes;
        } else {
            self.rest.consume(bytes);
        }
    }
}

impl Read for Peek {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// An input that arrives in pieces of one byte.
    struct Slow(io::Cursor<Vec<u8>>);

    impl Read for Slow {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let one = buffer.len().min(1);
            self.0.read(&mut buffer[..one])
        }
    }

    /// A reader over bytes that arrive in pieces or at once.
    pub fn source(bytes: &[u8], is_slow: bool) -> Source {
        if is_slow {
            Box::new(io::BufReader::new(Slow(io::Cursor::new(bytes.to_vec()))))
        } else {
            Box::new(io::Cursor::new(bytes.to_vec()))
        }
    }

    #[test]
    fn nothing_is_read_beyond_the_line_or_lost() {
        let mut peek = Peek::new(source(b"one\ntwo\nthree", true));
        assert!(peek.read_line_ahead(100).unwrap());
        assert_eq!(peek.beginning(), b"one\n");
        peek.read_ahead(5).unwrap();
        let mut first = [0; 2];
        peek.read_exact(&mut first).unwrap();
        assert_eq!((&first, peek.beginning(), peek.is_complete()), (b"on", &b"e\nt"[..], false));
        let mut rest = String::new();
        peek.read_to_string(&mut rest).unwrap();
        assert_eq!(rest, "e\ntwo\nthree");
    }
}

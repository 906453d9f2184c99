//! Converts text in other encodings to UTF-8 while it is read.

use std::io::{self, BufRead, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_16BE, UTF_16LE};
use hcube_core::text;

use crate::peek::{Peek, Source};

/// Converts this many bytes at once.
const BUFFER_BYTES: usize = 64 << 10;

/// Returns a reader of UTF-8 without a byte-order mark. Without `encoding`, only UTF-16 is converted, and bytes that are
/// neither UTF-16 nor UTF-8 are kept. This waits for the first line.
pub fn decoded(mut source: Peek, encoding: Option<&'static Encoding>) -> io::Result<Peek> {
    let encoding = match encoding {
        Some(encoding) => encoding,
        None => {
            if !source.beginning().contains(&b'\n') {
                source.read_line_ahead(BUFFER_BYTES)?;
            }
            match text::TextEncoding::detect(source.beginning()) {
                (text::TextEncoding::Utf8, mark) => {
                    source.consume(mark);
                    return Ok(source);
                }
                (text::TextEncoding::Utf16Le, _) => UTF_16LE,
                (text::TextEncoding::Utf16Be, _) => UTF_16BE,
            }
        }
    };
    // A byte-order mark takes precedence, for example over the byte order of `utf-16`.
    let decoder = encoding.new_decoder();
    let text = Decoded {
        source: Box::new(source),
        encoding,
        decoder,
        text: vec![0; BUFFER_BYTES],
        unread: 0..0,
        state: State::Reading,
    };
    Ok(Peek::new(Box::new(text)))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Reading,
    /// The bytes after the decoded text are invalid.
    Malformed,
    Ended,
}

struct Decoded {
    source: Source,
    encoding: &'static Encoding,
    decoder: Decoder,
    /// UTF-8 text.
    text: Vec<u8>,
    unread: std::ops::Range<usize>,
    state: State,
}

impl BufRead for Decoded {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.unread.is_empty() {
            match self.state {
                State::Reading => {}
                State::Ended => return Ok(&[]),
                State::Malformed => {
                    let error = format!("it is not valid {}", self.encoding.name());
                    return Err(io::Error::new(io::ErrorKind::InvalidData, error));
                }
            }
            let bytes = self.source.fill_buf()?;
            let is_last = bytes.is_empty();
            let decoder = &mut self.decoder;
            let (result, read, written) =
                decoder.decode_to_utf8_without_replacement(bytes, &mut self.text, is_last);
            self.source.consume(read);
            self.unread = 0..written;
            self.state = match result {
                DecoderResult::Malformed(..) => State::Malformed,
                DecoderResult::InputEmpty if is_last => State::Ended,
                DecoderResult::InputEmpty | DecoderResult::OutputFull => State::Reading,
            };
        }
        Ok(&self.text[self.unread.clone()])
    }

    fn consume(&mut self, bytes: usize) {
        self.unread.start += bytes;
    }
}

impl Read for Decoded {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(buffer)?;
        self.consume(read);
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peek::tests::source;

    fn read(bytes: &[u8], encoding: Option<&str>) -> io::Result<String> {
        let encoding = encoding.map(|name| Encoding::for_label(name.as_bytes()).unwrap());
        let mut text = String::new();
        for is_slow in [true, false] {
            text.clear();
            decoded(Peek::new(source(bytes, is_slow)), encoding)?.read_to_string(&mut text)?;
        }
        Ok(text)
    }

    #[test]
    fn utf16_and_marks_are_recognized() {
        let text = "Köln\r\n東京 😀\n";
        let utf16 = |to_bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            format!("\u{feff}{text}").encode_utf16().flat_map(to_bytes).collect()
        };
        for bytes in [utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), format!("\u{feff}{text}").into()] {
            assert_eq!(read(&bytes, None).unwrap(), text);
        }
        assert!(read(&utf16(u16::to_le_bytes)[..5], None).is_err(), "half a character");
    }

    #[test]
    fn a_given_encoding_is_converted_completely() {
        assert_eq!(read(b"gr\xfcn \x80", Some("latin1")).unwrap(), "grün €");
        assert_eq!(read(b"\x83n", Some("shift_jis")).unwrap(), "ハ");
        assert_eq!(read(b"\xfe\xff\0a", Some("utf-16")).unwrap(), "a", "the mark selects the byte order");
        assert!(read(b"gr\xfcn", Some("utf-8")).is_err());
    }
}

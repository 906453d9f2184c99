//! Decompresses the bodies of requests (RFC 9110, section 8.4). The limits of a body apply to its decompressed size.

use std::io::{self, Read};

use bytes::Bytes;
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use hcube_api::{Code, Problem};
use http::HeaderMap;
use http::header::CONTENT_ENCODING;
use tokio::sync::Semaphore;

use crate::peer::blocking_task::spawn_blocking;
use crate::service::limits::memory::Reservation;

/// The supported encodings, as in the header `Accept-Encoding`.
const ACCEPTED: &str = "gzip, deflate, zstd";
/// Encodings of one body at most.
const ENCODINGS_MAX: usize = 4;
/// Bodies that are decompressed at a time. The others wait, so that the decoders use little memory together.
const CONCURRENCY: usize = 4;
static DECODERS: Semaphore = Semaphore::const_new(CONCURRENCY);
/// A zstd decoder may need to look back 2^23 bytes. RFC 9659 allows the same for HTTP.
const WINDOW_LOG_MAX: u32 = 23;
/// Memory is reserved for the output in steps of this size.
const STEP_BYTES: u64 = 256 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Gzip,
    Deflate,
    Zstd,
}

/// The encodings of a request's body, in the order in which they were applied.
///
/// # Errors
/// `unsupported-media-type`, with the supported encodings.
pub(super) fn encodings(headers: &HeaderMap) -> Result<Vec<Encoding>, Problem> {
    let mut encodings = Vec::new();
    for value in headers.get_all(CONTENT_ENCODING) {
        for name in String::from_utf8_lossy(value.as_bytes()).split(',') {
            match name.trim().to_ascii_lowercase().as_str() {
                // Some programs send the character encoding here.
                "" | "identity" | "utf-8" => {}
                "gzip" | "x-gzip" => encodings.push(Encoding::Gzip),
                "deflate" => encodings.push(Encoding::Deflate),
                "zstd" => encodings.push(Encoding::Zstd),
                other => {
                    let name: String = other.chars().take(50).collect();
                    return Err(unsupported(&format!("the Content-Encoding {name:?} is not supported")));
                }
            }
        }
    }
    if encodings.len() > ENCODINGS_MAX {
        return Err(unsupported(&format!("the body has more than {ENCODINGS_MAX} encodings")));
    }
    Ok(encodings)
}

fn unsupported(reason: &str) -> Problem {
    let detail = format!("{reason}; use {ACCEPTED}, or none");
    Problem::new(Code::UnsupportedMediaType, detail).with("accept_encoding", ACCEPTED)
}

/// Bytes that an encoded body may have if it has at most `limit` when decoded. Data that does not compress grows a little.
pub(super) fn encoded_limit(limit: usize) -> usize {
    limit + limit / 64 + 1024
}

/// Decodes a body, and reserves memory for the result.
///
/// # Errors
/// `too_large` above `limit` bytes, `invalid-argument` for damaged data, `overloaded` without memory for the result.
pub(super) async fn decode(
    body: Bytes,
    mut memory: Reservation,
    encodings: Vec<Encoding>,
    limit: usize,
    too_large: Code,
) -> Result<(Bytes, Reservation), Problem> {
    if encodings.is_empty() || body.is_empty() {
        return Ok((body, memory));
    }
    let permit = DECODERS.acquire().await;
    // Even a small body may take long.
    let decoded = spawn_blocking(move || {
        let _permit = permit;
        let decoded = decode_all(&body, &encodings, limit, &mut |bytes| memory.grow(bytes));
        decoded.map(|decoded| (decoded, memory))
    });
    let decoded = decoded.await.unwrap_or_else(|error| {
        tracing::error!(%error, "decompressing a request failed");
        Err(Fault::Damaged(io::Error::other("the data is malformed")))
    });
    decoded.map_err(|fault| match fault {
        Fault::TooLarge => {
            Problem::new(too_large, format!("the decompressed body exceeds the limit of {limit} bytes"))
        }
        Fault::Damaged(error) => {
            Problem::invalid(format!("the body is not encoded as its Content-Encoding says: {error}"))
        }
        Fault::Memory(problem) => *problem,
    })
}

/// Why a body cannot be decoded.
#[derive(Debug)]
enum Fault {
    TooLarge,
    Damaged(io::Error),
    Memory(Box<Problem>),
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Self::Damaged(error)
    }
}

/// `reserve` gets the total number of bytes in use.
type Reserve<'a> = &'a mut dyn FnMut(usize) -> Result<(), Problem>;

fn decode_all(
    body: &Bytes,
    encodings: &[Encoding],
    limit: usize,
    reserve: Reserve<'_>,
) -> Result<Bytes, Fault> {
    let mut input = body.clone();
    for (left, encoding) in encodings.iter().enumerate().rev() {
        // What is still encoded must not be larger than an encoded body either.
        let bytes_max = if left == 0 { limit } else { encoded_limit(limit) };
        let mut output = Output {
            bytes: Vec::new(),
            bytes_max,
            input_bytes: body.len() + input.len(),
            reserve: &mut *reserve,
        };
        encoding.decode(&input, &mut output)?;
        input = output.bytes.into();
    }
    Ok(input)
}

struct Output<'a> {
    bytes: Vec<u8>,
    bytes_max: usize,
    /// Memory that the input uses.
    input_bytes: usize,
    reserve: Reserve<'a>,
}

impl Output<'_> {
    fn append(&mut self, mut decoder: impl Read) -> Result<(), Fault> {
        loop {
            let read = decoder.by_ref().take(STEP_BYTES).read_to_end(&mut self.bytes)?;
            if self.bytes.len() > self.bytes_max {
                return Err(Fault::TooLarge);
            }
            if read == 0 {
                return Ok(());
            }
            let used = self.input_bytes + self.bytes.len();
            (self.reserve)(used).map_err(|problem| Fault::Memory(Box::new(problem)))?;
        }
    }
}

impl Encoding {
    fn decode(self, input: &[u8], output: &mut Output<'_>) -> Result<(), Fault> {
        let mut rest = input;
        match self {
            Self::Gzip => output.append(MultiGzDecoder::new(&mut rest))?,
            // The standard means zlib's format. Some programs send its content only.
            Self::Deflate if is_zlib(input) => output.append(ZlibDecoder::new(&mut rest))?,
            Self::Deflate => output.append(DeflateDecoder::new(&mut rest))?,
            Self::Zstd => decode_zstd(&mut rest, output)?,
        }
        if rest.is_empty() {
            Ok(())
        } else {
            Err(io::Error::other("there is more data after its end").into())
        }
    }
}

/// Whether data begins with the header of RFC 1950.
fn is_zlib(input: &[u8]) -> bool {
    matches!(input, [first, second, ..]
        if first & 0x0f == 8 && u16::from_be_bytes([*first, *second]).is_multiple_of(31))
}

/// Decodes all frames of zstd data.
fn decode_zstd(rest: &mut &[u8], output: &mut Output<'_>) -> Result<(), Fault> {
    let mut decoder = zstd::Decoder::with_buffer(rest)?;
    decoder.window_log_max(WINDOW_LOG_MAX)?;
    output.append(decoder)
}

#[cfg(test)]
mod tests;

//! Tests of compressed request bodies.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::{DeflateEncoder, GzEncoder, ZlibEncoder};
use http::HeaderValue;
use proptest::prelude::*;

use super::*;

fn parse(values: &[&str]) -> Result<Vec<Encoding>, Code> {
    let header = |value: &&str| (CONTENT_ENCODING, HeaderValue::from_str(value).unwrap());
    encodings(&values.iter().map(header).collect()).map_err(|problem| problem.code)
}

fn encode(encoding: Encoding, data: &[u8]) -> Vec<u8> {
    match encoding {
        Encoding::Gzip => {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(data).unwrap();
            encoder.finish().unwrap()
        }
        Encoding::Deflate => {
            let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(data).unwrap();
            encoder.finish().unwrap()
        }
        Encoding::Zstd => {
            let mut encoder = zstd::Encoder::new(Vec::new(), 1).unwrap();
            encoder.include_checksum(true).unwrap();
            encoder.write_all(data).unwrap();
            encoder.finish().unwrap()
        }
    }
}

fn decoded(body: Vec<u8>, encodings: &[Encoding], limit: usize) -> Result<Bytes, Fault> {
    decode_all(&body.into(), encodings, limit, &mut |_| Ok(()))
}

const ALL: [Encoding; 3] = [Encoding::Gzip, Encoding::Deflate, Encoding::Zstd];

#[test]
fn encodings_are_read_from_the_header() {
    use Encoding::{Deflate, Gzip, Zstd};
    assert_eq!(parse(&[]), Ok(vec![]));
    assert_eq!(parse(&["identity"]), Ok(vec![]));
    assert_eq!(parse(&["GZip"]), Ok(vec![Gzip]));
    assert_eq!(parse(&["x-gzip, identity , zstd", "Deflate"]), Ok(vec![Gzip, Zstd, Deflate]));
    assert_eq!(parse(&["br"]), Err(Code::UnsupportedMediaType));
    assert_eq!(parse(&["gzip,gzip,gzip,gzip,gzip"]), Err(Code::UnsupportedMediaType));
}

proptest! {
    #[test]
    fn bodies_round_trip(
        data in prop::collection::vec(0u8..4, 0..2000),
        applied in prop::collection::vec(prop::sample::select(&ALL[..]), 1..=4),
    ) {
        let body = applied.iter().fold(data.clone(), |data, encoding| encode(*encoding, &data));
        prop_assert_eq!(decoded(body, &applied, data.len()).unwrap(), data);
    }

    #[test]
    fn damaged_bodies_never_panic(data in prop::collection::vec(any::<u8>(), 0..300), at: u16, byte: u8) {
        for encoding in ALL {
            let mut body = encode(encoding, &data);
            let at = usize::from(at) % body.len();
            body[at] = byte;
            let _ = decoded(body, &[encoding], 1 << 20);
            let _ = decoded(data.clone(), &[encoding], 1 << 20);
        }
    }
}

#[test]
fn incomplete_bodies_and_additional_data_are_refused() {
    for encoding in ALL {
        let body = encode(encoding, b"some text, some text, some text");
        for length in 1..body.len() {
            let truncated = decoded(body[..length].to_vec(), &[encoding], 1000);
            assert!(matches!(truncated, Err(Fault::Damaged(_))), "{encoding:?} {length}");
        }
        let more = decoded([&body[..], b"x"].concat(), &[encoding], 1000);
        assert!(matches!(more, Err(Fault::Damaged(_))), "{encoding:?}");
    }
}

#[test]
fn several_members_and_frames_are_joined() {
    for encoding in [Encoding::Gzip, Encoding::Zstd] {
        let body = [encode(encoding, b"one "), encode(encoding, b"two")].concat();
        assert_eq!(decoded(body, &[encoding], 7).unwrap(), "one two");
    }
    let skipped = [&0x184D_2A57_u32.to_le_bytes()[..], &3u32.to_le_bytes(), b"abc"].concat();
    let body = [skipped, encode(Encoding::Zstd, b"one")].concat();
    assert_eq!(decoded(body, &[Encoding::Zstd], 3).unwrap(), "one");
}

#[test]
fn deflate_without_the_header_of_zlib_is_accepted() {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(b"text").unwrap();
    assert_eq!(decoded(encoder.finish().unwrap(), &[Encoding::Deflate], 4).unwrap(), "text");
}

#[test]
fn bodies_that_expand_beyond_the_limit_are_refused_early() {
    const LIMIT: usize = 1 << 20;
    for encoding in ALL {
        let body = encode(encoding, &vec![0; 16 << 20]);
        for encodings in [&[encoding][..], &[encoding, encoding]] {
            let body = if encodings.len() == 2 { encode(encoding, &body) } else { body.clone() };
            let mut reserved = 0;
            let refused = decode_all(&body.into(), encodings, LIMIT, &mut |bytes| {
                reserved = bytes;
                Ok(())
            });
            assert!(matches!(refused, Err(Fault::TooLarge)), "{encoding:?}");
            assert!(reserved < 4 * LIMIT, "{encoding:?} {reserved}");
        }
    }
    // Encoded data within encoded data must not expand either, even if it decodes to nothing.
    let empty = encode(Encoding::Gzip, b"").repeat(200_000);
    let refused = decoded(encode(Encoding::Gzip, &empty), &[Encoding::Gzip, Encoding::Gzip], LIMIT);
    assert!(matches!(refused, Err(Fault::TooLarge)));
}

#[test]
fn memory_is_reserved_before_the_next_step() {
    let body = encode(Encoding::Gzip, &vec![0; 4 << 20]);
    let full = || Problem::new(Code::Overloaded, "");
    let refused = decode_all(&body.into(), &[Encoding::Gzip], 8 << 20, &mut |bytes| {
        if bytes > 1 << 20 { Err(full()) } else { Ok(()) }
    });
    assert!(matches!(refused, Err(Fault::Memory(problem)) if problem.code == Code::Overloaded));
}

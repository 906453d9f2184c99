//! Tests of Kafka's batches, also with compression and with damaged data.

use proptest::prelude::*;

use super::super::{Batch, BatchError, BatchProducer, NULL_VALUE, NULL_VALUE_HEADER, plain_bytes};
use super::*;
use crate::ids::ProducerId;
use crate::limits::HEADERS_MAX;

const PRODUCER: BatchProducer = BatchProducer { id: ProducerId(7), epoch: 3, sequence: 11 };

fn bytes(max: usize) -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..max).prop_map(Bytes::from)
}

fn record() -> impl Strategy<Value = Record> {
    let header = ("[a-zü-]{0,12}", bytes(20));
    (prop::option::of(bytes(20)), prop::collection::vec(header, 0..4), bytes(300))
        .prop_map(|(key, headers, value)| Record { key, headers, value })
}

fn encoded(records: &[Record]) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&mut out, 7, 1_000, records);
    out
}

/// Corrects length and checksum after a change.
fn sealed(mut batch: Vec<u8>) -> Bytes {
    seal(&mut batch);
    batch.into()
}

/// The batch as a peer stores it.
fn store(sent: Bytes) -> Result<Batch, BatchError> {
    Batch::from_kafka(PRODUCER, &KafkaBatch::parse(sent)?, DECOMPRESSED_BYTES_MAX).map(|(batch, _)| batch)
}

fn check_stored(sent: &Bytes, records: &[Record]) -> Result<(), TestCaseError> {
    let (stored, summary) =
        Batch::from_kafka(PRODUCER, &KafkaBatch::parse(sent.clone()).unwrap(), BATCH_BYTES_MAX).unwrap();
    let stored = Batch::parse(stored.bytes().clone()).unwrap();
    prop_assert!(stored.is_kafka());
    prop_assert_eq!(stored.producer(), PRODUCER);
    prop_assert_eq!(stored.records_count() as usize, records.len());
    prop_assert_eq!(&stored.records().unwrap(), records);
    prop_assert_eq!(Some(summary.payload_bytes_max), records.iter().map(Record::payload_bytes).max());
    prop_assert_eq!(summary.have_keys, records.iter().all(|record| record.key.is_some()));
    // What clients of hcube receive.
    let plain = stored.plain().unwrap();
    prop_assert_eq!(&plain, &Batch::build(PRODUCER, records).unwrap());
    prop_assert_eq!(plain_bytes(stored.bytes()), plain.bytes().len());
    prop_assert_eq!(plain_bytes(plain.bytes()), plain.bytes().len());
    prop_assert_eq!(&stored.clone().for_level(1).unwrap(), &plain);
    prop_assert_eq!(&stored.clone().for_level(2).unwrap(), &stored);
    // What consumers of Kafka receive.
    let mut placed = Vec::new();
    stored.write_kafka(&mut placed, 1 << 40, 0).unwrap();
    prop_assert_eq!(&placed[..8], &(1u64 << 40).to_be_bytes());
    prop_assert_eq!(&placed[8..], &sent[8..]);
    // Parts.
    let half = u32::try_from(records.len() / 2).unwrap();
    let rest = stored.slice(half..u32::MAX).unwrap();
    prop_assert_eq!(&rest.records().unwrap(), &records[half as usize..]);
    prop_assert_eq!(&stored.part(half).unwrap().records().unwrap(), &records[half as usize..]);
    let from: Result<Vec<Record>, BatchError> = stored.records_from(half).collect();
    prop_assert_eq!(&from.unwrap(), &records[half as usize..]);
    let parts: Vec<Record> =
        stored.split(3).unwrap().iter().flat_map(|part| part.records().unwrap()).collect();
    prop_assert_eq!(&parts, records);
    prop_assert_eq!(stored.records_within(usize::MAX), stored.records_count());
    Ok(())
}

proptest! {
    #[test]
    fn batches_are_stored_as_they_came(records in prop::collection::vec(record(), 1..20), at: prop::sample::Index) {
        let sent = Bytes::from(encoded(&records));
        check_stored(&sent, &records)?;
        let first = at.index(records.len());
        let before = encoded(&records[..first]).len() - HEADER_BYTES;
        let stored = store(sent).unwrap();
        prop_assert_eq!(stored.records_within(before) as usize, first);
        prop_assert_eq!(stored.records_within(before + 6) as usize, first);
    }

    #[test]
    fn any_changed_byte_behind_the_epoch_is_noticed(
        records in prop::collection::vec(record(), 1..5), at: prop::sample::Index, by in 1u8..,
    ) {
        let mut batch = encoded(&records);
        let at = VERSION_AT + at.index(batch.len() - VERSION_AT);
        batch[at] = batch[at].wrapping_add(by);
        prop_assert!(KafkaBatch::parse(batch.into()).is_err());
    }

    #[test]
    fn random_bytes_never_panic(input in prop::collection::vec(any::<u8>(), 0..300), count in 0..5u8, codec in 0..8u8) {
        let _ = KafkaBatch::parse(input.clone().into());
        // A valid header, so that the random bytes reach the decoders.
        let mut batch = encoded(&[Record::default()])[..HEADER_BYTES].to_vec();
        batch[CHECKED_FROM + 1] = codec;
        batch[26] = count.saturating_sub(1);
        batch[60] = count;
        batch.extend_from_slice(&input);
        let sent = sealed(batch);
        // A damaged peer could store what it did not check.
        let mut stored = vec![0; super::super::PLAIN_BYTES_AT];
        stored.extend_from_slice(&[0; 4]);
        stored.extend_from_slice(&sent);
        let stored = Batch::with_header(super::super::KAFKA_MAGIC, stored, count.max(1).into(), PRODUCER);
        let is_valid = store(sent).is_ok();
        prop_assert!(!is_valid || stored.records().is_ok());
        let _ = (stored.records_within(50), stored.slice(1..2), stored.part(1), stored.find_timestamp(0, 5), stored.records_from(2).last());
    }
}

#[test]
fn null_values_become_empty_with_a_header_and_null_again() {
    let mut out = encoded(&[Record { key: Some("k".into()), ..Record::default() }]);
    out.truncate(HEADER_BYTES);
    // Length 7, attributes, two deltas, key "k", null value, no headers.
    out.extend_from_slice(&[14, 0, 0, 0, 2, b'k', 1, 0]);
    let sent = sealed(out);
    let headers = vec![(NULL_VALUE_HEADER.to_owned(), NULL_VALUE.into())];
    let records = [Record { key: Some("k".into()), headers, ..Record::default() }];
    assert!(records[0].has_null_value());
    check_stored(&sent, &records).unwrap();
    // Published again by a client of hcube.
    assert_eq!(encoded(&records)[HEADER_BYTES..], sent[HEADER_BYTES..]);
    let empty = Record { headers: Vec::new(), ..records[0].clone() };
    assert!(!empty.has_null_value());
    assert_ne!(encoded(&[empty])[HEADER_BYTES..], sent[HEADER_BYTES..]);
}

#[test]
fn a_null_value_counts_as_a_header() {
    let headers = |count| vec![("h".to_owned(), Bytes::new()); count];
    let null = (NULL_VALUE_HEADER.to_owned(), Bytes::from_static(NULL_VALUE));
    let with_null =
        |count| Record { headers: [headers(count), vec![null.clone()]].concat(), ..Record::default() };
    let stored = |record: Record| store(encoded(&[record]).into());
    assert_eq!(stored(with_null(HEADERS_MAX - 1)).unwrap().plain().unwrap().records().unwrap().len(), 1);
    assert!(stored(with_null(HEADERS_MAX)).is_err());
    assert!(stored(Record { headers: headers(HEADERS_MAX), ..Record::default() }).is_ok());
}

#[test]
fn records_with_wrong_offsets_are_stored_again() {
    let records = ["a", "b"].map(|value| Record { value: value.into(), ..Record::default() });
    let mut sent = encoded(&records);
    // The offset delta of the last record.
    let at = sent.len() - 5;
    assert_eq!(sent[at], 2);
    sent[at] = 0;
    let stored = store(sealed(sent)).unwrap();
    assert_eq!(stored, store(encoded(&records).into()).unwrap());
}

#[test]
fn sequence_numbers_wrap_around() {
    let record = [Record::default()];
    let (kafka, plain) = (store(encoded(&record).into()).unwrap(), Batch::build(PRODUCER, &record).unwrap());
    let last = i32::MAX.cast_unsigned().into();
    assert_eq!([kafka.sequence_after(last, 1), kafka.sequence_after(last - 1, 3)], [0, 1]);
    assert_eq!(plain.sequence_after(last, 1), last + 1);
}

#[test]
fn the_format_stays_the_same() {
    let record = Record { key: Some("k".into()), headers: vec![("h".into(), "x".into())], value: "v".into() };
    let hex = "484342027a000000209700b901000000070000000000000000000000000000000b00000000000000030000004800000000000000000000000000003eff\
         ffffff02b4fe9b0a00080000000000000000000003e800000000000003e8ffffffffffffffffffffffffffff0000000118000000026b02760202680278";
    let byte = |at: usize| u8::from_str_radix(&hex[2 * at..][..2], 16).unwrap();
    let mut released: Vec<u8> = (0..hex.len() / 2).map(byte).collect();
    let old = Batch::parse(released.clone().into()).unwrap();
    assert_eq!(old.records().unwrap(), std::slice::from_ref(&record));
    assert_eq!(super::super::greatest_timestamp_ms(old.bytes(), 5), None);
    assert_eq!(old.greatest_timestamp_ms(5), Ok(1_000));
    // Behind the checksum, only the source of the timestamps differs.
    released[super::super::HEADER_BYTES + 7] = 1;
    assert_eq!(store(encoded(&[record]).into()).unwrap().bytes()[12..], released[12..]);
}

/// A batch whose records have these timestamps, the key "k", and a null header. The greatest timestamp is left out.
fn with_times(timestamps_ms: &[u8]) -> Vec<u8> {
    let mut out = encoded(&vec![Record::default(); timestamps_ms.len()]);
    out.truncate(HEADER_BYTES);
    out[CHECKED_FROM + 1] = 0;
    out[BASE_TIMESTAMP_AT..][..8].fill(0);
    out[GREATEST_TIMESTAMP_AT..][..8].fill(0xFF);
    for (index, timestamp_ms) in (0..).zip(timestamps_ms) {
        out.extend_from_slice(&[20, 0, 2 * timestamp_ms, 2 * index, 2, b'k', 0, 2, 2, b'h', 1]);
    }
    out
}

#[test]
fn the_first_record_from_a_time_is_found() {
    let stored = store(sealed(with_times(&[30, 10, 50, 50, 40]))).unwrap();
    assert_eq!(super::super::greatest_timestamp_ms(stored.bytes(), 7), Some(50));
    let found = [0, 30, 31, 50, 51].map(|from_ms| stored.find_timestamp(7, from_ms).unwrap());
    assert_eq!(found, [Some((0, 30)), Some((0, 30)), Some((2, 50)), Some((2, 50)), None]);
    let plain = stored.plain().unwrap();
    assert_eq!([7, 8].map(|from_ms| plain.find_timestamp(7, from_ms).unwrap()), [Some((0, 7)), None]);
}

#[test]
fn a_part_is_the_batch_that_its_records_would_have_been() {
    let for_consumers = |batch: Batch| {
        let mut out = Vec::new();
        batch.write_kafka(&mut out, 9, 7).unwrap();
        out
    };
    let part = store(sealed(with_times(&[60, 10, 50, 40]))).unwrap().part(2).unwrap();
    let part = for_consumers(part);
    assert_eq!(part, for_consumers(store(sealed(with_times(&[50, 40]))).unwrap()));
    assert!(KafkaBatch::parse(part.into()).is_ok());
}

#[test]
fn names_of_headers_are_any_bytes() {
    let mut sent = with_times(&[1]);
    sent[HEADER_BYTES + 9] = 0xFF;
    let (stored, checked) =
        Batch::from_kafka(PRODUCER, &KafkaBatch::parse(sealed(sent)).unwrap(), 0).unwrap();
    assert!(!checked.have_simple_headers);
    assert_eq!(stored.records().unwrap()[0].headers[0].0, "\u{FFFD}");
    assert_eq!(plain_bytes(stored.bytes()), stored.plain().unwrap().bytes().len());
}

#[cfg(feature = "compression")]
mod compression {
    use std::io::Write as _;

    use super::*;

    const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

    /// The same batch as a client with compression writes it.
    fn compressed(codec: u8, batch: &[u8]) -> Bytes {
        let records = &batch[HEADER_BYTES..];
        let records = match codec {
            0 => records.to_vec(),
            1 => {
                let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
                encoder.write_all(records).unwrap();
                encoder.finish().unwrap()
            }
            2 => snap::raw::Encoder::new().compress_vec(records).unwrap(),
            3 => {
                let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
                encoder.write_all(records).unwrap();
                encoder.finish().unwrap()
            }
            _ => zstd::encode_all(records, 1).unwrap(),
        };
        let mut out = batch[..HEADER_BYTES].to_vec();
        out[CHECKED_FROM + 1] |= codec;
        out.extend_from_slice(&records);
        sealed(out)
    }

    proptest! {
        #[test]
        fn compressed_batches_are_stored_as_they_came(records in prop::collection::vec(record(), 1..20), codec in 1..5u8) {
            let sent = compressed(codec, &encoded(&records));
            check_stored(&sent, &records)?;
            // They can only be deleted together.
            prop_assert_eq!(store(sent.clone()).unwrap().records_within(sent.len() - HEADER_BYTES - 1), 0);
        }
    }

    #[test]
    fn what_a_compaction_leaves_keeps_its_codec() {
        // More than is compressed at once.
        let records: Vec<Record> = (0..=255)
            .map(|number| Record { value: vec![number; 3_000].into(), ..Record::default() })
            .collect();
        let deltas: Vec<u32> = (1..256).step_by(2).collect();
        let expected: Vec<Record> = records.iter().skip(1).step_by(2).cloned().collect();
        for codec in 0..5 {
            let left = store(compressed(codec, &encoded(&records))).unwrap().retain(&deltas).unwrap();
            assert_eq!(left.records().unwrap(), expected, "codec {codec}");
            let mut sent = Vec::new();
            left.write_kafka(&mut sent, 0, 0).unwrap();
            assert_eq!(super::super::codec(&sent), u16::from(codec));
        }
    }

    /// A stream of zstd, whose header declares the window whatever the size of the records.
    fn with_window(window_log: u32, records: &[Record]) -> Bytes {
        let batch = encoded(records);
        let mut encoder = zstd::Encoder::new(batch[..HEADER_BYTES].to_vec(), 1).unwrap();
        encoder.window_log(window_log).unwrap();
        encoder.long_distance_matching(true).unwrap();
        encoder.write_all(&batch[HEADER_BYTES..]).unwrap();
        let mut out = encoder.finish().unwrap();
        out[CHECKED_FROM + 1] |= 4;
        sealed(out)
    }

    #[test]
    fn large_windows_are_accepted_while_little_of_them_is_used() {
        let records = vec![Record { value: vec![7; 1 << 20].into(), ..Record::default() }; 33];
        for (window_log, count, is_accepted) in
            [(23, 33, true), (25, 1, true), (27, 31, true), (24, 33, false), (28, 1, false)]
        {
            let sent = with_window(window_log, &records[..count]);
            assert_eq!(KafkaBatch::parse(sent.clone()).unwrap().has_large_window(), window_log > 23);
            let read = store(sent).and_then(|batch| batch.records()).map(|read| read.len());
            assert_eq!(read, if is_accepted { Ok(count) } else { Err(KafkaBatchError::TooLarge.into()) });
        }
    }

    #[test]
    fn records_that_grow_in_a_compaction_are_split() {
        let mut rng = crate::rng::Rng::new(1);
        let value = (0..400_000).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
        let records = vec![Record { value, ..Record::default() }; 10];
        let stored = store(with_window(23, &records)).unwrap();
        let deltas = [1, 2, 3, 5, 6, 7, 8];
        assert!(matches!(stored.retain(&deltas), Err(BatchError::TooLarge(_))));
        let (mut first, mut found) = (0, Vec::new());
        for batch in stored.retain_split(&deltas) {
            let batch = Batch::parse(batch.unwrap().bytes().clone()).unwrap();
            assert!(batch.records().unwrap().iter().all(|record| *record == records[0]));
            found.extend(batch.deltas().map(|delta| first + delta));
            first += batch.records_count();
        }
        assert_eq!((first, found), (10, deltas.to_vec()));
    }

    #[test]
    fn the_blocks_of_java_clients_are_decompressed() {
        let records = [Record { value: vec![7; 1000].into(), ..Record::default() }];
        let batch = encoded(&records);
        let (first, second) = batch[HEADER_BYTES..].split_at(400);
        let mut out = batch[..HEADER_BYTES].to_vec();
        out[CHECKED_FROM + 1] |= 2;
        out.extend_from_slice(b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01");
        for block in [first, second] {
            let block = snap::raw::Encoder::new().compress_vec(block).unwrap();
            out.put_u32(u32::try_from(block.len()).unwrap());
            out.extend_from_slice(&block);
        }
        assert_eq!(store(sealed(out)).unwrap().records().unwrap(), records);
    }

    #[test]
    fn the_lengths_of_a_compressed_message_do_not_count_for_its_limit() {
        let store = |bytes: usize| {
            let batch = encoded(&[Record { value: vec![0; bytes].into(), ..Record::default() }]);
            let sent = KafkaBatch::parse(compressed(3, &batch)).unwrap();
            Batch::from_kafka(PRODUCER, &sent, DECOMPRESSED_BYTES_MAX).map(drop)
        };
        assert_eq!(store(MESSAGE_BYTES_MAX), Ok(()));
        assert_eq!(store(MESSAGE_BYTES_MAX + 1), Err(KafkaBatchError::TooLarge.into()));
    }

    #[test]
    fn small_batches_that_become_huge_are_refused() {
        let many = encoded(&vec![Record { value: vec![0; 1000].into(), ..Record::default() }; 300]);
        // A record that only claims its length.
        let one =
            [&encoded(&[Record::default()])[..HEADER_BYTES], b"\x80\x80\x80\x20", &[0; 300_000]].concat();
        for codec in 1..5 {
            let name = CODECS[usize::from(codec)];
            for (batch, limit) in [(&many, 280_000), (&one, DECOMPRESSED_BYTES_MAX)] {
                let sent = KafkaBatch::parse(compressed(codec, batch)).unwrap();
                let stored = Batch::from_kafka(PRODUCER, &sent, limit);
                assert_eq!(stored.err(), Some(KafkaBatchError::TooLarge.into()), "{name}");
            }
            assert_eq!(store(compressed(codec, &many)).unwrap().records().unwrap().len(), 300, "{name}");
        }
    }

    #[test]
    fn large_batches_are_read_in_parts() {
        let record = |size: usize| Record { value: vec![7; size].into(), ..Record::default() };
        for (records, parts) in
            [(vec![record(0); 70_000], 2), ([9, 5 << 20, 1 << 20, 0].map(record).to_vec(), 3)]
        {
            let stored = store(compressed(2, &encoded(&records))).unwrap();
            assert!(stored.is_large());
            let mut read = Vec::new();
            for _ in 0..parts {
                let part = stored.part(u32::try_from(read.len()).unwrap()).unwrap().plain().unwrap();
                assert!(!part.is_large() || part.records_count() == 1);
                read.extend(part.records().unwrap());
            }
            assert!(read == records);
        }
    }
}

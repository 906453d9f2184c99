//! Tests of hcube's own format.

use proptest::prelude::*;

use super::*;

fn bytes(max: usize) -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..max).prop_map(Bytes::from)
}

fn record() -> impl Strategy<Value = Record> {
    let header = ("[a-z-]{1,12}", bytes(20));
    (prop::option::of(bytes(20)), prop::collection::vec(header, 0..4), bytes(200))
        .prop_map(|(key, headers, value)| Record { key, headers, value })
}

proptest! {
    #[test]
    fn batches_round_trip(
        records in prop::collection::vec(record(), 1..20), part: prop::sample::Index, id: u128, sequence: u64, epoch: u32,
    ) {
        let producer = BatchProducer { id: ProducerId(id), sequence, epoch };
        let built = Batch::build(producer, &records).unwrap();
        let parsed = Batch::parse(built.bytes().clone()).unwrap();
        let summary = parsed.check_records().unwrap();
        prop_assert_eq!(Some(summary.payload_bytes_max), records.iter().map(Record::payload_bytes).max());
        prop_assert_eq!(summary.has_headers, records.iter().any(|record| !record.headers.is_empty()));
        prop_assert_eq!(parsed.producer(), producer);
        prop_assert_eq!(&parsed.records().unwrap(), &records);
        let (first, end) = (part.index(records.len()), records.len());
        let slice = parsed.slice(u32::try_from(first).unwrap()..u32::MAX).unwrap();
        prop_assert_eq!(Batch::parse(slice.bytes().clone()).unwrap().records().unwrap(), &records[first..end]);
        prop_assert!(parsed.slice(20..30).is_err());
        let before: usize = records[..first].iter().map(Record::encoded_bytes).sum();
        prop_assert_eq!(parsed.records_within(before) as usize, first);
        prop_assert_eq!(parsed.records_within(before + records[first].encoded_bytes() - 1) as usize, first);
        let parts = parsed.split(3).unwrap();
        let parts = parts.iter().map(|part| Batch::parse(part.bytes().clone()).unwrap().records().unwrap());
        prop_assert_eq!(parts.collect::<Vec<_>>().concat(), records);
    }

    #[test]
    fn any_changed_byte_is_noticed(records in prop::collection::vec(record(), 1..5), at: prop::sample::Index, by in 1u8..) {
        let built = Batch::build(BatchProducer::default(), &records).unwrap();
        let mut changed = built.bytes().to_vec();
        let at = at.index(changed.len());
        changed[at] = changed[at].wrapping_add(by);
        prop_assert!(Batch::parse(changed.into()).is_err());
    }

    #[test]
    fn random_bytes_never_panic(input in prop::collection::vec(any::<u8>(), 0..300), count in 0u32..5) {
        let _ = Batch::parse(input.clone().into());
        // A valid header in front of the random bytes, so that they reach the record decoder.
        let mut out = Batch::build(BatchProducer::default(), &[Record::default()]).unwrap().bytes()[..HEADER_BYTES].to_vec();
        out.extend_from_slice(&input);
        let length = length_u32(out.len());
        out[4..8].copy_from_slice(&length.to_le_bytes());
        out[12..16].copy_from_slice(&count.to_le_bytes());
        let crc = crc32c::crc32c(&out[CHECKED_FROM..]);
        out[8..12].copy_from_slice(&crc.to_le_bytes());
        if let Ok(batch) = Batch::parse(out.into()) {
            prop_assert_eq!(batch.check_records().is_ok(), batch.records().is_ok() && {
                let mut rest = Reader::new(batch.bytes().slice(HEADER_BYTES..));
                (0..count).all(|_| read_record(&mut rest).is_ok()) && rest.remaining() == 0
            });
        }
    }
}

#[test]
fn empty_and_oversized_batches_are_refused() {
    assert_eq!(Batch::build(BatchProducer::default(), &[]), Err(BatchError::Count(0)));
    let build = |sizes: &[usize]| {
        let records: Vec<Record> =
            sizes.iter().map(|size| Record { value: vec![0; *size].into(), ..Record::default() }).collect();
        Batch::build(BatchProducer::default(), &records)
    };
    assert!(build(&[limits::MESSAGE_BYTES_MAX]).unwrap().is_large());
    for sizes in [&[limits::LARGE_BATCH_BYTES_MAX][..], &[limits::BATCH_BYTES_MAX, 1]] {
        assert!(matches!(build(sizes), Err(BatchError::TooLarge(_))));
    }
}

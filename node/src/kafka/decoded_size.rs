//! Estimates the memory of a request before it is decoded. An element of a list has as little as one byte on the wire, and a hundred
//! times as many in memory.

use bytes::Bytes;
use kacrab_protocol::generated::ApiKey;
use kacrab_protocol::primitives::read_unsigned_varint;
use kacrab_protocol::{
    read_array_length, read_compact_array_length, read_compact_nullable_bytes, read_compact_nullable_string,
    read_i16, read_i32, read_nullable_bytes, read_nullable_string, read_uuid,
};

/// Requests up to this size need no reservation.
const SMALL_BYTES: usize = 16 << 10;
/// Memory for each byte of a request, except for its records.
const RATIO: usize = 32;

/// The bytes to reserve for decoding and serving a request with this body.
pub(super) fn estimate(key: ApiKey, version: i16, body: &Bytes) -> usize {
    let has_records = key == ApiKey::Produce && body.len() > SMALL_BYTES;
    let records = has_records.then(|| record_bytes(&mut body.clone(), version)).flatten();
    RATIO * (body.len() - records.unwrap_or_default()).saturating_sub(SMALL_BYTES)
}

/// The bytes that [`estimate`] leaves out. They count for the response, so that uploads cannot keep out small requests.
pub(super) fn of_beginning(body: &Bytes) -> usize {
    RATIO * body.len().min(SMALL_BYTES)
}

/// The size of all batches in a `Produce` request, which are not decoded. `None` if it is malformed.
fn record_bytes(body: &mut Bytes, version: i16) -> Option<usize> {
    let is_compact = version >= 9;
    let text = if is_compact { read_compact_nullable_string } else { read_nullable_string };
    let count = if is_compact { read_compact_array_length } else { read_array_length };
    let batch = if is_compact { read_compact_nullable_bytes } else { read_nullable_bytes };
    // No version has tagged fields.
    let end = |body: &mut Bytes| (!is_compact || read_unsigned_varint(body).ok()? == 0).then_some(());
    let _transaction = text(body).ok()?;
    let _acks = read_i16(body).ok()?;
    let _timeout = read_i32(body).ok()?;
    let mut bytes = 0;
    for _topic in 0..count(body).ok()? {
        if version >= 13 {
            read_uuid(body).ok()?;
        } else {
            text(body).ok()?;
        }
        for _ in 0..count(body).ok()? {
            let _partition = read_i32(body).ok()?;
            bytes += batch(body).ok()?.map_or(0, |batch| batch.len());
            end(body)?;
        }
        end(body)?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kacrab_protocol::generated::{PartitionProduceData, ProduceRequestData, TopicProduceData};

    use super::*;

    #[test]
    fn partitions_count_and_their_records_do_not() {
        for version in 3..=13 {
            let of = |partitions, bytes| {
                let partition = PartitionProduceData::default().with_records(Some(vec![0; bytes].into()));
                let topic = TopicProduceData::default().with_partition_data(vec![partition; partitions]);
                let mut body = BytesMut::new();
                ProduceRequestData::default()
                    .with_topic_data(vec![topic; 2])
                    .write(&mut body, version)
                    .unwrap();
                estimate(ApiKey::Produce, version, &body.freeze())
            };
            assert_eq!(of(100, 10_000), 0, "{version}");
            assert!(of(10_000, 0) > 20_000 * size_of::<PartitionProduceData>(), "{version}");
        }
    }
}

//! What the bytes of a damaged batch still say about its offsets, and what a batch says without the entries before it.

use bytes::Bytes;

use super::{Batch, HEADER_BYTES, MAGIC, RECORD_BYTES_MIN, field_u32, kafka};
use crate::limits;

/// No published batch has more records. The smallest record of Kafka's has seven bytes.
pub const BATCH_OFFSETS_MAX: u64 = (limits::DECOMPRESSED_BYTES_MAX / 7).next_multiple_of(1_000_000) as u64;

impl Batch {
    /// Whether a Kafka producer has sent it in a transaction. `None` for hcube's own batches, which do not say.
    #[must_use]
    pub fn is_transactional(&self) -> Option<bool> {
        self.is_kafka().then(|| kafka::has_transaction(&self.bytes()[HEADER_BYTES..]))
    }
}

/// The number of offsets of a batch whose checksum is wrong, and whether that is exact. Otherwise it is an upper bound.
///
/// The count in the header is only believed if another part of the batch confirms it.
#[must_use]
pub fn offsets_of_damaged(encoded: &Bytes) -> (u64, bool) {
    let is_confirmed = |batch: &Batch| match batch.is_kafka() {
        true => encoded[HEADER_BYTES + kafka::COUNT_AT..][..4] == batch.records_count().to_be_bytes(),
        false => !batch.is_sparse() && batch.check_records().is_ok(),
    };
    match Batch::parse_stored(encoded.clone()).ok().filter(is_confirmed) {
        Some(batch) => (batch.records_count().into(), true),
        None if encoded.len() >= HEADER_BYTES
            && field_u32(encoded, 0) == MAGIC
            && field_u32(encoded, 44) == 0 =>
        {
            (((encoded.len() - HEADER_BYTES) / RECORD_BYTES_MIN) as u64, false)
        }
        None => (BATCH_OFFSETS_MAX, false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{BatchProducer, Record};

    #[test]
    fn no_flipped_bit_hides_an_offset() {
        let records = vec![Record { value: "value".into(), ..Record::default() }; 3];
        let batch = Batch::build(BatchProducer::default(), &records).unwrap();
        let mut exact = 0;
        for bit in 0..8 * batch.bytes().len() {
            let mut damaged = batch.bytes().to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let (offsets, is_exact) = offsets_of_damaged(&damaged.into());
            assert!(offsets == 3 || (offsets > 3 && !is_exact), "bit {bit}: {offsets}");
            exact += usize::from(is_exact);
        }
        assert!(exact >= 8 * 3 * "value".len());
    }
}

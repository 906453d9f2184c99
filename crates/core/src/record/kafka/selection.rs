//! Builds a stored batch from some records of another one. Their encoded bytes are copied, so nothing in them changes.

use bytes::BufMut as _;

#[cfg(feature = "compression")]
use super::compression::Encoder;
use super::records::{RecordOutline, write_renumbered};
use super::{
    CHECKED_FROM, COMPRESSION, COUNT_AT, CheckedRecords, GREATEST_TIMESTAMP_AT, HEADER_BYTES,
    KafkaBatchError, LAST_OFFSET_DELTA_AT, SEQUENCE_AT, SEQUENCES, attributes, codec, field_i64, seal,
    timestamp_of,
};

/// Bytes of records that are compressed at once.
const PIECE_BYTES: usize = 256 << 10;

pub(in super::super) struct KafkaSelection<'b> {
    source: &'b [u8],
    /// 0 for none.
    codec: u16,
    /// The records that the encoder has not received yet.
    records: Vec<u8>,
    #[cfg(feature = "compression")]
    encoder: Option<Encoder>,
    start: Vec<u8>,
    pub checked: CheckedRecords,
}

impl<'b> KafkaSelection<'b> {
    /// With `keeps_codec`, the records are compressed as before, unless that saves nothing.
    pub fn new(source: &'b [u8], keeps_codec: bool) -> Self {
        Self {
            source,
            codec: if keeps_codec { codec(source) } else { 0 },
            records: Vec::new(),
            #[cfg(feature = "compression")]
            encoder: None,
            start: Vec::new(),
            checked: CheckedRecords::new(),
        }
    }

    /// The larger of the uncompressed sizes in the two formats, with one more record.
    pub fn bytes_with(&self, body: &[u8]) -> Result<usize, KafkaBatchError> {
        // The length and the offset of the record need at most 16 more bytes.
        Ok((self.records.len() + body.len() + 16)
            .max(self.checked.plain_bytes + RecordOutline::of(body)?.plain_bytes()))
    }

    /// Size of the records so far, without the last block, which the encoder may still hold.
    pub fn stored_bytes(&self) -> usize {
        #[cfg(feature = "compression")]
        if let Some(encoder) = &self.encoder {
            return encoder.written_bytes() + self.records.len();
        }
        self.records.len()
    }

    pub fn push(&mut self, offset_delta: u32, body: &[u8]) -> Result<(), KafkaBatchError> {
        let record = RecordOutline::of(body)?;
        write_renumbered(&mut self.records, &mut self.start, offset_delta.into(), body)?;
        self.checked.add(&record, timestamp_of(self.source)(record.timestamp_delta));
        if self.codec != 0 && self.records.len() >= PIECE_BYTES {
            self.compress().map_err(|_| KafkaBatchError::UnknownCompression)?;
            self.records.clear();
        }
        Ok(())
    }

    /// Appends the batch. It covers `span` offsets, and begins `first` offsets after its source.
    #[cfg_attr(
        not(feature = "compression"),
        expect(unused_mut, reason = "only compression changes the records")
    )]
    pub fn finish(
        mut self,
        out: &mut Vec<u8>,
        first: u32,
        span: u32,
    ) -> Result<CheckedRecords, KafkaBatchError> {
        let compressed = self.compressed().map_err(|_| KafkaBatchError::UnknownCompression)?;
        let begin = out.len();
        out.extend_from_slice(&self.source[..HEADER_BYTES]);
        out.extend_from_slice(compressed.as_ref().unwrap_or(&self.records));
        let batch = &mut out[begin..];
        let codec = if compressed.is_some() { self.codec } else { 0 };
        let sequence = u64::try_from(field_i64(self.source, SEQUENCE_AT) >> 32).ok();
        let sequence = sequence.and_then(|base| i32::try_from((base + u64::from(first)) % SEQUENCES).ok());
        (&mut batch[CHECKED_FROM..]).put_u16(attributes(self.source) & !COMPRESSION | codec);
        (&mut batch[LAST_OFFSET_DELTA_AT..]).put_u32(span - 1);
        (&mut batch[GREATEST_TIMESTAMP_AT..]).put_i64(self.checked.greatest_ms);
        (&mut batch[SEQUENCE_AT..]).put_i32(sequence.unwrap_or(-1));
        (&mut batch[COUNT_AT..]).put_u32(self.checked.count);
        seal(batch);
        Ok(self.checked)
    }
}

#[cfg(feature = "compression")]
impl KafkaSelection<'_> {
    fn compress(&mut self) -> std::io::Result<()> {
        match &mut self.encoder {
            Some(encoder) => encoder,
            none => none.insert(Encoder::new(self.codec)?),
        }
        .write(&self.records)
    }

    /// All records, if they are to be stored compressed.
    fn compressed(&mut self) -> std::io::Result<Option<Vec<u8>>> {
        if self.codec == 0 {
            return Ok(None);
        }
        let has_all = self.encoder.is_none();
        self.compress()?;
        let compressed = self.encoder.take().map(Encoder::finish).transpose()?;
        Ok(compressed.filter(|compressed| !has_all || compressed.len() < self.records.len()))
    }
}

/// Without the feature, no compressed record can be read in the first place.
#[cfg(not(feature = "compression"))]
impl KafkaSelection<'_> {
    fn compress(&self) -> std::io::Result<()> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    fn compressed(&self) -> std::io::Result<Option<Vec<u8>>> {
        if self.codec == 0 { Ok(None) } else { self.compress().map(|()| None) }
    }
}

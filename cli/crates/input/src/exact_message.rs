//! A message with all that clients can see of it, and its line in a backup.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use hcube_api::messages::MessageBody;
use hcube_client::Message;
use hcube_core::record::{ExactRecord, NULL_VALUE_HEADER};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExactMessage {
    pub partition: u16,
    pub offset: u64,
    /// The time at which the leader received it, in milliseconds since 1970.
    pub leader_ms: u64,
    pub record: ExactRecord,
}

/// A message as `hcube pull` prints it, with one more field.
#[derive(Serialize, Deserialize)]
struct Line<M> {
    #[serde(flatten)]
    message: M,
    #[serde(default, skip_serializing_if = "KafkaFields::is_empty")]
    kafka: KafkaFields,
}

/// What Kafka clients see, where it differs from the other fields.
#[derive(Default, Serialize, Deserialize)]
struct KafkaFields {
    #[serde(skip_serializing_if = "Option::is_none")]
    timestamp_ms: Option<i64>,
    /// Names and values, in order.
    #[serde(skip_serializing_if = "Option::is_none")]
    headers_base64: Option<Vec<(String, Option<String>)>>,
    /// Only beside the headers, which may include one that would stand for a null value.
    #[serde(skip_serializing_if = "Option::is_none")]
    has_value: Option<bool>,
}

impl KafkaFields {
    fn is_empty(&self) -> bool {
        self.timestamp_ms.is_none() && self.headers_base64.is_none()
    }
}

impl ExactMessage {
    /// The message that clients of hcube receive.
    pub fn to_message(&self) -> Message {
        let Self { partition, offset, leader_ms, .. } = *self;
        Message { partition, offset, timestamp_ms: leader_ms, record: self.record.to_record() }
    }

    pub fn write_line(&self, out: &mut Vec<u8>) -> serde_json::Result<()> {
        let ExactRecord { timestamp_ms, value, headers, .. } = &self.record;
        let mut kafka = KafkaFields::default();
        if *timestamp_ms != self.leader_ms.cast_signed() {
            kafka.timestamp_ms = Some(*timestamp_ms);
        }
        if !fit_into_object(headers) {
            let encode = |bytes: &Bytes| BASE64_STANDARD.encode(bytes);
            kafka.headers_base64 = Some(
                headers.iter().map(|(name, value)| (encode(name), value.as_ref().map(encode))).collect(),
            );
            kafka.has_value = Some(value.is_some());
        }
        serde_json::to_writer(&mut *out, &Line { message: self.to_message(), kafka })?;
        out.push(b'\n');
        Ok(())
    }

    pub fn parse_line(line: &[u8]) -> anyhow::Result<Self> {
        let Line::<MessageBody> { message, kafka } = serde_json::from_slice(line)?;
        let Message { partition, offset, timestamp_ms: leader_ms, record } =
            message.try_into().map_err(anyhow::Error::msg)?;
        let mut record = ExactRecord::new(record, kafka.timestamp_ms.unwrap_or(leader_ms.cast_signed()));
        if let Some(headers) = kafka.headers_base64 {
            let decode = |text: String| BASE64_STANDARD.decode(text).map(Bytes::from);
            let headers =
                headers.into_iter().map(|(name, value)| Ok((decode(name)?, value.map(decode).transpose()?)));
            record.headers = headers.collect::<anyhow::Result<_>>()?;
            record.value = kafka.has_value.unwrap_or(true).then(|| record.value.unwrap_or_default());
        }
        Ok(Self { partition, offset, leader_ms, record })
    }
}

/// Whether a JSON object keeps these headers. It has no null and no binary name, and lists the values of a name together.
fn fit_into_object(headers: &[(Bytes, Option<Bytes>)]) -> bool {
    let is_plain = |(name, value): &(Bytes, Option<Bytes>)| {
        value.is_some() && std::str::from_utf8(name).is_ok_and(|name| name != NULL_VALUE_HEADER)
    };
    let mut names = BTreeSet::new();
    headers.iter().all(is_plain)
        && headers.chunk_by(|one, next| one.0 == next.0).all(|same| names.insert(&same[0].0))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option::of;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    fn record() -> impl Strategy<Value = ExactRecord> {
        let texts: [&[u8]; 5] = [b"", b"z", b"a", b"\xff", NULL_VALUE_HEADER.as_bytes()];
        let bytes = || select(texts.map(Bytes::from_static).to_vec());
        (-1..9i64, of(bytes()), of(bytes()), vec((bytes(), of(bytes())), 0..4))
            .prop_map(|(timestamp_ms, key, value, headers)| ExactRecord { timestamp_ms, key, value, headers })
    }

    proptest! {
        #[test]
        fn a_line_keeps_everything(record in record()) {
            let message = ExactMessage { partition: 1, offset: 2, leader_ms: 5, record };
            let mut line = Vec::new();
            message.write_line(&mut line).unwrap();
            prop_assert_eq!(ExactMessage::parse_line(&line).unwrap(), message);
        }
    }

    #[test]
    fn a_line_without_kafkas_fields_has_the_time_of_the_leader() {
        let line = br#"{"partition":0,"offset":3,"timestamp_ms":5,"headers":{"hcube-null-value":"true"},"value":""}"#;
        let message = ExactMessage::parse_line(line).unwrap();
        assert_eq!(
            message.record,
            ExactRecord { timestamp_ms: 5, key: None, value: None, headers: Vec::new() }
        );
        let mut written = Vec::new();
        message.write_line(&mut written).unwrap();
        assert_eq!(written.trim_ascii_end(), line);
    }
}

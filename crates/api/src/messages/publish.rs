//! Publish requests: headers, query parameters and responses.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_core::ids::ProducerId;
use hcube_core::record::{Batch, BatchError, BatchProducer, BatchSummary, Record, is_kafka};
use http::{HeaderMap, HeaderName, HeaderValue};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::incoming::{ParsedMessage, parse_lines};
use super::limits::{PublishLimits, check_record};
use super::line::LineFault;
use crate::error::{Code, Problem};
use crate::headers;
use crate::media::PublishFormat;
use crate::{percent, query, unicode};

/// Headers and query parameters of a publish request, validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishRequest {
    /// Format of the body.
    pub format: PublishFormat,
    /// Producer ID, epoch and first sequence, if the request is idempotent; otherwise the ID is
    /// [`ProducerId::NONE`]. Sequences count per partition, so an idempotent request publishes to a
    /// single partition.
    pub producer: BatchProducer,
    /// Partition of all messages that do not set their own; from `Hcube-Partition` or `?partition=`.
    pub partition: Option<u16>,
    /// Key of a single message.
    pub key: Option<Bytes>,
    /// Headers of a single message, names in lower case: `content-type`, `ce-*` and the names after the prefix
    /// `Hcube-Header-`.
    pub headers: Vec<(String, Bytes)>,
}

impl PublishRequest {
    /// Parses headers and query parameters.
    ///
    /// # Errors
    /// `invalid-argument` for a malformed value, or for a header that the format of the body does not allow.
    pub fn parse(map: &HeaderMap, query: Option<&str>) -> Result<Self, Problem> {
        let content_type = map.get(http::header::CONTENT_TYPE);
        let content_type = content_type.map(|value| String::from_utf8_lossy(value.as_bytes()));
        let format = PublishFormat::of(content_type.as_deref());
        let producer = producer(map)?;
        let parameters = PublishParameters::parse(query.unwrap_or_default())?;
        let partition = match (number(map, headers::PARTITION)?, parameters.partition) {
            (Some(header), Some(query)) if header != query => {
                return Err(Problem::invalid(
                    "the header Hcube-Partition and the parameter partition differ",
                ));
            }
            (header, query) => header.or(query),
        };
        if map.get_all(headers::KEY).iter().count() > 1 {
            return Err(Problem::invalid("a message has one key; send the header Hcube-Key once"));
        }
        let key = match map.get(headers::KEY) {
            Some(value) => Some(unescape(headers::KEY, value.as_bytes())?),
            None => None,
        };
        let headers = record_headers(map, parameters.has_kafka_events)?;
        let request = Self { format, producer, partition, key, headers };
        request.check()?;
        Ok(request)
    }

    /// Returns the HTTP headers of this request; [`PublishRequest::parse`] is the inverse. The
    /// `Content-Type` is included only for a single message. The client adds it for a batch.
    ///
    /// # Errors
    /// `invalid-argument` for a message header that HTTP cannot carry unchanged, such as a name in upper
    /// case. Publish such a message in a batch.
    pub fn to_headers(&self) -> Result<HeaderMap, Problem> {
        let mut map = HeaderMap::new();
        let text =
            |text: String| HeaderValue::try_from(text).expect("digits and escaped bytes are visible ASCII");
        if self.producer.id != ProducerId::NONE {
            map.insert(headers::PRODUCER_ID, text(self.producer.id.to_string()));
            map.insert(headers::PRODUCER_EPOCH, text(self.producer.epoch.to_string()));
            map.insert(headers::SEQUENCE, text(self.producer.sequence.to_string()));
        }
        if let Some(partition) = self.partition {
            map.insert(headers::PARTITION, text(partition.to_string()));
        }
        if let Some(key) = &self.key {
            map.insert(headers::KEY, text(percent::encode_header(key)));
        }
        for (name, value) in &self.headers {
            let raw = name == "content-type" || name.starts_with(headers::CLOUD_EVENTS_PREFIX);
            let http_name = if raw { name.clone() } else { format!("{}{name}", headers::HEADER_PREFIX) };
            let http_value = if raw { value.to_vec() } else { percent::encode_header(value).into_bytes() };
            let lower = !name.is_empty() && !name.bytes().any(|byte| byte.is_ascii_uppercase());
            match (HeaderName::try_from(http_name), HeaderValue::try_from(http_value)) {
                (Ok(http_name), Ok(http_value))
                    if lower && check_utf8(name, http_value.as_bytes()).is_ok() =>
                {
                    map.append(http_name, http_value)
                }
                _ => return Err(Problem::invalid(format!("HTTP cannot carry the message header {name:?}"))),
            };
        }
        Ok(map)
    }

    /// Refuses headers that would have no effect.
    fn check(&self) -> Result<(), Problem> {
        let single = self.format == PublishFormat::Single;
        let named = self.headers.iter().any(|(name, _)| name != "content-type");
        if !single && (self.key.is_some() || named) {
            return Err(Problem::invalid(
                "Hcube-Key and Hcube-Header-* are for single messages; in a batch set key and headers in the body",
            ));
        }
        if self.format == PublishFormat::Batch {
            if self.producer.id != ProducerId::NONE {
                return Err(Problem::invalid(
                    "a binary batch contains its producer ID; remove Hcube-Producer-Id",
                ));
            }
            if self.partition.is_none() {
                return Err(Problem::invalid("a binary batch needs the header Hcube-Partition"));
            }
        }
        Ok(())
    }

    /// Parses the body into messages, in order. Messages without a partition get the one of the request.
    ///
    /// # Errors
    /// `message-too-large`, the problems of [`parse_lines`], and for a binary batch `invalid-batch` and
    /// `batch-too-large`.
    pub fn messages(&self, body: Bytes, limits: PublishLimits) -> Result<Vec<ParsedMessage>, Problem> {
        let mut messages = match self.format {
            PublishFormat::Single => {
                let record = Record { key: self.key.clone(), headers: self.headers.clone(), value: body };
                check_record(&record, limits)?;
                vec![ParsedMessage { line: 1, partition: None, record }]
            }
            PublishFormat::Ndjson => {
                let text = unicode::to_utf8(&body)?;
                if text.len() > limits.body_bytes(self.format) {
                    return Err(Problem::new(
                        Code::BatchTooLarge,
                        "the request body exceeds the limit as UTF-8",
                    ));
                }
                parse_lines(&text, limits).map_err(with_hint)?
            }
            PublishFormat::Batch => {
                let records = Self::batch(body, limits)?.records()?;
                let number = |(line, record)| ParsedMessage { line, partition: None, record };
                (1u64..).zip(records).map(number).collect()
            }
        };
        for message in &mut messages {
            message.partition = message.partition.or(self.partition);
        }
        Ok(messages)
    }

    /// Groups messages by partition of a topic with `partitions` partitions. Messages with neither
    /// partition nor key go to `default`.
    ///
    /// # Errors
    /// `unknown-partition`, with the line. `invalid-argument` for an idempotent request whose messages
    /// would go to several partitions, or to `default`: a retry at another peer could then select another
    /// partition.
    pub fn distribute(
        &self,
        messages: Vec<ParsedMessage>,
        partitions: u16,
        default: u16,
    ) -> Result<BTreeMap<u16, Vec<Record>>, Problem> {
        let mut parts: BTreeMap<u16, Vec<Record>> = BTreeMap::new();
        let is_idempotent = self.producer.id != ProducerId::NONE;
        for message in messages {
            let chosen = message.choose(partitions)?;
            if is_idempotent && chosen.is_none() && partitions > 1 {
                let detail = "with Hcube-Producer-Id each message needs a partition or a key";
                return Err(Problem::invalid(detail).at_line(message.line));
            }
            parts.entry(chosen.unwrap_or(default)).or_default().push(message.record);
        }
        if is_idempotent && parts.len() > 1 {
            return Err(Problem::invalid("with Hcube-Producer-Id all messages must go to one partition"));
        }
        Ok(parts)
    }

    /// Parses and validates a binary batch. Its bytes are stored unchanged.
    ///
    /// # Errors
    /// `invalid-batch`, `batch-too-large`, `message-too-large`.
    pub fn batch(body: Bytes, limits: PublishLimits) -> Result<Batch, Problem> {
        let batch = Batch::parse_plain(body)?;
        let summary = batch.check_records()?;
        Self::check_batch(&batch, summary, limits)?;
        Ok(batch)
    }

    /// Like [`Self::batch`], but also accepts a batch of [`Batch::build_exact`].
    ///
    /// # Errors
    /// Those of [`Self::batch`].
    pub fn any_batch(body: Bytes, limits: PublishLimits) -> Result<Batch, Problem> {
        if !is_kafka(&body) {
            return Self::batch(body, limits);
        }
        let (batch, records) = Batch::parse(body)?.check_exact()?;
        if batch.is_large() && batch.records_count() > 1 {
            return Err(BatchError::TooLarge(batch.bytes().len()).into());
        }
        Self::check_batch(
            &batch,
            BatchSummary { payload_bytes_max: records.payload_bytes_max, has_headers: true },
            limits,
        )?;
        Ok(batch)
    }

    /// Checks the limits for a batch whose records can be decoded.
    ///
    /// # Errors
    /// `batch-too-large`, `message-too-large`, `invalid-argument`.
    pub fn check_batch(batch: &Batch, summary: BatchSummary, limits: PublishLimits) -> Result<(), Problem> {
        if batch.records_count() as usize > limits.messages {
            let detail = format!("the request has more than {} messages; split it", limits.messages);
            return Err(Problem::new(Code::BatchTooLarge, detail));
        }
        // Decoding each record is slow, so do it only to find the one that is too large.
        if summary.payload_bytes_max > limits.message_bytes {
            for (line, record) in (1u64..).zip(&batch.records()?) {
                check_record(record, limits).map_err(|problem| problem.at_line(line))?;
            }
        }
        Ok(())
    }
}

#[derive(Default)]
struct PublishParameters {
    partition: Option<u16>,
    /// Whether the attributes of a CloudEvent are stored as in its Kafka binding.
    has_kafka_events: bool,
}

impl PublishParameters {
    fn parse(text: &str) -> Result<Self, Problem> {
        let mut parameters = Self::default();
        for (name, value) in query::pairs(text)? {
            match (name.as_str(), value.as_str()) {
                ("partition", _) => parameters.partition = Some(query::number(&name, &value, 0, u16::MAX)?),
                ("cloudevents", "http" | "kafka") => parameters.has_kafka_events = value == "kafka",
                ("cloudevents", _) => {
                    return Err(Problem::invalid(format!("cloudevents: {value:?} is not http or kafka")));
                }
                _ => return Err(query::unknown_parameter(&name)),
            }
        }
        Ok(parameters)
    }
}

/// Adds what the sender of an HTTP request can do about an invalid line.
fn with_hint(mut problem: Problem) -> Problem {
    let hint = match LineFault::of(&problem) {
        // The detail has its own advice.
        Some(LineFault::NotJson | LineFault::SeveralMessages) if problem.detail.contains("; ") => {
            return problem;
        }
        Some(LineFault::NotUtf8) => "send UTF-8",
        Some(LineFault::SeveralMessages) => {
            "each message needs a line of its own; curl only keeps line ends with --data-binary"
        }
        Some(LineFault::Incomplete) => {
            "write each message in one line; with `Content-Type: application/json`, the whole body is one message"
        }
        Some(LineFault::NotAnObject) => "write each message as an object in a line of its own",
        Some(LineFault::NotJson | LineFault::UnknownField) => {
            "to publish each line as it is, put it into `value`, such as {\"value\": {\"id\": 7}}"
        }
        None => return problem,
    };
    problem.detail = format!("{}; {hint}", problem.detail).into();
    problem
}

fn producer(map: &HeaderMap) -> Result<BatchProducer, Problem> {
    let epoch = number(map, headers::PRODUCER_EPOCH)?;
    let sequence = number(map, headers::SEQUENCE)?;
    let Some(id) = text(map, headers::PRODUCER_ID)? else {
        return match (epoch, sequence) {
            (None, None) => Ok(BatchProducer::default()),
            _ => Err(Problem::invalid("Hcube-Sequence and Hcube-Producer-Epoch need Hcube-Producer-Id")),
        };
    };
    let id: ProducerId =
        id.parse().map_err(|error| Problem::invalid(format!("Hcube-Producer-Id: {error}")))?;
    if id == ProducerId::NONE {
        return Err(Problem::invalid("Hcube-Producer-Id must not be 0"));
    }
    let sequence = sequence.ok_or_else(|| Problem::invalid("Hcube-Producer-Id needs Hcube-Sequence"))?;
    Ok(BatchProducer { id, epoch: epoch.unwrap_or(0), sequence })
}

fn record_headers(map: &HeaderMap, has_kafka_events: bool) -> Result<Vec<(String, Bytes)>, Problem> {
    let mut headers = Vec::new();
    for (name, value) in map {
        match name.as_str().strip_prefix(headers::HEADER_PREFIX) {
            Some("") => {
                return Err(Problem::invalid("the header Hcube-Header- has no name after its prefix"));
            }
            Some(own) => headers.push((own.to_owned(), unescape(name.as_str(), value.as_bytes())?)),
            None if *name == http::header::CONTENT_TYPE
                || name.as_str().starts_with(headers::CLOUD_EVENTS_PREFIX) =>
            {
                check_utf8(name.as_str(), value.as_bytes())?;
                let raw = Bytes::copy_from_slice(value.as_bytes());
                headers.push(match name.as_str().strip_prefix(headers::CLOUD_EVENTS_PREFIX) {
                    // Only the HTTP binding has percent-encoding, and some of its senders leave it out.
                    Some(attribute) if has_kafka_events => {
                        (format!("ce_{attribute}"), unescape(attribute, &raw).unwrap_or(raw))
                    }
                    _ => (name.to_string(), raw),
                });
            }
            None => {}
        }
    }
    // HTTP does not preserve the order of different headers, so sort them by name.
    headers.sort_by(|(a, _), (b, _)| a.cmp(b));
    Ok(headers)
}

fn unescape(name: &str, value: &[u8]) -> Result<Bytes, Problem> {
    check_utf8(name, value)?;
    percent::decode(value).map(Bytes::from).map_err(|error| Problem::invalid(format!("{name}: {error}")))
}

/// Refuses text in another encoding. Node.js and Python send header values as Latin-1, so the same key would have other bytes
/// than from curl, and another partition.
fn check_utf8(name: &str, value: &[u8]) -> Result<(), Problem> {
    std::str::from_utf8(value).map(drop).map_err(|error| {
        Problem::invalid(format!(
            "{name}: byte 0x{:02X} is not UTF-8; percent-encode the text, such as K%C3%B6ln for Köln",
            value[error.valid_up_to()]
        ))
    })
}

fn text<'m>(map: &'m HeaderMap, name: &str) -> Result<Option<&'m str>, Problem> {
    let mut values = map.get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    match (value.to_str(), values.next()) {
        (Ok(text), None) => Ok(Some(text.trim())),
        _ => Err(Problem::invalid(format!("the header {name} must appear once and be ASCII"))),
    }
}

fn number<T: std::str::FromStr>(map: &HeaderMap, name: &str) -> Result<Option<T>, Problem> {
    let Some(text) = text(map, name)? else { return Ok(None) };
    let number = headers::decimal(text);
    number.map(Some).ok_or_else(|| Problem::invalid(format!("{name}: {text:?} is not a valid number")))
}

/// Acknowledgement of messages in one partition: a majority of the replicas has written them to disk. In the
/// response to a single message or a binary batch, the headers `Hcube-Partition`, `Hcube-Offset` and
/// `Hcube-Timestamp` have the same values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PublishAck {
    /// Partition of the messages.
    pub partition: u16,
    /// Offset of the first message. The others follow in order, without gaps.
    pub offset: u64,
    /// Number of messages.
    pub count: u32,
    /// Timestamp set by the leader, in milliseconds since 1970.
    pub timestamp_ms: u64,
    /// Whether an earlier request with the same producer ID and sequence had stored the messages.
    pub duplicate: bool,
}

/// Response to an NDJSON publish, whose messages may go to several partitions. Within a partition, the messages are stored in
/// the order of their lines. If a partition failed, the response is a problem with the additional members `acks`, `failed` and
/// `default_partition`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct BatchAck {
    /// Acknowledgement of each partition that stored its messages, in ascending order. A partition that receives more than 4 MiB
    /// has several, in the order of the lines. Messages of other requests may be between them.
    pub acks: Vec<PublishAck>,
    /// Partitions that did not acknowledge all of their messages; empty on success.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<FailedPart>,
    /// Partition of the messages that had neither partition nor key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_partition: Option<u16>,
}

/// Messages of a batch that a partition did not acknowledge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedPart {
    /// The partition.
    pub partition: u16,
    /// Number of messages without an acknowledgement. They are the last ones for this partition.
    pub count: u32,
    /// Code of the problem. After `publish-unknown` the messages may be stored.
    pub code: Code,
    /// Description of the problem.
    pub detail: String,
}

impl BatchAck {
    /// Returns the response to a batch that failed in part. `first` determines status, code and detail.
    #[must_use]
    pub fn into_problem(self, first: Problem) -> Problem {
        let to_json = |value| serde_json::to_value(value).expect("plain data becomes JSON");
        let failed = serde_json::to_value(&self.failed).expect("plain data becomes JSON");
        let problem = first.with("acks", to_json(&self.acks)).with("failed", failed);
        match self.default_partition {
            Some(partition) => problem.with("default_partition", partition),
            None => problem,
        }
    }

    /// Reads the result of each partition from a problem. Returns `None` if the whole request was refused.
    #[must_use]
    pub fn from_problem(problem: &Problem) -> Option<Self> {
        problem.extra.get("failed")?;
        let members = problem.extra.clone().into_iter().collect();
        serde_json::from_value(serde_json::Value::Object(members)).ok()
    }
}

#[cfg(test)]
mod tests;

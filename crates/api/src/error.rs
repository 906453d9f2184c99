//! Problem documents (RFC 9457): the body of every error response.

use std::collections::BTreeMap;

use http::StatusCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

mod code;

pub use code::{Code, Retry};

/// Media type of a [`Problem`].
pub const MEDIA_TYPE: &str = "application/problem+json";

/// Body of an error response. Programs use `code`; `title` and `detail` are for people.
// Strings are boxed slices to keep the type small: it is the error type of most functions that handle requests.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// URI of the problem type, `urn:hcube:problem:CODE`.
    #[serde(rename = "type", default)]
    pub kind: Box<str>,
    /// Short description of the code.
    #[serde(default)]
    pub title: Box<str>,
    /// HTTP status of the response.
    pub status: u16,
    /// Cause of this problem.
    #[serde(default)]
    pub detail: Box<str>,
    /// Machine-readable code; stable across versions.
    pub code: Code,
    /// For NDJSON requests: the line with the error, from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u64>,
    /// Earliest time for a retry, in milliseconds. The header `Retry-After` has the same time in seconds,
    /// rounded up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
    /// Additional members that depend on the code, such as `start_offset` for `offset-out-of-range`.
    #[serde(flatten)]
    pub extra: BTreeMap<String, Value>,
}

impl Problem {
    /// Creates a problem with the default status and title of `code`.
    #[must_use]
    pub fn new(code: Code, detail: impl Into<String>) -> Self {
        Self {
            kind: format!("urn:hcube:problem:{code}").into(),
            title: code.title().into(),
            status: code.status().as_u16(),
            detail: detail.into().into(),
            code,
            line: None,
            retry_after_ms: None,
            extra: BTreeMap::new(),
        }
    }

    /// Creates a problem with the code `invalid-argument`.
    #[must_use]
    pub fn invalid(detail: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, detail)
    }

    /// Sets the line of an NDJSON request that has the error, from 1.
    #[must_use]
    pub fn at_line(mut self, line: u64) -> Self {
        self.line = Some(line);
        self
    }

    /// Sets the earliest time for a retry.
    #[must_use]
    pub fn retry_after_ms(mut self, after_ms: u64) -> Self {
        self.retry_after_ms = Some(after_ms);
        self
    }

    /// Adds a member. The standard members, such as `code`, cannot be replaced.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<Value>) -> Self {
        const RESERVED: [&str; 7] = ["type", "title", "status", "detail", "code", "line", "retry_after_ms"];
        if !RESERVED.contains(&name) {
            self.extra.insert(name.to_owned(), value.into());
        }
        self
    }

    /// Returns the HTTP status; 500 if the document has an invalid one.
    #[must_use]
    pub fn status_code(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    /// Returns the value of the header `Retry-After`: seconds, rounded up.
    #[must_use]
    pub fn retry_after_seconds(&self) -> Option<u64> {
        self.retry_after_ms.map(|ms| ms.div_ceil(1000))
    }

    /// Returns whether a retry may help. For a code from a newer version the HTTP status decides.
    #[must_use]
    pub fn retry(&self) -> Retry {
        match (self.code, self.status) {
            (Code::Unrecognized, 429 | 503 | 507) => Retry::Later,
            (Code::Unrecognized, 500..) => Retry::IfIdempotent,
            (Code::Damaged, 410) => Retry::Never,
            (code, _) => code.retry(),
        }
    }

    /// Serializes the document.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("problems serialize without errors")
    }

    /// Parses an error response. A body that is not a problem document, such as one from a proxy, becomes
    /// the detail.
    #[must_use]
    pub fn from_response(status: StatusCode, body: &[u8]) -> Self {
        serde_json::from_slice(body).unwrap_or_else(|_| {
            let text = String::from_utf8_lossy(&body[..body.len().min(200)]);
            let line = text.lines().next().unwrap_or_default();
            let detail =
                format!("status {status} from another service, or from a proxy before the hypercube: {line}");
            let mut problem = Self::new(Code::Unrecognized, detail);
            problem.status = status.as_u16();
            problem
        })
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", self.code, if self.detail.is_empty() { &self.title } else { &self.detail })?;
        match self.line {
            Some(line) => write!(f, " (line {line})"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Problem {}

impl From<hcube_core::topic::NameError> for Problem {
    fn from(error: hcube_core::topic::NameError) -> Self {
        Self::new(Code::InvalidName, error.to_string())
    }
}

impl From<hcube_core::record::BatchError> for Problem {
    fn from(error: hcube_core::record::BatchError) -> Self {
        use hcube_core::record::BatchError;
        use hcube_core::record::kafka::KafkaBatchError;
        let detail = error.to_string();
        let code = match error {
            BatchError::TooLarge(_) | BatchError::Kafka(KafkaBatchError::TooLarge) => Code::BatchTooLarge,
            // The checksum is right, so a repetition would be refused too.
            BatchError::Kafka(error) if error != KafkaBatchError::Corrupt => Code::InvalidArgument,
            BatchError::Count(count) if count > 0 => Code::BatchTooLarge,
            _ => Code::InvalidBatch,
        };
        Self::new(code, detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_round_trip_with_additional_members() {
        let problem = Problem::new(Code::OffsetOutOfRange, "offset 3 is gone")
            .with("start_offset", 10)
            .with("code", "hidden")
            .at_line(4)
            .retry_after_ms(1500);
        let read: Problem = serde_json::from_slice(&problem.to_json()).unwrap();
        assert_eq!(read, problem);
        assert_eq!(read.code, Code::OffsetOutOfRange);
        assert_eq!(read.extra["start_offset"], 10);
        assert_eq!(read.retry_after_seconds(), Some(2));
        assert_eq!(read.to_string(), "offset-out-of-range: offset 3 is gone (line 4)");
    }

    #[test]
    fn bodies_of_proxies_become_problems_with_the_same_status() {
        let problem = Problem::from_response(StatusCode::BAD_GATEWAY, b"<html>\xff");
        assert_eq!((problem.status, problem.code), (502, Code::Unrecognized));
        assert_eq!(problem.retry(), Retry::IfIdempotent);
        assert_eq!(Problem::from_response(StatusCode::SERVICE_UNAVAILABLE, b"").retry(), Retry::Later);
    }

    #[test]
    fn documents_from_newer_versions_are_parsed() {
        let text = br#"{"code":"of-the-future","status":503,"since":1}"#;
        let problem = Problem::from_response(StatusCode::SERVICE_UNAVAILABLE, text);
        assert_eq!((problem.code, problem.retry()), (Code::Unrecognized, Retry::Later));
    }
}

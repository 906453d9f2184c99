//! A topic as a table: the latest message of each key.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cursor::Cursor;
use crate::error::{Code, Problem};
use crate::messages::{Message, MessageBody, PullQuery};
use crate::percent;
use crate::query::{number, pairs, unknown_parameter};

/// The member `reason` of the problem `not-found` for a key without a value.
pub const UNKNOWN_KEY: &str = "unknown-key";
/// The member `reason` of the problem `offset-out-of-range` for a watch that has to begin again.
pub const DELETIONS_MISSED: &str = "deletions-missed";
/// The member `reason` of the problem `not-ready` while a peer reads the keys of a topic. The next request continues that.
pub const INDEXING: &str = "indexing";

/// Whether a problem has this member `reason`.
#[must_use]
pub fn has_reason(problem: &Problem, reason: &str) -> bool {
    problem.extra.get("reason").is_some_and(|found| found == reason)
}

/// The key and the query of `/v1/topics/{topic}/keys/{key}`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyRequest {
    /// Any bytes.
    pub key: Bytes,
    /// Limits the request to this partition.
    pub partition: Option<u16>,
}

impl KeyRequest {
    /// A request for a key in whichever partition it is.
    #[must_use]
    pub fn new(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), partition: None }
    }

    /// Parses the last part of the path, as it was sent, and the query.
    ///
    /// # Errors
    /// `invalid-argument`.
    pub fn parse(key: &str, query: &str) -> Result<Self, Problem> {
        let key =
            percent::decode(key.as_bytes()).map_err(|error| Problem::invalid(format!("the key: {error}")))?;
        let mut request = Self::new(key);
        for (name, value) in pairs(query)? {
            match (name.as_str(), value.as_str()) {
                ("partition", _) => request.partition = Some(number("partition", &value, 0, u16::MAX)?),
                ("encoding", "base64") => request.key = from_base64(&request.key, "the key")?,
                ("encoding", _) => return Err(Problem::invalid("the only encoding of a key is base64")),
                _ => return Err(unknown_parameter(&name)),
            }
        }
        Ok(request)
    }

    /// The last part of the path, with the query. It survives the clients and proxies that change `.`, `..` and `%2F`.
    #[must_use]
    pub fn to_target(&self) -> String {
        let key = if self.key.is_empty() { "=".to_owned() } else { BASE64_URL_SAFE_NO_PAD.encode(&self.key) };
        let partition = self.partition.map(|partition| format!("&partition={partition}"));
        format!("{key}?encoding=base64{}", partition.unwrap_or_default())
    }

    /// The problem if the key has no value in this partition.
    #[must_use]
    pub fn unknown(&self, partition: u16) -> Problem {
        Self { key: self.key.clone(), partition: Some(partition) }.without_value()
    }

    /// The problem if the key has no value.
    #[must_use]
    pub fn without_value(&self) -> Problem {
        let place = self.partition.map(|partition| format!(" in partition {partition}")).unwrap_or_default();
        let key: String = String::from_utf8_lossy(&self.key).chars().take(100).collect();
        let mut problem = Problem::new(Code::NotFound, format!("key {key:?} has no value{place}"));
        problem.title = "Unknown key".into();
        problem.with("reason", UNKNOWN_KEY)
    }
}

/// Accepts both alphabets, with and without padding.
fn from_base64(text: &[u8], what: &str) -> Result<Bytes, Problem> {
    let url_safe = text.iter().filter(|byte| **byte != b'=').map(|byte| match byte {
        b'+' | b' ' => b'-',
        b'/' => b'_',
        other => *other,
    });
    let decoded = BASE64_URL_SAFE_NO_PAD.decode(url_safe.collect::<Vec<_>>());
    decoded.map(Bytes::from).map_err(|error| Problem::invalid(format!("{what} is not base64: {error}")))
}

/// Query of `GET /v1/topics/{topic}/keys`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeysQuery {
    /// Only keys that begin with these bytes.
    pub prefix: Bytes,
    /// Only this key.
    pub key: Option<Bytes>,
    /// Continues a list or a watch.
    pub from: Option<Cursor>,
    /// Maximum number of messages in a page, 1 to 10,000.
    pub limit: u32,
}

impl Default for KeysQuery {
    fn default() -> Self {
        Self { prefix: Bytes::new(), key: None, from: None, limit: 1_000 }
    }
}

impl KeysQuery {
    /// Parses a query string without its `?`.
    ///
    /// # Errors
    /// `invalid-argument`, `invalid-cursor`.
    pub fn parse(query: &str) -> Result<Self, Problem> {
        let (mut parsed, mut is_base64) = (Self::default(), false);
        for (name, value) in pairs(query)? {
            match name.as_str() {
                "prefix" => parsed.prefix = value.into(),
                "key" => parsed.key = Some(value.into()),
                "encoding" if value == "base64" => is_base64 = true,
                "encoding" => return Err(Problem::invalid("the only encoding of a key is base64")),
                "from" => parsed.from = Some(value.parse()?),
                "limit" => parsed.limit = number("limit", &value, 1, PullQuery::LIMIT_MAX)?,
                _ => return Err(unknown_parameter(&name)),
            }
        }
        if is_base64 {
            parsed.prefix = from_base64(&parsed.prefix, "prefix")?;
            parsed.key = parsed.key.map(|key| from_base64(&key, "key")).transpose()?;
        }
        Ok(parsed)
    }

    /// Returns the query string without `?`.
    #[must_use]
    pub fn to_query(&self) -> String {
        let key = self
            .key
            .as_ref()
            .map(|key| format!("&key={}", BASE64_URL_SAFE_NO_PAD.encode(key)))
            .unwrap_or_default();
        let from = self.from.as_ref().map(|from| format!("&from={from}")).unwrap_or_default();
        format!(
            "limit={}&encoding=base64&prefix={}{key}{from}",
            self.limit,
            BASE64_URL_SAFE_NO_PAD.encode(&self.prefix)
        )
    }

    /// Whether a message with this key is wanted.
    #[must_use]
    pub fn matches(&self, key: Option<&[u8]>) -> bool {
        key.is_some_and(|key| {
            key.starts_with(&self.prefix) && self.key.as_ref().is_none_or(|wanted| wanted == key)
        })
    }
}

/// Some of the current values of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KeysPage {
    /// The latest message of each key that is not deleted, by partition and offset. A key that changes while the pages are read may
    /// come again, with its newer value.
    #[schemars(with = "Vec<MessageBody>")]
    pub messages: Vec<Message>,
    /// Value of the parameter `from` for the next page, also if this one is empty. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<Cursor>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_key_survives_path_and_query(key: Vec<u8>, partition: Option<u16>) {
            let request = KeyRequest { key: key.clone().into(), partition };
            let target = request.to_target();
            let (path, query) = target.split_once('?').unwrap();
            prop_assert_eq!(KeyRequest::parse(path, query), Ok(request));
            let query = KeysQuery { prefix: key.clone().into(), key: Some(key.into()), ..KeysQuery::default() };
            prop_assert_eq!(KeysQuery::parse(&query.to_query()), Ok(query));
        }
    }

    #[test]
    fn keys_are_text_by_default() {
        assert_eq!(KeyRequest::parse("a%2Fb+%C3%A9", ""), Ok(KeyRequest::new("a/b+é")));
    }
}

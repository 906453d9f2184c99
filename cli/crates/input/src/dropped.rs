//! Finds fields of NDJSON that a publish accepts, but does not store. In the log of another program they are data.

use hcube_core::topic::Name;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::guess::is_pulled_message;

#[derive(Deserialize)]
struct UnstoredFields {
    topic: Option<String>,
    timestamp_ms: Option<IgnoredAny>,
    offset: Option<IgnoredAny>,
    kafka: Option<IgnoredAny>,
}

/// Checks lines until one has such a field.
pub struct DroppedFields {
    /// The topic of all messages. `None` if each may name its own.
    topic: Option<Name>,
    /// Whether only the name of the file says that its lines are messages.
    is_guessed: bool,
    is_done: bool,
}

impl DroppedFields {
    pub fn new(topic: Option<Name>, is_guessed: bool) -> Self {
        Self { topic, is_guessed, is_done: false }
    }

    /// Returns a notice for a dropped field, or an error if the format was guessed.
    pub fn check(&mut self, line: u64, json: &[u8]) -> anyhow::Result<Option<String>> {
        if self.is_done {
            return Ok(None);
        }
        let Some(field) = self.find(json) else { return Ok(None) };
        self.is_done = true;
        if is_pulled_message(json) {
            return Ok(None);
        }
        let atomic = if field == "topic" { "; to publish to that topic, use --atomic" } else { "" };
        let notice = format!(
            "line {line}: the field {field:?} is not stored with a message; to publish each line as it is, use --format lines{atomic}"
        );
        anyhow::ensure!(!self.is_guessed, "{notice}; to drop the field, use --format ndjson");
        Ok(Some(notice))
    }

    fn find(&self, json: &[u8]) -> Option<&'static str> {
        let UnstoredFields { topic, timestamp_ms, offset, kafka } = serde_json::from_slice(json).ok()?;
        let is_other = topic.zip(self.topic.as_ref()).is_some_and(|(named, own)| named != own.as_str());
        let fields = [
            ("topic", is_other),
            ("timestamp_ms", timestamp_ms.is_some()),
            ("offset", offset.is_some()),
            ("kafka", kafka.is_some()),
        ];
        fields.into_iter().find_map(|(name, is_dropped)| is_dropped.then_some(name))
    }
}

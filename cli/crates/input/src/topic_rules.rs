//! What a topic demands of its messages. A peer refuses a whole batch for one wrong message, so the input is checked before.

use hcube_api::messages::{ParsedMessage, unknown_partition};
use hcube_api::topics::{CompactionMode, TopicDetails};
use hcube_cli_common::exit::ExitError;
use hcube_core::limits;

use crate::reader::too_large;

/// The rules of a topic. The default allows all that any topic does.
#[derive(Debug, Clone, Copy)]
pub struct TopicRules {
    pub(crate) bytes_max: usize,
    pub(crate) partitions: Option<u16>,
    pub(crate) needs_keys: bool,
}

impl Default for TopicRules {
    fn default() -> Self {
        Self { bytes_max: limits::MESSAGE_BYTES_MAX, partitions: None, needs_keys: false }
    }
}

impl From<&TopicDetails> for TopicRules {
    fn from(details: &TopicDetails) -> Self {
        Self {
            bytes_max: details.message_bytes_limit(),
            partitions: u16::try_from(details.topic.partitions.len()).ok(),
            needs_keys: details
                .compaction
                .as_ref()
                .is_some_and(|compaction| compaction.mode == CompactionMode::On),
        }
    }
}

impl TopicRules {
    pub(crate) fn check(&self, message: &ParsedMessage) -> anyhow::Result<()> {
        let bytes = message.record.payload_bytes();
        let error = match message.partition.zip(self.partitions) {
            Some((partition, count)) if partition >= count => ExitError::unacknowledged(unknown_partition(partition, count).to_string()).into(),
            _ if bytes > self.bytes_max => too_large(&message.record.value, Some(bytes as u64), self.bytes_max),
            _ if self.needs_keys && message.record.key.is_none() => ExitError::unacknowledged(
                "the topic is compacted, so each message needs a key; see --key, --key-field and --key-delimiter").into(),
            _ => return Ok(()),
        };
        Err(error.context(format!("line {}", message.line)))
    }
}

/// Some messages of an input. A topic that accepts them accepts all others too.
#[derive(Default)]
pub struct Extremes {
    without_key: Option<ParsedMessage>,
    highest_partition: Option<ParsedMessage>,
    largest: Option<ParsedMessage>,
}

impl Extremes {
    pub fn add(&mut self, message: ParsedMessage) {
        if message.record.key.is_none() {
            self.without_key.get_or_insert_with(|| message.clone());
        }
        if message.partition > self.highest_partition.as_ref().and_then(|highest| highest.partition) {
            self.highest_partition = Some(message.clone());
        }
        if self
            .largest
            .as_ref()
            .is_none_or(|largest| largest.record.payload_bytes() < message.record.payload_bytes())
        {
            self.largest = Some(message);
        }
    }

    pub fn check(self, rules: &TopicRules) -> anyhow::Result<()> {
        [self.without_key, self.highest_partition, self.largest]
            .iter()
            .flatten()
            .try_for_each(|message| rules.check(message))
    }
}

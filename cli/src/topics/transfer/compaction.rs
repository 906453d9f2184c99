//! The compaction of a topic that receives the messages of another one.
//!
//! It starts after the last message. Until then, the topic accepts messages without a key, and an interrupted restore can compare what
//! it has stored.

use std::collections::BTreeMap;

use hcube_api::topics::{CompactionMode, Partitioner, TopicDetails, TopicPatch};
use hcube_cli_common::output::Output;
use hcube_client::{Client, Error, Name};
use hcube_core::setting_names::CLEANUP_POLICY;
use hcube_metadata::TypedSettings;

/// Whether a topic is compacted, or was.
pub fn was_compacted(details: &TopicDetails) -> bool {
    details.compaction.as_ref().is_some_and(|it| matches!(it.mode, CompactionMode::On | CompactionMode::Off))
}

/// Whether a topic that was never compacted has had transactions. Their markers and aborted messages use offsets.
pub fn had_transactions(details: &TopicDetails) -> bool {
    !was_compacted(details)
        && details
            .compaction
            .as_ref()
            .is_some_and(|it| it.mode == CompactionMode::Never || !it.partitions.is_empty())
}

/// Whether markers, or open or aborted messages, may have used offsets of a topic.
pub fn used_transactions(details: &TopicDetails) -> bool {
    let has_hidden = |partition| details.ends(partition).is_none_or(|(visible, stored)| stored.0 > visible.0);
    had_transactions(details) || details.topic.partitions.iter().any(|it| has_hidden(it.partition))
}

/// Whether some offsets may have no message.
pub fn may_have_holes(details: &TopicDetails) -> bool {
    was_compacted(details) || had_transactions(details)
}

/// Whether a topic is compacted, was, or has asked for it.
pub fn has_policy(details: &TopicDetails) -> bool {
    details.compaction.as_ref().is_some_and(|it| it.mode != CompactionMode::Never)
}

/// Whether one of these settings waits for the last message. Without `compact`, a retention that had no effect would have one.
pub fn is_late(settings: &BTreeMap<String, String>, name: &str) -> bool {
    TypedSettings::of(settings).compacts && (name == CLEANUP_POLICY || name.starts_with("retention."))
}

/// Gives a topic the late settings of its source. A source that has only requested compaction still had all its messages, so the topic
/// keeps them too.
pub async fn start(
    client: &Client,
    topic: &Name,
    settings: &BTreeMap<String, String>,
    was_compacted: bool,
    output: &Output,
) -> Result<(), Error> {
    let late = settings.iter().filter(|(name, _)| is_late(settings, name));
    let mut patch = TopicPatch::default();
    patch.settings = late.map(|(name, value)| (name.clone(), Some(value.clone()))).collect();
    if patch.settings.is_empty() {
        return Ok(());
    }
    if was_compacted {
        client.alter_topic_with(topic, &patch).await?;
    } else {
        output.info(format_args!(
            "not kept: cleanup.policy=compact, which an earlier version had accepted without removing messages; to compact {topic}, use \
             `hcube topic alter {topic} --compact`"
        ));
    }
    Ok(())
}

/// Warns if messages have kept their partitions in a topic that assigns their keys to others.
pub fn report_partitioner(source: Option<Partitioner>, target: &TopicDetails, output: &Output) {
    let source = source.unwrap_or_default();
    let own = target.partitioner.unwrap_or_default();
    if source != own && target.topic.partitions.len() > 1 {
        let topic = &target.topic.name;
        output.info(format_args!(
            "{topic} has the partitioner {own}, but its messages come from a topic with {source}; to keep each key in one partition, use \
             `hcube topic alter {topic} --partitioner {source}`"
        ));
    }
}

//! What backups, restores and copies share: they move all that clients of either protocol can see of a topic.

pub mod compaction;
pub mod groups;
pub mod size_limit;
pub mod snapshot;
pub mod source;
pub mod time_order;
mod waves;
pub mod writer;

use std::collections::BTreeMap;

use hcube_api::topics::{NewTopic, Partitions, RetentionPolicy};
use serde::{Deserialize, Serialize};

/// The messages of a partition that were read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadPartition {
    pub partition: u16,
    pub first_offset: u64,
    pub messages: u64,
}

/// The settings for a topic like another one, without the size limit and the [late](compaction::is_late) ones.
pub fn new_topic(
    partitions: usize,
    retention: RetentionPolicy,
    settings: &BTreeMap<String, String>,
) -> anyhow::Result<NewTopic> {
    let mut new = NewTopic::default();
    new.partitions = Partitions::try_from(u16::try_from(partitions)?)?;
    new.retention = retention;
    new.settings.clone_from(settings);
    new.settings.retain(|name, _| !compaction::is_late(settings, name));
    Ok(new)
}

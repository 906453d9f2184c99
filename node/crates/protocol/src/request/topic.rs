//! Topics in requests and responses.

use std::sync::Arc;

use hcube_core::consumer_group::ConsumerGroup;
use hcube_core::ids::TopicId;
use hcube_core::topic::{Name, Retention};
use hcube_metadata::Topic;
use serde::{Deserialize, Serialize};

/// Identifies a topic. The name determines the slots; the ID distinguishes topics that reuse a deleted topic's name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRef {
    pub name: Name,
    pub id: TopicId,
    /// See [`Topic::version`].
    pub version: u64,
}

/// A topic in a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicInfo {
    pub id: TopicId,
    pub name: Name,
    pub partitions: u16,
    pub retention: Retention,
    /// See [`Topic::version`].
    pub version: u64,
    /// The namespace that owns the topic. Empty: the hypercube's own.
    pub owner: String,
    pub groups: Vec<ConsumerGroup>,
}

impl From<&Arc<Topic>> for TopicInfo {
    fn from(topic: &Arc<Topic>) -> Self {
        let Topic { id, name, partitions, retention, version, owner, groups } = topic.as_ref().clone();
        Self { id, name, partitions, retention, version, owner, groups }
    }
}

impl From<TopicInfo> for Topic {
    fn from(info: TopicInfo) -> Self {
        let TopicInfo { id, name, partitions, retention, version, owner, groups } = info;
        Self { id, name, partitions, retention, version, owner, groups }
    }
}

//! Changes single settings of a consumer group.

use hcube_core::consumer_group::{GroupOrder, GroupSettings};
use hcube_core::ids::TopicId;
use hcube_core::topic::Name;
use serde::{Deserialize, Serialize};

/// Changes some settings of a group. `None` keeps a setting, so concurrent edits of different settings all take effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupEdit {
    /// Name of the topic.
    pub topic: Name,
    /// Changes the topic only if it has this id.
    pub id: TopicId,
    /// Name of the group.
    pub name: Name,
    /// Whether to create a missing group, with defaults for the other settings.
    pub may_create: bool,
    /// See [`GroupSettings::order`].
    pub order: Option<GroupOrder>,
    /// See [`GroupSettings::lease_ms`].
    pub lease_ms: Option<u32>,
    /// See [`GroupSettings::attempts`].
    pub attempts: Option<u16>,
    /// See [`GroupSettings::backoff_ms`].
    pub backoff_ms: Option<Vec<u32>>,
}

impl GroupEdit {
    /// Returns the settings after the edit.
    #[must_use]
    pub fn apply(&self, before: GroupSettings) -> GroupSettings {
        GroupSettings {
            order: self.order.unwrap_or(before.order),
            lease_ms: self.lease_ms.unwrap_or(before.lease_ms),
            attempts: self.attempts.unwrap_or(before.attempts),
            backoff_ms: self.backoff_ms.clone().unwrap_or(before.backoff_ms),
        }
    }
}

//! The rights of a static token, each with its own topics.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{TopicPattern, Verb};
use crate::tree::CollectTree as _;

/// What a grant or a static token allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Right {
    /// Publishes messages.
    Publish,
    /// Reads messages.
    Subscribe,
    /// Creates the topic or changes its retention.
    Create,
    /// Deletes the topic.
    Delete,
    /// Sees the groups, lag and transactions of all clients, but no messages.
    Observe,
}

impl From<Verb> for Right {
    fn from(verb: Verb) -> Self {
        Self::ALL[verb as usize]
    }
}

impl Right {
    /// All rights.
    pub const ALL: [Self; 5] = [Self::Publish, Self::Subscribe, Self::Create, Self::Delete, Self::Observe];

    /// `None` for the right to observe, which is stored beside the verbs.
    #[must_use]
    pub fn verb(self) -> Option<Verb> {
        Verb::ALL.get(self as usize).copied()
    }

    /// The right as text.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        self.verb().map_or("observe", Verb::as_str)
    }
}

/// The topics of each right.
pub type TopicRights = BTreeMap<Right, BTreeSet<TopicPattern>>;

/// Gives each of these rights all of these topics.
pub fn rights_for(rights: impl IntoIterator<Item = Right>, topics: &[TopicPattern]) -> TopicRights {
    let rights = rights.into_iter().filter(|_| !topics.is_empty());
    rights.map(|right| (right, topics.iter().cloned().collect_tree())).collect_tree()
}

/// Groups the rights that have the same topics, in the order of [`Right::ALL`].
#[must_use]
pub fn split_rights(rights: &TopicRights) -> Vec<(Vec<Right>, Vec<TopicPattern>)> {
    let mut rules: Vec<(Vec<Right>, Vec<TopicPattern>)> = Vec::new();
    for (right, topics) in rights {
        match rules.iter_mut().find(|(_, known)| known.iter().eq(topics)) {
            Some((same, _)) => same.push(*right),
            None => rules.push((vec![*right], topics.iter().cloned().collect())),
        }
    }
    rules
}

/// A change of [`TopicRights`]. Its fields are applied in their order.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RightsChange {
    /// Replaces all rights.
    pub replace: Option<TopicRights>,
    /// Removes each pattern that one of these includes.
    pub remove: TopicRights,
    /// Adds these patterns.
    pub add: TopicRights,
}

impl RightsChange {
    /// Returns the rights after the change. Each of them has a topic.
    #[must_use]
    pub fn apply(&self, before: TopicRights) -> TopicRights {
        let mut rights = self.replace.clone().unwrap_or(before);
        for (right, removed) in &self.remove {
            let topics = rights.entry(*right).or_default();
            topics.retain(|topic| !removed.iter().any(|removed| removed.includes(topic)));
        }
        for (right, added) in &self.add {
            rights.entry(*right).or_default().extend(added.iter().cloned());
        }
        rights.retain(|_, topics| !topics.is_empty());
        rights
    }
}

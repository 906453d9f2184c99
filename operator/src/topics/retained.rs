//! Topics whose deletion policy kept them after their HypercubeTopic was deleted.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// Holds the topic ids. These topics are not orphans.
#[derive(Debug, Default)]
pub struct RetainedTopics(Mutex<BTreeSet<String>>);

impl RetainedTopics {
    pub(super) fn insert(&self, id: String) {
        self.0.lock().insert(id);
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.0.lock().contains(id)
    }
}

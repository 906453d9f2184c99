//! The leader's side of the [order of a connection](crate::kernel::calls::pipelines).

use std::collections::{BTreeMap, VecDeque};

use hcube_protocol::frame::PublishOrder;

/// Accepted attempts that a leader remembers of each sender. The successor of a forgotten one is sent again.
const ATTEMPTS_MAX: usize = 256;

/// The attempts that a leader has accepted in its term, by sender, in ascending order.
#[derive(Debug, Default)]
pub(crate) struct AcceptedAttempts(BTreeMap<u64, VecDeque<u64>>);

impl AcceptedAttempts {
    /// Whether the publish before this one was accepted.
    pub fn has_predecessor(&self, order: &PublishOrder) -> bool {
        let accepted = self.0.get(&order.sender);
        order.after.is_none_or(|after| accepted.is_some_and(|all| all.binary_search(&after).is_ok()))
    }

    /// Whether a later attempt of the sender was accepted. It may be the successor of this publish.
    pub fn is_overtaken(&self, order: &PublishOrder) -> bool {
        self.0.get(&order.sender).and_then(VecDeque::back).is_some_and(|last| *last >= order.number)
    }

    pub fn add(&mut self, order: &PublishOrder) {
        let accepted = self.0.entry(order.sender).or_default();
        if accepted.len() == ATTEMPTS_MAX {
            accepted.pop_front();
        }
        accepted.push_back(order.number);
    }
}

//! Delays retries of actions that Kubernetes rejects, such as the expansion of a volume that cannot grow.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::names::ObjectNames;
use crate::plan::{Notice, PlanAction};

const DELAY_MIN: Duration = Duration::from_secs(10);
const DELAY_MAX: Duration = Duration::from_secs(300);

/// The rejected actions of each Hypercube. The key is its namespace and name.
#[derive(Debug, Default)]
pub struct ActionBackoff(Mutex<HashMap<(String, String), Vec<RejectedAction>>>);

#[derive(Debug, Clone)]
pub(super) struct RejectedAction {
    action: PlanAction,
    pub notice: Notice,
    delay: Duration,
    retry_at: Instant,
}

impl ActionBackoff {
    /// Removes and returns the rejected actions of the previous reconcile.
    pub(super) fn take(&self, names: &ObjectNames) -> Vec<RejectedAction> {
        let mut all = self.0.lock();
        all.remove(&key(names)).unwrap_or_default()
    }

    pub(super) fn store(&self, names: &ObjectNames, rejected: Vec<RejectedAction>) {
        if !rejected.is_empty() {
            self.0.lock().insert(key(names), rejected);
        }
    }
}

fn key(names: &ObjectNames) -> (String, String) {
    (names.namespace.clone(), names.name.clone())
}

impl RejectedAction {
    /// The delay doubles with each rejection.
    pub(super) fn new(action: &PlanAction, notice: Notice, previous: Option<&Self>, now: Instant) -> Self {
        let delay = previous.map_or(DELAY_MIN, |previous| (previous.delay * 2).min(DELAY_MAX));
        Self { action: action.clone(), notice, delay, retry_at: now + delay }
    }

    pub(super) fn is_for(&self, action: &PlanAction) -> bool {
        self.action == *action
    }

    pub(super) fn must_wait(&self, now: Instant) -> bool {
        now < self.retry_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Severity;

    #[test]
    fn delay_grows_to_minutes() {
        let action = PlanAction::MarkBootstrapped;
        let notice = Notice { severity: Severity::Stalled, reason: "Test", message: String::new() };
        let mut now = Instant::now();
        let mut rejected = RejectedAction::new(&action, notice.clone(), None, now);
        let mut delays = Vec::new();
        for _ in 0..7 {
            delays.push(rejected.delay.as_secs());
            assert!(rejected.must_wait(now));
            now += rejected.delay;
            assert!(!rejected.must_wait(now));
            rejected = RejectedAction::new(&action, notice.clone(), Some(&rejected), now);
        }
        assert_eq!(delays, [10, 20, 40, 80, 160, 300, 300]);
    }
}

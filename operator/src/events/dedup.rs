//! Prevents repeated Events: remembers the problems and decisions that were published for each resource.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Minimum time between two Events for a recurring problem.
const QUIET_PERIOD: Duration = Duration::from_secs(60);

/// Both maps have the resource's uid as their key.
#[derive(Debug, Default)]
pub(super) struct EventDedup {
    problems: Mutex<HashMap<String, BTreeMap<String, PublishedProblem>>>,
    decisions: Mutex<HashMap<String, BTreeSet<String>>>,
}

#[derive(Debug)]
struct PublishedProblem {
    at: Instant,
    is_active: bool,
}

impl EventDedup {
    /// Returns the reasons that have to be published. `reasons` holds all current problems of the resource.
    pub(super) fn new_problems(
        &self,
        uid: &str,
        reasons: BTreeSet<String>,
        now: Instant,
    ) -> BTreeSet<String> {
        let mut all = self.problems.lock();
        let mut published = all.remove(uid).unwrap_or_default();
        published.retain(|reason, problem| {
            problem.is_active = reasons.contains(reason);
            problem.is_active || now.duration_since(problem.at) < QUIET_PERIOD
        });
        let new: BTreeSet<String> =
            reasons.into_iter().filter(|reason| !published.contains_key(reason)).collect();
        let problem = || PublishedProblem { at: now, is_active: true };
        published.extend(new.iter().map(|reason| (reason.clone(), problem())));
        if !published.is_empty() {
            all.insert(uid.to_owned(), published);
        }
        new
    }

    /// Removes and returns the decisions of the previous reconcile.
    pub(super) fn take_decisions(&self, uid: &str) -> BTreeSet<String> {
        let mut all = self.decisions.lock();
        all.remove(uid).unwrap_or_default()
    }

    pub(super) fn store_decisions(&self, uid: &str, decisions: BTreeSet<String>) {
        if !decisions.is_empty() {
            let mut all = self.decisions.lock();
            all.insert(uid.to_owned(), decisions);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(words: &[&str]) -> BTreeSet<String> {
        words.iter().map(|&word| word.to_owned()).collect()
    }

    #[test]
    fn problem_is_published_once_per_quiet_period() {
        let (dedup, start) = (EventDedup::default(), Instant::now());
        let after = |seconds: u64, reasons: &[&str]| {
            dedup.new_problems("u", set(reasons), start + Duration::from_secs(seconds))
        };
        assert_eq!(after(0, &["A"]), set(&["A"]));
        assert_eq!(after(2, &["A", "B"]), set(&["B"]));
        assert_eq!(dedup.new_problems("other", set(&["A"]), start), set(&["A"]));
        assert_eq!(after(90, &["A", "B"]), set(&[]), "both are still active");
        assert_eq!(after(92, &["B"]), set(&[]));
        assert_eq!(after(94, &["A", "B"]), set(&["A"]));
        assert_eq!(after(96, &["B"]), set(&[]));
        assert_eq!(after(98, &["A", "B"]), set(&[]), "A returned within the quiet period");
    }

    #[test]
    fn decisions_are_kept_for_one_reconcile() {
        let dedup = EventDedup::default();
        dedup.store_decisions("u", set(&["A"]));
        assert_eq!(dedup.take_decisions("u"), set(&["A"]));
        assert_eq!(dedup.take_decisions("u"), set(&[]));
    }
}

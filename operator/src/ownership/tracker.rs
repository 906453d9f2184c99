//! The ownership state of each Hypercube. Pure: the caller reads the status and writes the claims.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long a claim must stay unchallenged. The other operator may be electing a leader, which takes up to the duration
/// of its Lease.
const CLAIM_DELAY: Duration = Duration::from_secs(30);
/// How long an operator backs off before it tries another claim.
const BACK_OFF: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnershipDecision {
    /// Reconcile the Hypercube.
    Manage,
    /// Write the operator's own name to the status, and nothing else.
    Claim {
        /// Whether another operator claimed a Hypercube that this one managed.
        is_contested: bool,
    },
    /// Wait for the remaining claim delay.
    Wait(Duration),
    /// Leave the Hypercube to the other operator.
    BackOff {
        pause: Duration,
        /// Whether the back-off starts now.
        is_new: bool,
    },
}

#[derive(Debug, Default)]
struct Ownership {
    /// Whether this operator has managed the Hypercube.
    managed: bool,
    /// Start of the claim delay.
    claimed_at: Option<Instant>,
    /// Start of the back-off.
    backed_off_at: Option<Instant>,
}

impl Ownership {
    fn decide(&mut self, own: &str, owner: Option<&str>, now: Instant) -> OwnershipDecision {
        let remaining = |since: Instant, span: Duration| span.checked_sub(now.duration_since(since));
        let Some(owner) = owner else { return OwnershipDecision::Manage };
        if owner == own {
            self.managed = true;
            self.backed_off_at = None;
            if let Some(rest) = self.claimed_at.and_then(|since| remaining(since, CLAIM_DELAY)) {
                return OwnershipDecision::Wait(rest);
            }
            self.claimed_at = None;
            return OwnershipDecision::Manage;
        }
        if let Some(pause) = self.backed_off_at.and_then(|since| remaining(since, BACK_OFF)) {
            return OwnershipDecision::BackOff { pause, is_new: false };
        }
        // The claim counts too: the other operator may have replaced it before this one saw it in the status.
        let is_contested = self.managed || self.claimed_at.is_some();
        if is_contested && own > owner {
            *self = Self { backed_off_at: Some(now), ..Self::default() };
            return OwnershipDecision::BackOff { pause: BACK_OFF, is_new: true };
        }
        OwnershipDecision::Claim { is_contested }
    }
}

/// The ownership state of all Hypercubes, by uid.
#[derive(Debug, Default)]
pub struct OwnershipTracker(Mutex<HashMap<String, Ownership>>);

impl OwnershipTracker {
    /// `own` is this operator's name, `owner` the one in the status.
    pub(super) fn decide(
        &self,
        uid: &str,
        own: &str,
        owner: Option<&str>,
        now: Instant,
    ) -> OwnershipDecision {
        let mut all = self.0.lock();
        all.entry(uid.to_owned()).or_default().decide(own, owner, now)
    }

    /// Resets the state of a Hypercube after its other operator has stopped.
    pub fn forget(&self, uid: &str) {
        self.0.lock().remove(uid);
    }

    /// Records a claim that was written to the status. A contested claim needs no delay, because the other operator is
    /// waiting.
    pub(super) fn claimed(&self, uid: &str, is_contested: bool, now: Instant) {
        let claimed_at = (!is_contested).then_some(now);
        let ownership = Ownership { managed: is_contested, claimed_at, backed_off_at: None };
        self.0.lock().insert(uid.to_owned(), ownership);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two operators that share one status.
    struct TwoOperators {
        start: Instant,
        owner: Option<&'static str>,
        trackers: [OwnershipTracker; 2],
    }

    const NAMES: [&str; 2] = ["a/operator", "b/operator"];

    impl TwoOperators {
        fn new(owner: Option<&'static str>) -> Self {
            Self { start: Instant::now(), owner, trackers: Default::default() }
        }

        fn reconcile(&mut self, operator: usize, second: u64) -> &'static str {
            let now = self.start + Duration::from_secs(second);
            match self.trackers[operator].decide("u", NAMES[operator], self.owner, now) {
                OwnershipDecision::Manage => {
                    self.owner = Some(NAMES[operator]);
                    "manages"
                }
                OwnershipDecision::Claim { is_contested } => {
                    self.owner = Some(NAMES[operator]);
                    self.trackers[operator].claimed("u", is_contested, now);
                    if is_contested { "reclaims" } else { "claims" }
                }
                OwnershipDecision::Wait(_) => "waits",
                OwnershipDecision::BackOff { is_new: true, .. } => "backs off",
                OwnershipDecision::BackOff { .. } => "ignores",
            }
        }
    }

    #[test]
    fn single_operator_never_waits() {
        let mut two = TwoOperators::new(None);
        for second in [0, 1, 500, 501] {
            assert_eq!(two.reconcile(0, second), "manages");
        }
    }

    #[test]
    fn successor_claims_waits_and_manages() {
        for operator in [0, 1] {
            let mut two = TwoOperators::new(Some(NAMES[1 - operator]));
            let decisions = [0, 1, 29, 31, 60].map(|second| two.reconcile(operator, second));
            assert_eq!(decisions, ["claims", "waits", "waits", "manages", "manages"]);
        }
    }

    #[test]
    fn of_two_live_operators_the_first_by_name_manages() {
        let mut two = TwoOperators::new(None);
        assert_eq!(two.reconcile(1, 0), "manages");
        assert_eq!(two.reconcile(1, 1), "manages");
        assert_eq!(two.reconcile(0, 2), "claims");
        assert_eq!(two.reconcile(1, 3), "backs off");
        let decisions = [4, 20, 33, 40].map(|second| (two.reconcile(0, second), two.reconcile(1, second)));
        assert_eq!(
            decisions,
            [("waits", "ignores"), ("waits", "ignores"), ("manages", "ignores"), ("manages", "ignores")]
        );
        // The second operator tries again, and the first one reclaims at once.
        assert_eq!(two.reconcile(1, 130), "claims");
        assert_eq!(two.reconcile(0, 131), "reclaims");
        assert_eq!(two.reconcile(1, 132), "backs off", "although it never saw its own name in the status");
        assert_eq!(two.reconcile(0, 133), "manages");
        // The first operator has stopped and released its Lease.
        two.trackers[1].forget("u");
        assert_eq!(two.reconcile(1, 140), "claims");
        assert_eq!(two.reconcile(1, 172), "manages");
    }
}

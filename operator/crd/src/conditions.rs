//! Conditions of the custom resources. Their types and semantics follow kstatus.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// Clients can publish and subscribe: each slot has a majority, and at least one pod is ready.
pub const READY: &str = "Ready";
/// The last change is not complete, or it has failed.
pub const RECONCILING: &str = "Reconciling";
/// The operator cannot continue until the user fixes a problem.
pub const STALLED: &str = "Stalled";
/// A peer is moving its replicas to other peers before it is removed.
pub const DRAINING: &str = "Draining";
/// Replicas are moving between peers.
pub const REBALANCING: &str = "Rebalancing";
/// Peers or replicas are missing or unusable.
pub const DEGRADED: &str = "Degraded";

/// Clients can connect that only know the certificate authority from before a rotation.
pub const PREVIOUS_CA_ACCEPTED: &str = "PreviousCAAccepted";
/// The archive has a recent restore point. Only a Hypercube with an archive has this condition.
pub const ARCHIVING: &str = "Archiving";

/// All condition types, in the order of the status. Tools that use kstatus stop at the first of `Stalled` and
/// `Reconciling` that is true, so `Stalled` comes first.
pub const ALL: [&str; 8] =
    [READY, STALLED, RECONCILING, DRAINING, REBALANCING, DEGRADED, PREVIOUS_CA_ACCEPTED, ARCHIVING];

/// A condition without its transition time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConditionDraft {
    /// The type: one of the constants of this module.
    pub kind: &'static str,
    /// `None` means `Unknown`.
    pub status: Option<bool>,
    /// A CamelCase reason.
    pub reason: String,
    /// A message for the user.
    pub message: String,
}

impl ConditionDraft {
    /// Creates a condition with the status `True` or `False`.
    pub fn new(kind: &'static str, status: bool, reason: &str, message: impl Into<String>) -> Self {
        Self { kind, status: Some(status), reason: reason.to_owned(), message: message.into() }
    }

    /// Creates a condition with the status `Unknown`.
    pub fn unknown(kind: &'static str, reason: &str, message: impl Into<String>) -> Self {
        Self { kind, status: None, reason: reason.to_owned(), message: message.into() }
    }

    fn status_text(&self) -> &'static str {
        match self.status {
            Some(true) => "True",
            Some(false) => "False",
            None => "Unknown",
        }
    }
}

/// Converts the drafts to conditions. A condition whose status has not changed keeps its transition time.
pub fn merge(
    before: &[Condition],
    drafts: &[ConditionDraft],
    generation: Option<i64>,
    now: &Time,
) -> Vec<Condition> {
    let merge_one = |draft: &ConditionDraft| {
        let old = before.iter().find(|old| old.type_ == draft.kind);
        let unchanged = old.filter(|old| old.status == draft.status_text());
        Condition {
            type_: draft.kind.to_owned(),
            status: draft.status_text().to_owned(),
            reason: draft.reason.clone(),
            message: draft.message.clone(),
            observed_generation: generation,
            last_transition_time: unchanged
                .map_or_else(|| now.clone(), |old| old.last_transition_time.clone()),
        }
    };
    drafts.iter().map(merge_one).collect()
}

/// Returns the status of a condition, or `None` if it is `Unknown` or missing.
pub fn status(conditions: &[Condition], kind: &str) -> Option<bool> {
    let condition = conditions.iter().find(|condition| condition.type_ == kind)?;
    match condition.status.as_str() {
        "True" => Some(true),
        "False" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: &str) -> Time {
        serde_json::from_value(serde_json::json!(format!("2026-01-01T00:00:{second}Z"))).unwrap()
    }

    #[test]
    fn all_conditions_are_documented() {
        let page = std::fs::read_to_string("../../docs/kubernetes.md").unwrap();
        let missing: Vec<_> = ALL.iter().filter(|kind| !page.contains(&format!("`{kind}"))).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }

    #[test]
    fn transition_time_changes_only_with_the_status() {
        let first = merge(&[], &[ConditionDraft::new(READY, false, "Bootstrapping", "")], Some(1), &at("01"));
        let same = merge(&first, &[ConditionDraft::new(READY, false, "Waiting", "x")], Some(2), &at("02"));
        assert_eq!((&same[0].last_transition_time, same[0].reason.as_str()), (&at("01"), "Waiting"));
        let other = merge(&same, &[ConditionDraft::new(READY, true, "Serving", "")], Some(2), &at("03"));
        assert_eq!(other[0].last_transition_time, at("03"));
        assert_eq!(status(&other, READY), Some(true));
        assert_eq!(status(&other, STALLED), None);
    }
}

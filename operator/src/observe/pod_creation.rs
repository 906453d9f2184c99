//! Finds out why the StatefulSet controller cannot create pods.
//!
//! Only its Events say why, and they remain for an hour. So they are read only if a pod has been missing for a while, and
//! older ones are ignored.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use hcube_crd::Hypercube;
use hcube_crd::conditions::STALLED;
use k8s_openapi::api::core::v1::Event;
use kube::api::ListParams;
use kube::{Api, Client};
use parking_lot::Mutex;

use super::state::{ObservedState, ObservedStatefulSet};
use crate::plan::POD_CREATION_FAILED;

/// Failures that solve themselves within this time are not reported as such.
pub(super) const PERSISTENT_SECONDS: i64 = 15;

/// The missing pods by the uid of their StatefulSet.
#[derive(Debug, Default)]
pub struct MissingPods(Mutex<HashMap<String, Missing>>);

#[derive(Debug, Default)]
struct Missing {
    /// The pod template. An error of the previous one says nothing about the next.
    revision: String,
    /// When the absence of each pod was noticed, in seconds since 1970.
    since: BTreeMap<u16, i64>,
}

impl MissingPods {
    /// Updates the missing pods. Returns since when the first one has been missing. `now` applies to new ones.
    fn update(&self, set: &ObservedStatefulSet, missing: BTreeSet<u16>, now: i64) -> Option<i64> {
        let mut all = self.0.lock();
        let revision = set.revision.clone().unwrap_or_default();
        let before = all.remove(&set.uid).filter(|before| before.revision == revision).unwrap_or_default();
        let since = |ordinal| (ordinal, before.since.get(&ordinal).copied().unwrap_or(now));
        let since: BTreeMap<u16, i64> = missing.into_iter().map(since).collect();
        let first = since.values().min().copied()?;
        all.insert(set.uid.clone(), Missing { revision, since });
        Some(first)
    }

    /// Lets time pass in tests.
    #[cfg(test)]
    pub fn age(&self, seconds: i64) {
        let mut all = self.0.lock();
        all.values_mut().flat_map(|missing| missing.since.values_mut()).for_each(|since| *since -= seconds);
    }
}

/// Returns the latest error if pods have been missing for a while.
pub(super) async fn error(
    client: &Client,
    missing_pods: &MissingPods,
    hypercube: &Hypercube,
    observed: &ObservedState,
    now: i64,
) -> Option<String> {
    let set = observed.stateful_set.as_ref()?;
    // A previous operator process may have reported the same error.
    let noticed = reported_at(hypercube).unwrap_or(now);
    let since = missing_pods.update(set, missing(set, observed), noticed)?;
    if now - since < PERSISTENT_SECONDS {
        return None;
    }
    let namespace = hypercube.metadata.namespace.as_deref().unwrap_or_default();
    let events: Api<Event> = Api::namespaced(client.clone(), namespace);
    let fields =
        format!("involvedObject.kind=StatefulSet,involvedObject.uid={},reason=FailedCreate", set.uid);
    let found = events.list(&ListParams::default().fields(&fields)).await.ok()?;
    // The first attempt may have failed shortly before the absence was noticed.
    let recent = found.items.into_iter().filter(|event| last_seen(event) >= since - PERSISTENT_SECONDS);
    recent.max_by_key(last_seen)?.message
}

/// Returns the missing pods that Kubernetes could create now.
fn missing(set: &ObservedStatefulSet, observed: &ObservedState) -> BTreeSet<u16> {
    // The controller has not processed the last change yet.
    if set.revision.is_none() {
        return BTreeSet::new();
    }
    // A pod is created as soon as the previous volume claim is deleted.
    let has_old_claim = |ordinal: &u16| observed.claims.get(ordinal).is_some_and(|claim| claim.terminating);
    let is_missing = |ordinal: &u16| !observed.pods.contains_key(ordinal) && !has_old_claim(ordinal);
    (0..set.replicas).filter(is_missing).collect()
}

/// When the condition Stalled reported that pods cannot be created, in seconds since 1970.
fn reported_at(hypercube: &Hypercube) -> Option<i64> {
    let conditions = hypercube.status.iter().flat_map(|status| &status.conditions);
    let mut reported = conditions.filter(|condition| {
        condition.type_ == STALLED
            && condition.reason == POD_CREATION_FAILED
            && condition.observed_generation == hypercube.metadata.generation
    });
    reported.next().map(|condition| condition.last_transition_time.0.as_second())
}

/// The time of the last occurrence, in seconds since 1970.
fn last_seen(event: &Event) -> i64 {
    let last = event.last_timestamp.as_ref().map(|last| last.0.as_second());
    last.or(event.event_time.as_ref().map(|time| time.0.as_second())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use hcube_crd::Amount;

    use super::*;

    fn set(revision: &str) -> ObservedStatefulSet {
        ObservedStatefulSet {
            uid: "set".into(),
            replicas: 3,
            applied_replicas: None,
            revision: Some(revision.into()),
            storage: Amount::from("1Gi"),
            storage_class: None,
            secrets_version: String::new(),
            feature_level: None,
        }
    }

    #[test]
    fn absence_begins_again_with_each_pod_and_template() {
        let pods = MissingPods::default();
        let update = |revision, missing: &[u16], now| {
            pods.update(&set(revision), missing.iter().copied().collect(), now)
        };
        assert_eq!(update("a", &[2], 10), Some(10));
        assert_eq!(update("a", &[1, 2], 20), Some(10));
        assert_eq!(update("a", &[1], 30), Some(20), "pod 2 exists now");
        assert_eq!(update("b", &[1], 40), Some(40), "the template has changed");
        assert_eq!(update("b", &[], 50), None);
        assert_eq!(update("b", &[1], 60), Some(60));
    }
}

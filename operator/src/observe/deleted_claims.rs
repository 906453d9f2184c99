//! Remembers the deleted claims of removed peers on minikube for a moment.
//!
//! Its provisioner deletes a directory after the claim is gone. A new claim of the same name could get that directory before, and
//! lose it.

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;

use super::state::ObservedClaim;

/// Time for the provisioner to delete a directory.
const DELETION_SECONDS: i64 = 5;

/// Claims with the time at which they were last seen, by the uid of their Hypercube and their ordinal.
#[derive(Debug, Default)]
pub struct DeletedClaims(Mutex<HashMap<(String, u16), (ObservedClaim, i64)>>);

impl DeletedClaims {
    /// Adds the claims that have just disappeared, as terminating ones. `now` is in seconds since 1970.
    pub(super) fn complete(&self, hypercube: &str, claims: &mut BTreeMap<u16, ObservedClaim>, now: i64) {
        let mut known = self.0.lock();
        known.retain(|_, (_, seen)| now - *seen <= DELETION_SECONDS);
        for (&ordinal, claim) in
            claims.iter().filter(|(_, claim)| claim.is_minikube && claim.retired.is_some())
        {
            known.insert((hypercube.to_owned(), ordinal), (claim.clone(), now));
        }
        for ((_, ordinal), (claim, _)) in known.iter().filter(|((owner, _), _)| owner == hypercube) {
            claims.entry(*ordinal).or_insert_with(|| ObservedClaim { terminating: true, ..claim.clone() });
        }
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::NodeId;

    use super::*;

    #[test]
    fn deleted_claim_terminates_for_some_more_seconds() {
        let claim = |is_minikube, retired| ObservedClaim {
            uid: "u".into(),
            requested: "1Gi".into(),
            capacity: None,
            class: None,
            joined: true,
            retired,
            should_be_empty: true,
            is_minikube,
            terminating: false,
        };
        let deleted = DeletedClaims::default();
        let removed = Some(NodeId(4));
        let claims = [(2, claim(true, None)), (3, claim(true, removed)), (4, claim(false, removed))];
        deleted.complete("a", &mut claims.into(), 100);
        for (hypercube, now, expected) in
            [("b", 101, vec![]), ("a", 105, vec![(3, true)]), ("a", 106, vec![])]
        {
            let mut claims = BTreeMap::new();
            deleted.complete(hypercube, &mut claims, now);
            let found: Vec<_> = claims.iter().map(|(ordinal, claim)| (*ordinal, claim.terminating)).collect();
            assert_eq!(found, expected);
        }
    }
}

//! What the other replicas prove about the entries that a damaged one may have forgotten.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::NodeId;
use hcube_log::Certainty;
use hcube_metadata::{Placement, Replica};
use hcube_protocol::damage::LogWitness;

/// The nodes that may have been candidates or leaders.
pub(super) fn possible_voters(placement: &Placement) -> BTreeSet<NodeId> {
    placement
        .all()
        .map(|replica| replica.node)
        .filter(|node| !placement.settled || placement.votes(*node))
        .collect()
}

/// A term and an index at or above all committed entries. `None` if a majority may have forgotten one.
///
/// `witnesses` has all possible voters whose disks are not lost.
pub(super) fn least_log(
    placement: &Placement,
    witnesses: &BTreeMap<NodeId, &LogWitness>,
) -> Option<(u64, u64)> {
    let remembers = |voters: &Vec<Replica>| {
        let unsure = voters.iter().filter(|voter| {
            witnesses.get(&voter.node).is_none_or(|witness| witness.certainty < Certainty::Exact)
        });
        2 * unsure.count() <= voters.len()
    };
    let is_known = leader(witnesses).is_some()
        || [&placement.voters, &placement.previous_voters].into_iter().all(remembers);
    witnesses.values().map(|witness| witness.seen).max().filter(|_| is_known)
}

/// The leader of the greatest term.
pub(super) fn leader(witnesses: &BTreeMap<NodeId, &LogWitness>) -> Option<NodeId> {
    let (node, newest) = witnesses.iter().max_by_key(|(_, witness)| (witness.term, witness.leads))?;
    newest.leads.then_some(*node)
}

#[cfg(test)]
mod tests {
    use hcube_log::Certainty::{Exact, Likely, Unknown};

    use super::*;
    use crate::kernel::fixture::founded;

    #[test]
    fn each_majority_needs_a_replica_that_knows_its_end() {
        let least_log_of = |peers, certainties: &[Certainty]| {
            let witness = |(node, certainty): (u64, &Certainty)| {
                (
                    NodeId(node),
                    LogWitness { certainty: *certainty, seen: (2, 10 - node), ..LogWitness::default() },
                )
            };
            let witnesses: Vec<_> = (1..).zip(certainties).map(witness).collect();
            least_log(
                &founded(peers).metadata,
                &witnesses.iter().map(|(node, witness)| (*node, witness)).collect(),
            )
        };
        assert_eq!(least_log_of(3, &[Unknown, Exact, Exact]), Some((2, 9)));
        assert_eq!(least_log_of(3, &[Likely, Likely, Exact]), None, "a guess proves nothing");
        assert_eq!(least_log_of(3, &[Unknown, Unknown, Exact]), None);
        assert_eq!(least_log_of(3, &[Unknown, Exact]), None, "the third disk is lost");
        assert_eq!(least_log_of(1, &[Likely]), None);
    }
}

//! Which of two replicas that differ has to go.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::NodeId;
use hcube_metadata::history::ShardHistory;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// No voter differs, or a majority is on this side.
    Stays,
    /// A majority is on the side of this node.
    Loses(NodeId),
    /// No side has a majority. The replica with the newer term ranks higher.
    Undecided {
        /// The best of those that rank higher.
        better: Option<NodeId>,
        /// Whether no other voter that differs from that one ranks lower.
        is_last: bool,
    },
}

/// `histories` has the local replica, and all that have responded.
pub(super) fn standing(
    own: NodeId,
    voters: &BTreeSet<NodeId>,
    histories: &BTreeMap<NodeId, &ShardHistory>,
) -> Standing {
    let differ = |one: NodeId, other: NodeId| histories[&one].compare(histories[&other]).differs();
    let known = || voters.iter().copied().filter(|node| histories.contains_key(node));
    // A replica that ends before the difference is on neither side.
    let has_majority = |one, other| {
        2 * known().filter(|voter| differ(*voter, other) && !differ(*voter, one)).count() > voters.len()
    };
    let rank = |node: NodeId| (voters.contains(&node), histories[&node].last().0, Reverse(node));
    let opponents: Vec<_> = known().filter(|node| differ(own, *node) && !has_majority(own, *node)).collect();
    if let Some(winner) = opponents.iter().find(|node| has_majority(**node, own)) {
        return Standing::Loses(*winner);
    }
    let Some(best) = opponents.into_iter().max_by_key(|node| rank(*node)) else { return Standing::Stays };
    Standing::Undecided {
        better: Some(best).filter(|best| rank(*best) > rank(own)),
        is_last: known().all(|node| !differ(node, best) || rank(node) >= rank(own)),
    }
}

#[cfg(test)]
mod tests {
    use hcube_metadata::history::HistoryPoint;

    use super::*;

    /// The standing for each of three voters. Each letter is a check of its own term, and `?` a voter without a response.
    fn standings(logs: [&str; 3]) -> Vec<Standing> {
        let history = |log: &str| {
            let mut history = ShardHistory::default();
            for (index, letter) in (1..).zip(log.bytes()) {
                history.add(letter.into(), HistoryPoint { index, timestamp_ms: 0 }, &[letter], Some(&[]));
            }
            history
        };
        let all: Vec<_> = (1..)
            .map(NodeId)
            .zip(logs)
            .filter(|(_, log)| *log != "?")
            .map(|(node, log)| (node, history(log)))
            .collect();
        let histories = BTreeMap::from_iter(all.iter().map(|(node, history)| (*node, history)));
        all.iter()
            .map(|(node, _)| standing(*node, &BTreeSet::from([1, 2, 3].map(NodeId)), &histories))
            .collect()
    }

    #[test]
    fn the_majority_wins_also_against_a_newer_term() {
        assert_eq!(
            standings(["az", "ab", "abc"]),
            [Standing::Loses(NodeId(2)), Standing::Stays, Standing::Stays]
        );
    }

    #[test]
    fn a_replica_before_the_fork_decides_nothing() {
        let newer = Standing::Undecided { better: None, is_last: true };
        let older = Standing::Undecided { better: Some(NodeId(1)), is_last: true };
        assert_eq!(standings(["az", "ab", "a"]), [newer, older, Standing::Stays]);
        assert_eq!(standings(["az", "ab", "?"]), [newer, older]);
    }

    #[test]
    fn of_three_histories_one_goes_first() {
        let better = Some(NodeId(1));
        assert_eq!(
            standings(["az", "ay", "ax"])[1..],
            [Standing::Undecided { better, is_last: false }, Standing::Undecided { better, is_last: true }]
        );
    }
}

//! A replica votes at most once per term, and votes are durable before they are sent.

use std::collections::BTreeMap;

use hcube_consensus::Envelope;
use hcube_core::ids::ReplicaId;

use super::check;
use crate::machine::Machine;

/// All votes that were sent.
#[derive(Default)]
pub(crate) struct Votes {
    cast: BTreeMap<(ReplicaId, u64), ReplicaId>,
}

impl Votes {
    pub fn on_send(&mut self, machine: &Machine, envelope: &Envelope) {
        let Some((term, candidate)) = envelope.vote() else { return };
        let voter = envelope.from;
        let first = *self.cast.entry((voter, term)).or_insert(candidate);
        check!(
            "one vote per term",
            first == candidate,
            "replica {voter} of shard {} votes for {first} and for {candidate} in term {term}",
            envelope.shard
        );
        let durable = machine.process().and_then(|process| process.durable.get(&envelope.shard));
        let kept = durable.is_some_and(|hard_state| {
            hard_state.term > term
                || (hard_state.term == term
                    && [candidate.0, hcube_log::HardState::UNTRUSTED].contains(&hard_state.vote))
        });
        check!(
            "votes are durable before they are sent",
            kept,
            "replica {voter} of shard {} votes for {candidate} in term {term}; its disk holds {durable:?}",
            envelope.shard
        );
    }
}

//! Restores replicas whose logs were damaged, see [`Trust`].

use std::collections::BTreeMap;

use hcube_core::ids::{NodeId, ReplicaId, ShardId};
use hcube_log::{Base, Entry, EntryLink, HardState, Op};

use super::Shards;
use crate::shard::{Shard, Trust};

impl Shards {
    /// `Full` without a local replica.
    pub fn trust(&self, shard: ShardId) -> Trust {
        self.shards.get(&shard).map_or(Trust::Full, |shard| shard.trust)
    }

    /// Like [`Shards::create`], for a replica that may have existed before. The log may still have an older base of it.
    pub fn create_untrusted(
        &mut self,
        shard: ShardId,
        replica: ReplicaId,
        base: Base,
        nodes: BTreeMap<ReplicaId, NodeId>,
    ) {
        self.create_with_vote(shard, replica, base, nodes, HardState::UNTRUSTED);
    }

    /// Writes the hard state with which the scan has marked a replica as untrusted.
    pub fn write_mark(&mut self, shard: ShardId, hard_state: HardState) {
        self.pending_ops.push(Op::HardState { shard, hard_state });
    }

    /// Ends the silence of a replica, or changes its least log. It has taken part in no term above `known_term`.
    pub fn fence(
        &mut self,
        shard: ShardId,
        known_term: u64,
        least_log: (u64, u64),
        leader: Option<ReplicaId>,
    ) {
        self.with(shard, |shard| shard.fence(known_term, least_log, leader));
    }

    /// Whether an untrusted replica has applied all that it may have forgotten.
    pub fn has_caught_up(&self, shard: ShardId) -> bool {
        self.shards.get(&shard).is_some_and(Shard::has_caught_up)
    }

    /// Trusts a replica again if it has caught up.
    pub fn review_trust(&mut self, shard: ShardId) {
        if self.has_caught_up(shard) {
            self.with(shard, Shard::trust_again);
        }
    }

    /// The term, the kind and the link of an entry above the base.
    pub fn describe_entry(&self, shard: ShardId, index: u64) -> Option<(u64, u8, EntryLink)> {
        self.shards.get(&shard)?.describe_entry(index)
    }

    /// Call it with the term of a sender, before its entries or its base are adopted.
    pub fn adopt_term(&mut self, shard: ShardId, term: u64) {
        self.with(shard, |shard| shard.adopt_term(term));
    }

    /// Adds entries of any replica to an untrusted log, as far as they certainly continue it. With a leader, only committed ones.
    pub fn adopt(&mut self, shard: ShardId, mut entries: impl Iterator<Item = (Entry, EntryLink)>) {
        self.with(shard, |shard| entries.try_for_each(|(entry, link)| shard.adopt(entry, link)));
    }

    /// The base of a replica, for an untrusted one that lacks the entries before it. See [`crate::Envelope::adopted`].
    pub fn base(&self, shard: ShardId) -> Option<Base> {
        self.shards.get(&shard).map(Shard::base)
    }

    /// Makes all replicas silent, because the disk has gone back in time.
    pub fn distrust_all(&mut self) {
        for shard in self.ids().collect::<Vec<_>>() {
            let hard_state = self.with(shard, Shard::distrust).expect("it is listed");
            self.write_mark(shard, hard_state);
        }
    }

    /// Replaces a replica with an untrusted one that has only this base.
    ///
    /// # Panics
    /// If the shard has no replica on this node.
    pub fn reset(
        &mut self,
        shard: ShardId,
        replica: ReplicaId,
        base: Base,
        nodes: BTreeMap<ReplicaId, NodeId>,
    ) {
        let term = self.shards.remove(&shard).expect("only a replica is reset").role().term.max(base.term);
        let hard_state = HardState { term, vote: HardState::UNTRUSTED, commit: base.index };
        self.insert_empty(shard, replica, &base, nodes, hard_state);
        self.pending_ops.push(Op::Reset { shard, replica, base });
        self.write_mark(shard, hard_state);
    }

    /// See [`Op::DropSalvage`].
    pub fn drop_salvage(&mut self, shard: ShardId) {
        self.pending_ops.push(Op::DropSalvage(shard));
    }

    /// Adds the note of the peer to the next write. It follows the operations so far, unless it `may_wait` for a later sync.
    pub fn write_note(&mut self, note: bytes::Bytes, may_wait: bool) {
        self.lazy_note = may_wait.then(|| note.clone());
        self.pending_ops.extend((!may_wait).then_some(Op::Note(note)));
    }
}

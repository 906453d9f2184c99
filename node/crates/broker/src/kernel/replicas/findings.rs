//! The findings of repair that votes and reads must respect, and its changes of untrusted logs. No other component calls these.
//!
//! A response can arrive after its replica was destroyed. The changes of a log then have no effect.

use std::ops::Range;

use hcube_core::ids::{NodeId, ReplicaId, ShardId};
use hcube_log::{Entry, EntryLink};
use hcube_protocol::PartitionId;
use hcube_protocol::damage::DiskPart;

use super::unreadable::UnreadableRun;
use super::{Dispute, ReplicaReset, Replicas};

/// In `voter_logs`, a log whose end is not known yet. It outdoes every candidate.
const AWAITED: (u64, u64) = (u64::MAX, 0);

impl Replicas {
    /// A check could not read these offsets. Only those that are still stored in the damaged part count.
    pub fn add_unreadable(
        &mut self,
        shard: ShardId,
        partition: PartitionId,
        offsets: Range<u64>,
        part: DiskPart,
    ) {
        let replica = self.slot_mut(shard);
        let chunks =
            replica.slot.partition(partition).into_iter().flat_map(|state| state.chunks_from(offsets.start));
        for chunk in
            chunks.take_while(|chunk| chunk.first < offsets.end).filter(|chunk| part == chunk.location.into())
        {
            // A batch in the log is a chunk, which alone knows its end.
            let end = if part == DiskPart::Log { chunk.end } else { chunk.end.min(offsets.end) };
            replica.unreadable.add(partition, chunk.first.max(offsets.start)..end, part);
        }
    }

    /// Stores the result of an attempt to repair a run. It may have become shorter.
    pub fn update_unreadable(&mut self, shard: ShardId, run: UnreadableRun) {
        let runs = &mut self.slot_mut(shard).unreadable;
        let known = runs.at(run.partition, run.first).expect("only a check adds a run");
        assert!(run.first < run.end && run.end <= known.end, "{run:?} is no part of {known:?}");
        runs.replace(run);
    }

    /// Forgets the unreadable records that were deleted or moved.
    pub fn prune_unreadable(&mut self) {
        self.slots.values_mut().for_each(|replica| replica.unreadable.retain_stored(&replica.slot));
    }

    pub fn set_dispute(&mut self, shard: ShardId, dispute: Dispute) {
        self.assert_replica(shard);
        self.disputes.insert(shard, dispute);
    }

    pub fn end_dispute(&mut self, shard: ShardId) {
        self.disputes.remove(&shard);
    }

    /// The kernel replaces the replica before the next write.
    pub fn request_reset(&mut self, reset: ReplicaReset) {
        self.resets.retain(|earlier| earlier.shard != reset.shard);
        self.resets.push(reset);
    }

    /// Until this tick, no other candidate gets a vote before the end of a voter's log is known.
    pub fn await_voter_log(&mut self, shard: ShardId, node: NodeId, until: u64) {
        self.voter_logs.insert((shard, node), (AWAITED, until));
    }

    /// If this end was awaited, candidates with shorter logs get no vote until this tick.
    pub fn set_voter_log(&mut self, shard: ShardId, node: NodeId, last: (u64, u64), until: u64) {
        if let Some(awaited) = self.voter_logs.get_mut(&(shard, node)).filter(|(last, _)| last.0 == AWAITED.0)
        {
            *awaited = (last, until);
        }
    }

    pub fn expire_voter_logs(&mut self, tick: u64) {
        self.voter_logs.retain(|_, (_, until)| tick < *until);
    }

    /// The metadata has recorded this loss.
    pub fn end_loss_report(&mut self, id: u64) {
        self.marks.remove_report(id);
    }

    /// Call it when all replicas are trusted. Returns whether the log had been damaged.
    pub fn end_damage(&mut self) -> bool {
        self.marks.set_rewound(false);
        self.damage.take().is_some()
    }

    /// Trusts the replica of a slot again if it has caught up.
    pub fn review_trust(&mut self, shard: ShardId) {
        assert_ne!(
            shard,
            ShardId::META,
            "the kernel trusts it again, together with the creation of missing replicas"
        );
        self.shards.review_trust(shard);
    }

    /// Call it with the term of a sender, before its entries or its base are adopted.
    pub fn adopt_term(&mut self, shard: ShardId, term: u64) {
        self.shards.adopt_term(shard, term);
    }

    /// Adds entries to an untrusted log, as far as they certainly continue it.
    pub fn adopt_entries(&mut self, shard: ShardId, entries: impl Iterator<Item = (Entry, EntryLink)>) {
        self.shards.adopt(shard, entries);
    }

    /// Lets an untrusted replica vote for candidates whose log reaches `least_log`.
    pub fn fence(
        &mut self,
        shard: ShardId,
        known_term: u64,
        least_log: (u64, u64),
        leader: Option<ReplicaId>,
    ) {
        self.shards.fence(shard, known_term, least_log, leader);
    }

    /// Frees what damage has left of a log.
    pub fn drop_salvage(&mut self, shard: ShardId) {
        self.shards.drop_salvage(shard);
    }
}

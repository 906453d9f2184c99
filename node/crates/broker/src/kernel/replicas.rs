//! The local replicas: their logs, their replicated state, and which of them lead.

mod files;
mod findings;
mod logs;
mod sources;
pub(crate) mod unreadable;

use std::collections::{BTreeMap, BTreeSet};

use hcube_consensus::{Envelope, ShardMap, Shards, Trust};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{NodeId, ReplicaId, ShardId};
use hcube_core::tree::CollectTree as _;
use hcube_log::{Base, Certainty, Damage, SortedFileId, SortedFileMeta};
use hcube_metadata::Meta;
use hcube_metadata::history::ShardHistory;
use hcube_protocol::PartitionId;
use hcube_protocol::command::LostEntries;
use hcube_protocol::merge::FileUsage;
use hcube_protocol::request::{Answer, ReplicaStatus};
use hcube_protocol::slot::{DecisionTime, PartitionState, SlotStateMachine};

use self::unreadable::UnreadableRuns;
use super::calls::call::CallId;
use super::environment::Environment;
use super::freshness::Freshness;
use super::guards::RecordGuards;
use super::marks::LogMarks;
use super::proposals::Proposals;

/// A call that waits for its log entry to be applied.
pub(crate) struct PendingCommit {
    pub term: u64,
    pub call: CallId,
    /// The response, unless it depends on the result of applying the entry.
    pub answer: Option<Answer>,
}

/// Leadership of the local replica in its shard. It is replaced as a whole when it ends.
#[derive(Debug, Default)]
pub(crate) struct Leadership {
    /// The current term, if the local replica is the leader.
    pub term: Option<u64>,
    /// Whether an entry of that term is applied. Only then has the leader applied all entries of earlier terms.
    pub ready: bool,

    /// The monotonic time at which the leader became ready, in milliseconds.
    pub ready_ms: u64,
    /// The monotonic time at which the last successful confirmation of the leadership began, in milliseconds.
    pub confirmed_ms: Option<u64>,
    /// From the last [`PeerNotice::Review`](super::notice::PeerNotice::Review).
    pub retention_time: Option<DecisionTime>,
    /// Those of earlier terms are applied or discarded before the leader is ready.
    pub proposals: Proposals,
    /// Confirmed reads that wait for an index to be applied.
    pub confirmed_reads: Vec<(u64, CallId)>,
    pub guards: RecordGuards,
}

impl Leadership {
    /// Handles an applied entry of a term. Returns whether the leader became ready.
    pub fn applied(&mut self, term: u64) -> bool {
        let becomes_ready = self.term == Some(term) && !self.ready;
        self.ready |= becomes_ready;
        becomes_ready
    }
}

pub(crate) struct SlotReplica {
    pub replica: ReplicaId,
    pub slot: SlotStateMachine,
    /// The sorted files of the durable base and of newer ones.
    pub files: BTreeMap<SortedFileId, SortedFileMeta>,
    pub leadership: Leadership,

    /// Changes when a snapshot, a repair or another replica replaces the state. Results of older flushes are then discarded.
    pub state_id: u64,

    pub freshness: Freshness,
    /// Size of the last encoded state.
    pub state_bytes: usize,
    /// Size of the batches in sorted files that are not deleted.
    pub live_bytes: u64,
    /// Size of the deleted batches in sorted files.
    pub dead_bytes: u64,
    /// Whether a compaction or an erasure has changed chunks since the last flush began.
    pub has_new_chunks: bool,
    /// The tick at which records were last sent to a replica that catches up.
    pub records_sent_tick: Option<u64>,
    pub unreadable: UnreadableRuns,
    /// Whether an entry since the last check did not fit the state.
    pub has_ignored_entry: bool,
    /// Whether the state, its base or a flush in progress may have remote chunks.
    pub may_store_remote: bool,
    /// The log index of the last `Tier` that this process has applied.
    pub tier_index: u64,
}

impl SlotReplica {
    pub(super) fn new(
        replica: ReplicaId,
        slot: SlotStateMachine,
        files: &[SortedFileMeta],
        state_id: u64,
    ) -> Self {
        Self {
            replica,
            may_store_remote: slot.has_remote_chunks(),
            tier_index: 0,
            slot,
            files: files.iter().map(|file| (file.id, *file)).collect_tree(),
            leadership: Leadership::default(),

            state_id,

            freshness: Freshness::default(),
            state_bytes: 0,
            live_bytes: 0,
            dead_bytes: 0,
            has_new_chunks: false,
            records_sent_tick: None,
            unreadable: UnreadableRuns::default(),
            has_ignored_entry: false,
        }
    }
}

impl SlotReplica {
    pub(crate) fn file_usage(&self) -> Vec<FileUsage> {
        let live = self.slot.live_bytes();
        let usage = |file: &SortedFileMeta| FileUsage {
            file: *file,
            live_bytes: live.get(&file.id).copied().unwrap_or_default(),
        };
        self.files.values().map(usage).collect()
    }
}

/// A replica that differs from the others, and must be replaced.
#[derive(Debug)]
pub(crate) struct ReplicaReset {
    pub shard: ShardId,
    pub lost: LostEntries,
    /// A peer cannot run without metadata, so it takes that of another one. A slot begins empty.
    pub metadata: Option<(Base, Meta)>,
}

#[derive(Debug)]
pub(crate) struct Dispute {
    /// The nodes of the replicas that differ.
    pub opponents: BTreeSet<NodeId>,
    /// Whether a majority is known to agree with the local replica.
    pub is_won: bool,
}

/// Only the kernel sees the fields. Components change them through the functions in `logs`, `files` and `findings`.
pub(crate) struct Replicas {
    pub(super) shards: Shards,
    pub(super) slots: ShardMap<SlotReplica>,
    /// Leadership of the metadata shard.
    metadata: Leadership,
    /// The last [`SlotReplica::state_id`] in use.
    pub(super) last_state_id: u64,
    /// Damaged and lost replicas that are not replaced yet.
    pub(super) lost: Vec<(ShardId, ReplicaId)>,
    /// What the log has lost, until all replicas are trusted again.
    pub(super) damage: Option<Damage>,
    pub(super) marks: LogMarks,
    /// Like [`SlotReplica::state_id`]. It changes when the metadata is reset.
    pub(super) metadata_state_id: u64,
    /// The shards in which other replicas differ from the local one.
    pub(super) disputes: BTreeMap<ShardId, Dispute>,
    /// Where the logs of other voters ended when their links opened without a leader, and until which tick that counts.
    pub(super) voter_logs: BTreeMap<(ShardId, NodeId), ((u64, u64), u64)>,
    /// The kernel executes them before the next write.
    pub(super) resets: Vec<ReplicaReset>,
    /// Committed entries that did not fit the state of their replica.
    pub(super) impossible_entries: u64,
    /// Calls that wait for a log entry, by its index. The next leader may still commit it.
    pub(super) pending_commits: BTreeMap<ShardId, BTreeMap<u64, Vec<PendingCommit>>>,
}

impl Replicas {
    pub(super) fn new(
        shards: Shards,
        slots: ShardMap<SlotReplica>,
        lost: Vec<(ShardId, ReplicaId)>,
        marks: LogMarks,
    ) -> Self {
        let last_state_id = slots.keys().len() as u64;
        Self {
            shards,
            slots,
            metadata: Leadership::default(),
            last_state_id,
            lost,
            pending_commits: BTreeMap::new(),
            damage: None,
            marks,
            metadata_state_id: 0,
            disputes: BTreeMap::new(),
            voter_logs: BTreeMap::new(),
            resets: Vec::new(),
            impossible_entries: 0,
        }
    }

    pub fn shards(&self) -> &Shards {
        &self.shards
    }

    pub fn slots(&self) -> &ShardMap<SlotReplica> {
        &self.slots
    }

    pub fn last_state_id(&self) -> u64 {
        self.last_state_id
    }

    pub fn metadata_state_id(&self) -> u64 {
        self.metadata_state_id
    }

    pub fn lost(&self) -> &[(ShardId, ReplicaId)] {
        &self.lost
    }

    pub fn damage(&self) -> Option<&Damage> {
        self.damage.as_ref()
    }

    pub fn marks(&self) -> &LogMarks {
        &self.marks
    }

    pub fn disputes(&self) -> &BTreeMap<ShardId, Dispute> {
        &self.disputes
    }

    pub fn impossible_entries(&self) -> u64 {
        self.impossible_entries
    }

    /// Until a lost replica is retired, the placement may still use it, and it must not be created again.
    pub fn forget_retired(&mut self, meta: &Meta) {
        self.lost.retain(|(shard, replica)| !meta.is_retired(*shard, *replica));
    }

    /// Whether Raft may handle a message. It must not act on a disk that went back, or mix two histories.
    ///
    /// A disk may go back too little to be noticed. So while all voters are starting, only the most complete log gets a vote.
    pub fn admits(&self, env: &Environment, from: NodeId, envelope: &Envelope) -> bool {
        let is_outdone = |last| {
            let mut logs =
                self.voter_logs.range((envelope.shard, NodeId(0))..=(envelope.shard, NodeId(u64::MAX)));
            logs.any(|((_, node), (other, until))| {
                *node != from
                    && *other > last
                    && !self.disputes.contains_key(&envelope.shard)
                    && env.ticks < *until
                    && env.links.contains_key(node)
            })
        };
        !envelope.candidate_log().is_some_and(is_outdone)
            && (self.marks.has_heard(from) || !env.links.contains_key(&from))
            && (self.marks.started_tick.is_some() || !envelope.is_about_votes())
            && self.disputes.get(&envelope.shard).is_none_or(|dispute| !dispute.opponents.contains(&from))
    }

    /// Whether the local replica of a slot must not answer readers, because its state may be wrong or incomplete.
    pub fn is_suspect(&self, shard: ShardId) -> bool {
        let is_untrusted = self.shards.trust(shard) != Trust::Full && !self.is_ready_leader(shard);
        (is_untrusted && !failpoints::is_enabled(Failpoint::UntrustedEndStated))
            || self.disputes.get(&shard).is_some_and(|dispute| !dispute.is_won)
            || self.slots.get(&shard).is_some_and(|replica| {
                replica.slot.has_open_loss() || (replica.has_ignored_entry && !replica.leadership.ready)
            })
    }

    /// Call it when a replica that runs loses its trust.
    pub(super) fn damage_mut(&mut self) -> &mut Damage {
        self.damage.get_or_insert_with(|| Damage {
            positions: Vec::new(),
            shards: BTreeMap::new(),
            unseen: Certainty::Exact,
        })
    }

    /// `None` without a local replica.
    pub fn history<'r>(&'r self, env: &'r Environment, shard: ShardId) -> Option<&'r ShardHistory> {
        if shard == ShardId::META {
            Some(&env.meta.history)
        } else {
            Some(self.slots.get(&shard)?.slot.history())
        }
    }

    /// Whether the local replica is the leader of the shard.
    pub fn leads(&self, shard: ShardId) -> bool {
        self.shards.role(shard).is_some_and(|role| role.leads)
    }

    /// Whether this peer leads the shard and has applied an entry of its own term. Then its state is complete.
    pub fn is_ready_leader(&self, shard: ShardId) -> bool {
        let leads = |leadership: &Leadership| {
            self.shards.role(shard).is_some_and(|role| role.leads && leadership.term == Some(role.term))
        };
        self.leadership(shard).is_some_and(|leadership| leadership.ready && leads(leadership))
    }

    /// The leadership state of a shard; `None` without a local replica.
    pub fn leadership(&self, shard: ShardId) -> Option<&Leadership> {
        if shard == ShardId::META { Some(&self.metadata) } else { Some(&self.slots.get(&shard)?.leadership) }
    }

    pub(super) fn leadership_mut(&mut self, shard: ShardId) -> Option<&mut Leadership> {
        if shard == ShardId::META {
            Some(&mut self.metadata)
        } else {
            Some(&mut self.slots.get_mut(&shard)?.leadership)
        }
    }

    pub fn ready_term(&self, shard: ShardId) -> Option<u64> {
        self.leadership(shard)?.term.filter(|_| self.is_ready_leader(shard))
    }

    pub fn slots_led(&self) -> Vec<ShardId> {
        self.slots.keys().copied().filter(|shard| self.is_ready_leader(*shard)).collect()
    }

    /// Whether there is a local replica with a state. A new replica has none until it receives a snapshot.
    pub fn can_read(&self, shard: ShardId) -> bool {
        self.slots.contains_key(&shard) && self.shards.indexes(shard).is_some_and(|i| i.applied > 0)
    }

    /// A new value for [`SlotReplica::state_id`].
    pub(super) fn next_state_id(&mut self) -> u64 {
        self.last_state_id += 1;
        self.last_state_id
    }

    /// The replicas of a shard that this peer leads.
    pub fn replica_states(&self, env: &Environment, shard: ShardId) -> Vec<ReplicaStatus> {
        let Some(placement) = env.meta.placement_of(shard) else { return Vec::new() };
        let commit = self.shards.indexes(shard).map_or(0, |indexes| indexes.commit);
        let followers = self.shards.followers(shard);
        let conf = self.shards.conf(shard);
        placement
            .replicas()
            .map(|replica| {
                let follower = followers.iter().find(|follower| follower.replica == replica.id);
                let in_sync = follower.is_some_and(|follower| follower.active && follower.matched >= commit);
                let votes = conf.is_some_and(|conf| conf.is_voter(replica.id));
                ReplicaStatus { node: replica.node, in_sync, votes }
            })
            .collect()
    }

    /// Measures the lag of all replicas, once per tick.
    pub(super) fn update_freshness(&mut self, env: &Environment) {
        let tick = env.ticks;
        for (shard, replica) in self.slots.iter_mut() {
            let indexes = self.shards.indexes(*shard).expect("a replica has a log");
            let freshness = &mut replica.freshness;
            freshness.update(indexes, replica.leadership.term.map(|_| self.shards.followers(*shard)), tick);
        }
    }

    /// Whether the local follower will soon have new records: it is not ill, hears from its leader, and is not far behind.
    pub fn is_fresh(&self, env: &Environment, shard: ShardId) -> bool {
        env.vitals.illness().is_none()
            && !self.is_suspect(shard)
            && self.slots.get(&shard).is_some_and(|replica| replica.freshness.is_fresh(env.ticks))
    }

    /// The followers to which this leader may send readers. Empty if this peer is not the leader.
    pub fn fresh_followers(&self, env: &Environment, shard: ShardId) -> Vec<NodeId> {
        let (Some(replica), Some(placement)) = (self.slots.get(&shard), env.meta.placement_of(shard)) else {
            return Vec::new();
        };

        let fresh = placement.replicas().filter(|other| replica.freshness.recommends(other.id, env.ticks));
        fresh
            .map(|other| other.node)
            .filter(|node| env.links.contains_key(node) && !env.vitals.is_ill(*node))
            .collect()
    }

    /// The time for timestamps of a shard, in milliseconds since 1970. `None` while too few clocks are known.
    pub fn time_ms(&self, env: &Environment, shard: ShardId) -> Option<u64> {
        if failpoints::is_enabled(Failpoint::OwnClock) {
            return Some(env.now.wall_ms);
        }
        env.clocks.time_ms(env.now, env.node, self.shards.voter_nodes(shard))
    }

    /// Whether this peer has led the shard for a while without a jump of its time. Until then, what was used a moment ago may have
    /// the time of a clock that was days behind.
    pub fn is_time_settled(&self, env: &Environment, shard: ShardId) -> bool {
        self.leadership(shard)
            .is_some_and(|leadership| env.clocks.is_settled(shard, leadership.ready_ms, env.now))
    }

    /// How far the newest record of a slot that this peer leads is ahead of most clocks, in milliseconds.
    pub fn slots_ahead_ms(&self, env: &Environment) -> u64 {
        let led = self.slots.iter().filter(|(shard, _)| self.is_ready_leader(**shard));
        let ahead = led.filter_map(|(shard, replica)| {
            Some(replica.slot.timestamp_ms().saturating_sub(self.time_ms(env, *shard)?))
        });
        ahead.max().unwrap_or_default()
    }

    /// Whether the base of a slot has older tiered ends than its state.
    pub fn has_unflushed_tier(&self, shard: ShardId) -> bool {
        self.slots
            .get(&shard)
            .zip(self.shards.indexes(shard))
            .is_some_and(|(replica, indexes)| replica.tier_index > indexes.base)
    }

    /// The state of a partition, if it has a local replica and has had a record.
    pub fn partition(&self, shard: ShardId, id: PartitionId) -> Option<&PartitionState> {
        self.slots.get(&shard)?.slot.partition(id)
    }

    /// The time for deletions by age in a slot that this peer leads, in milliseconds since 1970. `None` if it may be wrong.
    pub fn retention_ms(&self, shard: ShardId) -> Option<u64> {
        self.leadership(shard)?.retention_time.filter(|time| time.keep_until_ms == 0).map(|time| time.now_ms)
    }
}

//! One peer of the cluster: its state and the handling of its events.
//!
//! Decisions are functions of `&self`, for example [`Peer::leader_step`]. Other functions execute them.
//!
//! - Requests: `call` and `calls` track them, `forward` routes them, `leader`, `publish`, `read` and `consumer_groups`
//!   serve them, `coalesce` merges identical polls, `pipeline` keeps the order of publishes, `coordinator` passes on those
//!   for Kafka's groups. `zones` keeps reads in their zone, and `freshness` decides which followers may serve them.
//! - Replication: `apply` applies committed entries, `membership` and `conf_step` change configurations, `staging`
//!   installs snapshots, `flush` moves records from the log to sorted files, `retention` deletes them,
//!   `compaction` removes those that a later one with the same key replaces, and `erasure` their last copies.
//! - Transactions: `transactions` coordinates them, `participant` adds batches and markers, `transaction_calls` has the requests between both.
//! - `load` measures publishes, and moves slots away from peers that have too many.
//! - `tick` runs all periodic work.

mod addresses;
mod apply;
mod call;
mod calls;
mod clock;
mod coalesce;
mod commit_pause;
mod compaction;
mod conf_step;
mod consumer_groups;
mod coordinator;
mod erasure;
mod flush;
mod force_recovery;
mod forward;
mod freshness;
mod leader;
mod load;
mod membership;
mod participant;
mod partitions;
mod pipeline;
mod probe;
mod publish;
mod read;
mod replica;
mod restart;
mod retention;
mod slot_time;
mod slow_disk;
mod staging;
mod status;
#[cfg(test)]
mod tests;
mod tick;
mod transaction_calls;
mod transactions;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hcube_consensus::{Outgoing, Ready, Shards};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{NodeId, ShardId, Vertex};
use hcube_core::meta::{Change, MemberAddresses, Meta};
use hcube_core::rng::Rng;

use crate::command::{PartitionId, is_publish};
use crate::request::DiskSpace;
use crate::{Action, Config, Event, Frame, Now};

use calls::{Call, CallId, Calls, Origin};
use clock::Clocks;
use coalesce::Coalescer;
pub use compaction::CompactionCounts;
use compaction::Compactions;
use consumer_groups::{GroupKey, GroupQueue};
use coordinator::CoordinatedPartitions;
use flush::FlushQueue;
pub use force_recovery::recovered_in_epoch;
use membership::MembershipState;
pub use participant::OldestTransaction;
use pipeline::Pipelines;
pub use probe::{LocalRecords, ProbeMode, ReadBounds};
use replica::{Leadership, SlotReplica};
use retention::LogStartSearches;
use staging::Staging;
pub use status::Status;

/// Longest delay in milliseconds before the commit index is sent to followers, if no new entries carry it.
const COMMIT_BROADCAST_MS: u64 = 4;
/// Initial capacity for the messages to one peer.
const MESSAGES_CAPACITY: usize = 16;

/// One peer. A single loop passes it every [`Event`] and executes every [`Action`].
pub struct Peer {
    config: Config,
    node: NodeId,
    vertex: Vertex,
    now: Now,
    ticks: u64,
    meta: Arc<Meta>,
    /// Leadership of the metadata shard.
    metadata: Leadership,
    slots: BTreeMap<ShardId, SlotReplica>,
    shards: Shards,
    calls: Calls,
    pipelines: Pipelines,
    /// Calls that wait for a log entry to be applied, by its index.
    pending_commits: BTreeMap<ShardId, BTreeMap<u64, Vec<PendingCommit>>>,
    /// Confirmed reads that wait for an index to be applied.
    pending_reads: BTreeMap<ShardId, Vec<(u64, CallId)>>,
    /// Long polls, by the partition whose next record they wait for.
    polls: BTreeMap<PartitionId, BTreeSet<CallId>>,
    /// See [`Peer::take_appended`].
    appended: BTreeSet<PartitionId>,
    /// Consumer groups in the slots that this peer leads.
    group_queues: BTreeMap<GroupKey, GroupQueue>,
    coordinated: CoordinatedPartitions,
    /// Long polls that were forwarded.
    coalescer: Coalescer,
    /// `None` with a single zone.
    zones: Option<zones::ZoneRoutes>,
    /// The node that last responded as leader of each shard.
    leader_hints: BTreeMap<ShardId, NodeId>,
    /// Connected nodes, with the newest feature level that each supports.
    links: BTreeMap<NodeId, u32>,
    /// Nodes whose link broke recently, with the tick.
    broken_links: BTreeMap<NodeId, u64>,
    flushes: FlushQueue,
    compactions: Compactions,
    transaction_calls: transaction_calls::TransactionCalls,
    /// The transactions that this peer coordinates.
    transaction_progress: BTreeMap<transactions::TransactionKey, transactions::TransactionProgress>,
    participation: participant::Participation,
    searches: LogStartSearches,
    staging: BTreeMap<ShardId, Staging>,
    /// Bytes of records that catching up may still fetch in this tick.
    staging_budget_bytes: u64,
    membership: MembershipState,
    load: load::LoadMeter,
    /// The addresses that the member list should have for this peer. `None` keeps those that it has.
    own_addresses: Option<MemberAddresses>,
    /// The last change reported to the leader of the metadata shard, by the shard it concerns, with the tick.
    reported: BTreeMap<ShardId, (Change, u64)>,
    /// Shards whose configuration has changed since the last [`Peer::take_actions`].
    conf_changed: BTreeSet<ShardId>,
    /// The last [`SlotReplica::state_id`] in use.
    last_state_id: u64,
    disk_full: bool,
    disk_space: Option<DiskSpace>,
    /// Bytes of publishes that this peer still accepts from leaders while its disk is full.
    full_disk_bytes_left: u64,
    /// When the commit indexes were last sent without entries.
    commit_broadcast_ms: u64,
    clocks: Clocks,
    rng: Rng,
    actions: Vec<Action>,
}

/// A call that waits for its log entry to be applied.
struct PendingCommit {
    term: u64,
    call: CallId,
    /// The response, unless it depends on the result of applying the entry.
    answer: Option<crate::Answer>,
}

impl Peer {
    /// Handles one event. [`Peer::take_actions`] returns the resulting actions. Calling it once after several events
    /// batches their results, for example into one log write and one message per follower.
    pub fn handle_event(&mut self, now: Now, event: Event) {
        self.coordinated.detect_suspension(self.now, now);
        self.now = now;
        match event {
            Event::Tick => self.tick(),
            Event::Deadline => {}
            Event::Frame { from, frame } => self.handle_frame(from, frame),
            Event::LinkUp { node, feature_level } => {
                self.links.insert(node, feature_level);
                self.clocks.link_up(node);
            }
            Event::LinkDown(node) => self.link_down(node),
            Event::Request { id, request, timeout_ms, connection } => {
                let deadline_ms = now.mono_ms + u64::from(timeout_ms);
                let call = Call::new(Origin::Client(id), request, deadline_ms, vec![self.vertex]);
                self.start_call(Call { connection, ..call });
            }
            Event::Cancel(id) => self.cancel(Origin::Client(id)),
            Event::ShuttingDown => self.shut_down(),
            Event::Written { number, positions } => {
                let messages = self.shards.persisted(number, positions);
                self.send_raft(messages);
                self.written(number);
            }
            Event::Disk { pressure, full } => {
                if !full {
                    self.full_disk_bytes_left = self.config.full_disk_publish_bytes;
                }
                self.disk_full = full;
                self.flushes.request(pressure);
                self.start_next_flush();
            }
            Event::DiskSpace(space) => self.disk_space = Some(space),
            Event::Fetched { shard, token, entries } => self.shards.fetched(shard, token, entries),
            Event::ReadDone { token, result } => {
                if let Some(result) = self.search_read(token, result) {
                    self.read_done(token, result);
                }
            }
            Event::Flushed { shard, result } => {
                self.flushed(shard, result);
                self.advance_compaction();
            }
            Event::Compacted(result) => self.compaction_stepped(result),
            Event::UnderusedSegment(file) => self.rewrite_file(file),
            Event::LogRenewed(pinning) => self.compactions.erasure.log_renewed(pinning, &self.slots),
            Event::Received { file, result } => self.received(file, result),
            Event::Coordinator(output) => self.coordinator_output(output),
        }
    }

    /// Returns the actions that result from all events since the last call.
    pub fn take_actions(&mut self) -> Vec<Action> {
        self.process_shards();
        self.reconcile_replicas();
        for shard in std::mem::take(&mut self.conf_changed) {
            self.step_configuration(shard);
        }
        self.process_shards();
        if self.next_deadline_ms().is_some_and(|deadline| self.now.mono_ms >= deadline) {
            self.commit_broadcast_ms = self.now.mono_ms;
            self.shards.send_commits();
            self.process_shards();
        }
        std::mem::take(&mut self.actions)
    }

    /// When the caller must send [`Event::Deadline`], on the clock of [`Now::mono_ms`]. At that time the peer sends the
    /// commit indexes to followers that have not received them with new entries.
    #[must_use]
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.shards.has_unsent_commits().then(|| self.commit_broadcast_ms + COMMIT_BROADCAST_MS)
    }

    fn connected_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.links.keys().copied()
    }

    /// A new value for [`SlotReplica::state_id`].
    fn next_state_id(&mut self) -> u64 {
        self.last_state_id += 1;
        self.last_state_id
    }

    /// Processes the output of the shards until there is none left.
    fn process_shards(&mut self) {
        loop {
            self.advance_pipelines();
            let ready = self.shards.ready();
            if ready.is_empty() {
                break;
            }
            self.process_ready(ready);
        }
    }

    fn process_ready(&mut self, ready: Ready) {
        self.send_raft(ready.messages);
        let write = ready.write.as_ref().map(|write| write.number);
        self.actions.extend(ready.write.map(Action::Write));
        for restored in ready.restored {
            self.restored(restored);
        }
        // This write has the snapshots, so it also frees the files that they replace. An idle peer makes no further one.
        if let Some(number) = write {
            self.flushes.assign_write(number);
        }
        for committed in ready.committed {
            self.apply(committed);
        }
        for role in ready.roles {
            self.role_changed(role);
        }
        for read in ready.reads {
            self.read_confirmed(read);
        }
        self.actions.extend(ready.fetches.into_iter().map(Action::Fetch));
    }

    fn handle_frame(&mut self, from: NodeId, frame: Frame) {
        match frame {
            Frame::Raft(envelopes) => {
                for envelope in envelopes {
                    self.raft_message(from, envelope);
                }
            }
            Frame::Request(request) => self.forwarded_request(from, request),
            Frame::Response(response) => self.forwarded_response(from, response),
            Frame::Cancel(id) => self.cancel(Origin::Peer(from, id)),
            Frame::Clock { wall_ms } => self.clocks.received(self.now, from, wall_ms),
        }
    }

    fn raft_message(&mut self, from: NodeId, envelope: hcube_consensus::Envelope) {
        self.accept_newer_member(from, &envelope);
        let ticks = self.ticks;
        let leader = self.shards.role(envelope.shard).and_then(|role| role.leader);
        if let Some(replica) = self.slots.get_mut(&envelope.shard).filter(|_| leader == Some(from)) {
            replica.leader_contact_tick = ticks;
            if let Some(commit) = envelope.leader_commit() {
                replica.freshness.leader_commit = commit;
            }
        }
        if failpoints::is_enabled(Failpoint::StrayReplica) && self.shards.replica(envelope.shard).is_none() {
            self.create_stray(&envelope);
        }
        if self.disk_full && !self.accepts_publishes(&envelope) {
            // The leader repeats lost messages until there is space again.
            return;
        }
        if envelope.snapshot().is_some() {
            self.snapshot_offered(from, envelope);
        } else {
            self.shards.step(from, envelope);
        }
    }

    /// Whether a full disk still accepts the publishes in a leader's message. It has to accept some: the deletion that frees
    /// space may be behind them in the log of the slot. Unlimited ones would fill the space that deletions need.
    fn accepts_publishes(&mut self, envelope: &hcube_consensus::Envelope) -> bool {
        if envelope.shard == ShardId::META {
            return true;
        }
        let publishes = envelope.proposals().filter(|data| is_publish(data));
        let bytes = publishes.map(|data| data.len() as u64).sum::<u64>();
        let left = self.full_disk_bytes_left.checked_sub(bytes);
        self.full_disk_bytes_left = left.unwrap_or(self.full_disk_bytes_left);
        left.is_some()
    }

    /// Sends one frame per receiver, with the messages of all shards.
    fn send_raft(&mut self, messages: Vec<Outgoing>) {
        let mut by_node: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        let capacity = messages.len().min(MESSAGES_CAPACITY);
        for message in messages {
            let envelopes = by_node.entry(message.to).or_insert_with(|| Vec::with_capacity(capacity));
            envelopes.push(message.envelope);
        }
        for (to, envelopes) in by_node {
            self.send_clock(to);
            self.actions.push(Action::Send { to, frame: Frame::Raft(envelopes) });
        }
    }
}

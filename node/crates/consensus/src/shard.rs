//! The Raft state machine of one replica.

mod anomalies;
mod coalesce;
mod commits;
mod force;
mod membership;
mod overload;
mod snapshots;
mod start;
mod suspect_leader;
mod trust;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use hcube_core::ids::{NodeId, ReplicaId, ShardId};
use hcube_core::rng::Rng;
use hcube_log::{Base, Entry, HardState, LogPosition, Op};
use raft::eraftpb::{self, Message, MessageType};
use raft::{INVALID_ID, RawNode, StateRole};

use crate::conf::{ConfChange, ConfHistory};
use crate::entry::kind_of;
use crate::storage::{Located, LogFetch, Store};
use crate::wire::Envelope;
use crate::{
    Anomaly, Committed, CommittedEntry, ELECTION_TICKS, EntryKind, Follower, HEARTBEAT_TICKS, Outgoing,
    ProposeError, Proposed, ReadIndex, Ready, Role,
};
use coalesce::coalesce;
use commits::Commits;
use start::{MESSAGE_BYTES, raw_node};

pub(crate) use force::Forced;
pub(crate) use start::ReplicaStart;
pub use trust::Trust;

/// A follower is active for this long after a response. One heartbeat may be lost.
const ACTIVE_TICKS: u64 = 2 * HEARTBEAT_TICKS as u64 + 1;

/// A `raft::Ready` whose write is in progress, and the messages that have to wait for it.
struct PendingWrite {
    write: u64,
    ready: u64,
    appended: Vec<(u64, u64)>,
    /// Index of the snapshot in this write.
    snapshot: Option<u64>,
    messages: Vec<Message>,
    /// Whether the write forces this replica to be the sole voter.
    forces: bool,
    /// Whether the write contains a new term or vote.
    votes: bool,
}

/// Collects the output of all shards during one call of [`crate::Shards::ready`].
pub(crate) struct ShardOutput<'a> {
    /// Number of the write that will contain `ops`.
    pub write: u64,
    pub ops: &'a mut Vec<Op>,
    pub ready: &'a mut Ready,
    /// The last token assigned to a fetch.
    pub last_token: &'a mut u64,
}

pub(crate) struct Shard {
    id: ShardId,
    pub replica: ReplicaId,
    pub trust: Trust,
    raw: RawNode<Store>,
    nodes: BTreeMap<ReplicaId, NodeId>,
    applied: u64,
    confs: ConfHistory,
    pending_writes: VecDeque<PendingWrite>,
    /// Base of a flush, to be included in the next write.
    flush: Option<Base>,
    /// Makes this replica the sole voter with the next write.
    forcing: Option<Forced>,
    reported: Option<(Role, StateRole)>,
    /// Term and role for which the election timeout was drawn.
    timeout_drawn_for: Option<(u64, StateRole)>,
    snapshot_since: BTreeMap<u64, u64>,
    /// The active followers, with the tick of their last response. `raft` forgets its own list at each check of the quorum.
    responded_at: BTreeMap<ReplicaId, u64>,
    fetching: BTreeMap<u64, LogFetch>,
    commits: Commits,
    anomaly: Option<Anomaly>,
    ticks: u64,
}

impl Shard {
    pub fn new(id: ShardId, replica: ReplicaId, start: ReplicaStart) -> Self {
        let ReplicaStart { store, applied, conf, changes, nodes } = start;
        let mut shard = Self {
            id,
            replica,
            trust: if store.hard_state().vote == HardState::UNTRUSTED { Trust::Silent } else { Trust::Full },
            raw: raw_node(id, replica, store, applied),
            nodes,
            applied,
            confs: ConfHistory::new(conf),
            pending_writes: VecDeque::new(),
            flush: None,
            forcing: None,
            reported: None,
            timeout_drawn_for: None,
            snapshot_since: BTreeMap::new(),
            responded_at: BTreeMap::new(),
            fetching: BTreeMap::new(),
            commits: Commits::default(),
            anomaly: None,
            ticks: 0,
        };
        for (index, change) in changes {
            shard.apply_conf(index, &change);
        }
        shard
    }

    /// Returns whether there may be output.
    pub fn tick(&mut self, snapshot_ticks: u64, is_overloaded: bool) -> bool {
        let before = self.raw.raft.soft_state();
        self.ticks += 1;
        self.responded_at.retain(|_, tick| self.ticks <= *tick + ACTIVE_TICKS);
        self.commits.write_soon();
        if self.leads() || self.can_campaign() {
            if is_overloaded {
                self.stretch_timeout();
            }
            self.raw.tick();
        } else if self.trust != Trust::Full {
            self.tick_without_campaign();
        }
        self.fail_stuck_snapshots(snapshot_ticks);
        let raft = &self.raw.raft;
        raft.leader_id == INVALID_ID
            || raft.soft_state() != before
            || !raft.msgs.is_empty()
            || self.commits.must_be_written()
    }

    /// Sends the next heartbeat of a leader now, unless this tick has sent one. Returns whether it did.
    pub fn advance_heartbeat(&mut self) -> bool {
        let is_due = self.leads() && self.raw.raft.heartbeat_elapsed() > 0;
        if is_due {
            // Only ticks restart the interval. These must not count towards the check of the quorum.
            let elapsed = std::mem::take(&mut self.raw.raft.election_elapsed);
            while self.raw.raft.heartbeat_elapsed() > 0 {
                self.raw.tick();
            }
            self.raw.raft.election_elapsed = elapsed;
        }
        is_due
    }

    pub fn step(&mut self, from: NodeId, envelope: Envelope) {
        if envelope.is_adopted() {
            return self.adopt_snapshot(envelope.message.get_snapshot().clone());
        }
        let known = self.nodes.get(&envelope.from) == Some(&from);
        if !known || envelope.to != self.replica || !self.trust.admits(&envelope.message) {
            return;
        }
        if envelope.message.msg_type == MessageType::MsgTimeoutNow && !self.can_campaign() {
            return;
        }
        if !self.is_plausible(&envelope.message) {
            return;
        }
        let Message { msg_type, term, .. } = envelope.message;
        let is_response =
            matches!(msg_type, MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse);
        if is_response && term == self.raw.raft.term {
            self.responded_at.insert(envelope.from, self.ticks);
        }
        // `raft` ignores outdated snapshots. Errors are caused by stale messages.
        let _stale = self.raw.step(envelope.message);
    }

    pub fn propose(&mut self, data: Bytes) -> Result<Proposed, ProposeError> {
        if !self.leads() {
            return Err(ProposeError::NotLeader);
        }
        self.raw.propose(Vec::new(), data.into()).map_err(|_| ProposeError::Dropped)?;
        Ok(Proposed { term: self.raw.raft.term, index: self.raw.raft.raft_log.last_index() })
    }

    pub fn read_index(&mut self, token: u64) -> Result<(), ProposeError> {
        // A leader has no reliable commit index before its first commit in its own term.
        if !self.leads() {
            return Err(ProposeError::NotLeader);
        }
        if !self.raw.raft.commit_to_current_term() {
            return Err(ProposeError::Dropped);
        }
        self.raw.read_index(token.to_le_bytes().to_vec());
        Ok(())
    }

    pub fn campaign(&mut self) {
        // Without any known voters, `raft` would elect a replica that has no vote.
        if self.raw.raft.promotable() && self.can_campaign() {
            // `raft` refuses while a committed configuration change is not applied. Nothing changes then.
            let _refused = self.raw.campaign();
        }
    }

    pub fn transfer(&mut self, to: ReplicaId) {
        self.raw.transfer_leader(to.0);
    }

    pub fn is_transferring(&self) -> bool {
        self.raw.raft.lead_transferee.is_some()
    }

    pub fn leads(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    pub fn followers(&self) -> Vec<Follower> {
        let of = |(id, progress): (&u64, &raft::Progress)| Follower {
            replica: ReplicaId(*id),
            voter: self.confs.latest().is_voter(ReplicaId(*id)),
            matched: progress.matched,
            active: *id == self.replica.0 || self.responded_at.contains_key(&ReplicaId(*id)),
        };
        let mut all: Vec<_> = self.raw.raft.prs().iter().map(of).collect();
        all.sort_unstable_by_key(|follower| follower.replica);
        all
    }

    pub fn role(&self) -> Role {
        let leader = ReplicaId(self.raw.raft.leader_id);
        Role {
            shard: self.id,
            term: self.raw.raft.term,
            leader: self.nodes.get(&leader).copied(),
            leads: self.leads(),
        }
    }

    pub fn last(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    pub fn last_term(&self) -> u64 {
        self.raw.raft.raft_log.last_term()
    }

    pub fn commit(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    pub fn committed_term(&self, index: u64) -> Option<u64> {
        self.raw.raft.raft_log.term(index).ok().filter(|term| *term > 0 && index <= self.commit())
    }

    pub fn set_nodes(&mut self, nodes: BTreeMap<ReplicaId, NodeId>) {
        self.nodes = nodes;
    }

    pub fn add_node(&mut self, replica: ReplicaId, node: NodeId) {
        self.nodes.entry(replica).or_insert(node);
    }

    pub fn applied(&self) -> u64 {
        self.applied
    }

    pub fn base_index(&self) -> u64 {
        self.raw.store().base_index()
    }

    pub fn position(&self, index: u64) -> Option<LogPosition> {
        self.raw.store().position(index)
    }

    pub fn locate(&self, index: u64) -> Option<Located> {
        self.raw.store().locate(index)
    }

    pub fn fetched(&mut self, token: u64, entries: Option<Vec<Bytes>>) {
        let Some(wanted) = self.fetching.remove(&token) else { return };
        let Some(entries) = entries else { return };
        self.raw.mut_store().set_fetched(Some((wanted.low, entries)));
        self.raw.on_entries_fetched(wanted.context);
        self.raw.mut_store().set_fetched(None);
    }

    /// Handles the completion of a write. Returns the messages that were waiting for it.
    pub fn persisted(
        &mut self,
        write: u64,
        positions: &mut impl Iterator<Item = LogPosition>,
    ) -> Vec<Outgoing> {
        let mut out = Vec::new();
        while self.pending_writes.front().is_some_and(|pending| pending.write <= write) {
            let Some(pending) = self.pending_writes.pop_front() else { break };
            for (index, term) in pending.appended {
                let position = positions.next().expect("the log gives a position for every entry");
                self.raw.mut_store().written(index, term, position);
            }
            self.raw.on_persist_ready(pending.ready);
            if let Some(index) = pending.snapshot {
                // `raft` considers a snapshot as applied only when it is durable.
                self.raw.advance_apply_to(index);
            }
            out.extend(self.outgoing(pending.messages));
        }
        self.raw.mut_store().trim(self.applied);
        out
    }

    /// Draws the election timeout from the seeded generator. `raft` uses the system's random numbers.
    pub fn draw_election_timeout(&mut self, rng: &mut Rng) {
        // Whenever `raft` draws a timeout, the term or the role has changed.
        let now = (self.raw.raft.term, self.raw.raft.state);
        if self.timeout_drawn_for != Some(now) {
            self.timeout_drawn_for = Some(now);
            let spread = rng.below(ELECTION_TICKS as u64);
            let timeout = ELECTION_TICKS + usize::try_from(spread).expect("below a usize");
            self.raw.raft.set_randomized_election_timeout(timeout);
        }
    }

    /// Collects the output of this shard. Returns whether the write must be synced.
    pub fn ready(&mut self, output: &mut ShardOutput<'_>) -> bool {
        let mut sync = false;
        // Entries committed by a forced write are applied when that write is durable.
        while !self.being_forced() && self.raw.has_ready() {
            sync |= self.handle_ready(output);
        }
        if let Some(forced) = self.forcing.take() {
            self.force(forced, output);
            sync = true;
        }
        // The commit index that permits a flush must be written before its base.
        if self.commits.must_be_written() || self.flush.is_some() {
            self.write_commit(output);
        }
        if let Some(base) = self.flush.take() {
            output.ops.push(Op::Base { shard: self.id, replica: self.replica, base });
            sync = true;
        }
        for wanted in self.raw.store().take_log_fetches() {
            if self.fetching.values().all(|other| other.low != wanted.low) {
                *output.last_token += 1;
                let (token, positions) = (*output.last_token, wanted.positions.clone());
                self.fetching.insert(token, wanted);
                output.ready.fetches.push(crate::Fetch { shard: self.id, token, positions });
            }
        }
        self.report_role(output.ready);
        output.ready.anomalies.extend(self.anomaly.take().map(|anomaly| (self.id, anomaly)));
        sync
    }

    fn handle_ready(&mut self, output: &mut ShardOutput<'_>) -> bool {
        let mut ready = self.raw.ready();
        let sync = ready.must_sync();
        let immediate = ready.take_messages();
        let mut messages = ready.take_persisted_messages();
        let before = output.ops.len();
        let snapshot = (!ready.snapshot().is_empty()).then(|| ready.snapshot().get_metadata().index);
        if snapshot.is_some() {
            self.restore(ready.snapshot(), output);
        }
        let appended = self.append(&ready.take_entries(), output.ops);
        let mut votes = false;
        if let Some(hs) = ready.hs() {
            // Written last: in a torn write, the commit index must not precede its entries.
            let hard_state = HardState { term: hs.term, vote: hs.vote, commit: hs.commit };
            votes = self.raw.mut_store().set_hard_state(hard_state);
            self.commits.changed();
            if self.id == ShardId::META {
                // Metadata changes are rare. Writing them now makes the placement available immediately after a
                // restart.
                self.commits.write_soon();
            }
        }
        if votes || output.ops.len() > before {
            self.write_commit(output);
        }
        self.commits.sent(&immediate, self.raw.raft.term);
        if votes || self.pending_writes.iter().any(|pending| pending.votes) {
            // A sole voter elects itself immediately. If its learners received messages of a term that is then lost
            // in a crash, they could receive different entries of the same term later.
            messages.extend(immediate);
        } else {
            output.ready.messages.extend(self.outgoing(coalesce(immediate, MESSAGE_BYTES)));
        }
        let changes = self.output_committed(ready.take_committed_entries(), output.ready);
        output.ready.reads.extend(ready.take_read_states().into_iter().filter_map(|read| {
            let token = u64::from_le_bytes(read.request_ctx.try_into().ok()?);
            Some(ReadIndex { shard: self.id, token, index: read.index })
        }));
        let number = ready.number();
        self.raw.advance_append_async(ready);
        // Acknowledgements of earlier entries wait for the write of those entries. A Ready without a write therefore
        // waits for the last one in progress.
        let writes = output.ops.len() > before;
        let waits =
            if writes { Some(output.write) } else { self.pending_writes.back().map(|last| last.write) };
        match waits {
            Some(write) => {
                let ready = number;
                let pending =
                    PendingWrite { write, ready, appended, snapshot, messages, votes, forces: false };
                self.pending_writes.push_back(pending);
            }
            None => {
                self.raw.on_persist_ready(number);
                output.ready.messages.extend(self.outgoing(messages));
            }
        }
        if let Some(changes) = changes {
            if !changes.is_empty() {
                // Makes the current voters available immediately after a restart.
                self.commits.write_soon();
            }
            for (index, change) in changes {
                self.apply_conf(index, &change);
            }
            self.raw.advance_apply_to(self.applied);
        }
        sync
    }

    fn append(&mut self, entries: &[eraftpb::Entry], ops: &mut Vec<Op>) -> Vec<(u64, u64)> {
        if entries.is_empty() {
            return Vec::new();
        }
        let log = |entry: &eraftpb::Entry| Entry {
            index: entry.index,
            term: entry.term,
            kind: kind_of(entry.entry_type),
            data: entry.data.clone(),
        };
        let entries: Vec<_> = entries.iter().map(log).collect();
        self.raw.mut_store().append(&entries);
        let appended = entries.iter().map(|entry| (entry.index, entry.term)).collect();
        ops.push(Op::Append { shard: self.id, entries });
        appended
    }

    /// Outputs committed entries. Returns the configuration changes among them, or `None` without any entries.
    fn output_committed(
        &mut self,
        entries: Vec<eraftpb::Entry>,
        out: &mut Ready,
    ) -> Option<Vec<(u64, ConfChange)>> {
        let (first, last) = (entries.first()?.index, entries.last()?.index);
        assert_eq!(first, self.applied + 1, "committed entries are applied in order, each once");
        self.applied = last;
        let mut changes = Vec::new();
        let mut committed = Vec::with_capacity(entries.len());
        for eraftpb::Entry { index, term, data, entry_type, .. } in entries {
            let mut kind = EntryKind::Normal;
            if entry_type == eraftpb::EntryType::EntryConfChangeV2 {
                let change = ConfChange::decode(&data).expect("checked before it entered the log");
                kind = EntryKind::Conf { version: change.version };
                changes.push((index, change));
            }
            committed.push(CommittedEntry { index, term, kind, data });
        }
        out.committed.push(Committed { shard: self.id, entries: committed });
        Some(changes)
    }

    fn report_role(&mut self, out: &mut Ready) {
        let role = self.role();
        let now = (role, self.raw.raft.state);
        if self.reported != Some(now) {
            self.reported = Some(now);
            out.roles.push(role);
        }
    }

    fn outgoing(&self, messages: Vec<Message>) -> Vec<Outgoing> {
        let wrap = |message: Message| {
            debug_assert!(
                message.msg_type != MessageType::MsgPropose,
                "proposals are never forwarded by raft"
            );
            let to = *self.nodes.get(&ReplicaId(message.to))?;
            Some(Outgoing { to, envelope: Envelope::wrap(self.id, message)? })
        };
        messages.into_iter().filter_map(wrap).collect()
    }
}

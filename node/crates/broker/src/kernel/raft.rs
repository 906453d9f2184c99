//! Sends and receives the messages of Raft, and stops that when the disk turns out to be old.

use std::collections::BTreeMap;

use bytes::Bytes;
use hcube_consensus::{Anomaly, Envelope, Outgoing, Ready, Trust, Write};
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::meta::LossCause;
use hcube_log::{Certainty, LogPosition};
use hcube_protocol::command::{LostEntries, is_publish};
use hcube_protocol::{Action, Frame, PulseMarks};

use super::Kernel;
use super::environment::Environment;
use super::notice::PeerNotice;

/// Longest delay in milliseconds before the commit index is sent to followers, if no new entries carry it.
const COMMIT_BROADCAST_MS: u64 = 4;
/// Initial capacity for the messages to one peer.
const MESSAGES_CAPACITY: usize = 16;
/// Ticks that a leader has to send a message after its link broke. Then the followers start an election. Longer than
/// the heartbeat interval.
const SUSPECT_TICKS: usize = 3;

impl Kernel {
    /// The output of all shards since the last call.
    pub fn ready(&mut self) -> Ready {
        self.replicas.shards.ready()
    }

    pub fn write_started(&mut self, write: &Write) {
        self.env.vitals.disk.started(self.env.now.mono_ms, write.number, write.sync);
        self.replicas.marks.write_started(write.number);
    }

    pub fn written(&mut self, number: u64, positions: Vec<LogPosition>) {
        self.env.vitals.disk.finished(self.env.now.mono_ms, number);
        if self.replicas.marks.written(number, &positions) {
            self.send_pulses(None);
        }
        let messages = self.replicas.shards.persisted(number, positions);
        self.send_raft(messages);
    }

    /// `None` if the entries for a follower could not be read.
    pub fn entries_fetched(&mut self, shard: ShardId, token: u64, entries: Option<Vec<Bytes>>) {
        self.replicas.shards.fetched(shard, token, entries);
    }

    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.replicas.shards.has_unsent_commits().then(|| self.commit_broadcast_ms + COMMIT_BROADCAST_MS)
    }

    /// Returns a snapshot, because its records must be fetched first.
    pub fn raft_message(&mut self, from: NodeId, envelope: Envelope) -> Option<Envelope> {
        if !self.replicas.admits(&self.env, from, &envelope) {
            return None;
        }
        self.accept_newer_member(from, &envelope);
        let ticks = self.env.ticks;
        let leader = self.replicas.shards.role(envelope.shard).and_then(|role| role.leader);
        if let Some(replica) = self.replicas.slots.get_mut(&envelope.shard).filter(|_| leader == Some(from)) {
            replica.freshness.leader_contact_tick = ticks;
            if let Some(commit) = envelope.leader_commit() {
                replica.freshness.leader_commit = commit;
            }
        }
        if failpoints::is_enabled(Failpoint::StrayReplica)
            && self.replicas.shards.replica(envelope.shard).is_none()
        {
            self.create_stray(&envelope);
        }
        if self.env.disk_full && !self.accepts_publishes(&envelope) {
            // The leader repeats lost messages until there is space again.
            return None;
        }
        if envelope.snapshot().is_some() {
            return Some(envelope);
        }
        self.replicas.shards.step(from, envelope);
        None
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
    pub fn send_raft(&mut self, messages: Vec<Outgoing>) {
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

    /// Sends this peer's clock to a node if it is due.
    fn send_clock(&mut self, to: NodeId) {
        if self.env.clocks.is_due(self.env.now, to) {
            self.actions.push(Action::Send { to, frame: Frame::Clock { wall_ms: self.env.now.wall_ms } });
        }
    }

    /// Starts elections early if the link to a leader broke. The links of a killed process close at once, so its
    /// followers need not wait for the election timeout. If only the link broke, the leader reconnects and sends
    /// messages before that.
    pub fn suspect_leaders(&mut self) {
        let is_due = |broken_tick: &u64| broken_tick + SUSPECT_TICKS as u64 <= self.env.ticks;
        let nodes: Vec<_> =
            self.broken_links.iter().filter(|(_, tick)| is_due(tick)).map(|(node, _)| *node).collect();
        for node in nodes {
            self.broken_links.remove(&node);
            self.replicas.shards.suspect_leader(node, SUSPECT_TICKS);
        }
    }

    /// Accepts messages of the metadata shard from members that joined while this peer was offline. One of them may be
    /// the leader by now, and its messages are the only way to catch up.
    fn accept_newer_member(&mut self, from: NodeId, envelope: &Envelope) {
        let newer = self.env.meta.predates(from) && envelope.from.0 >= self.env.meta.next_replica;
        if envelope.shard == ShardId::META && newer {
            self.replicas.shards.add_node(ShardId::META, envelope.from, from);
        }
    }

    pub fn marks_received(&mut self, from: NodeId, marks: PulseMarks) {
        let needs_reply = self.replicas.marks.needs_reply(from, marks);
        if self.replicas.marks.received(from, marks) {
            self.went_back();
        }
        if needs_reply {
            self.send_pulses(Some(from));
        }
        self.replicas.marks.review_start(self.env.ticks, || self.env.mates());
    }

    pub fn anomaly(&mut self, shard: ShardId, anomaly: Anomaly) {
        match anomaly {
            Anomaly::Contradicted => self.notices.push_back(PeerNotice::Contradicted(shard)),
            Anomaly::Forgotten if failpoints::is_enabled(Failpoint::OldDiskTrusted) => {}
            Anomaly::Forgotten if self.replicas.shards.trust(shard) == Trust::Full => self.went_back(),
            Anomaly::Forgotten => {}
        }
    }

    /// Adds the note to the next write, if it is due.
    pub fn write_note(&mut self) {
        let Environment { meta, ticks, disk_full, is_shutting_down, .. } = &self.env;
        let is_member = |node| meta.members.contains_key(&node) || meta.predates(node);
        if meta.feature_level >= feature::LOG_MARKS
            && let Some((note, may_wait)) =
                self.replicas.marks.take_note(*ticks, *disk_full, *is_shutting_down, is_member)
        {
            self.replicas.shards.write_note(note, may_wait);
        }
    }

    fn went_back(&mut self) {
        if self.env.meta.feature_level < feature::REPAIR {
            return;
        }
        if self.replicas.marks.went_back() {
            let lost = LostEntries {
                id: self.rng.next_u64(),
                cause: LossCause::OldDisks,
                topics_version: self.env.meta.topics_version(),
                offsets: 0,
                ranges: Vec::new(),
            };
            self.replicas.marks.add_report(ShardId::META, lost);
        }
        // A crash in between then repeats all this.
        self.replicas.shards.distrust_all();
        self.write_note();
        self.replicas.damage_mut().unseen = Certainty::Unknown;
        self.has_placed = false;
        self.notices.push_back(PeerNotice::Distrusted(None));
    }

    /// Returns whether the commit indexes were due.
    pub fn send_commits(&mut self) -> bool {
        let is_due = self.next_deadline_ms().is_some_and(|deadline| self.env.now.mono_ms >= deadline);
        if is_due {
            self.commit_broadcast_ms = self.env.now.mono_ms;
            self.replicas.shards.send_commits();
        }
        is_due
    }
}

//! The part of a peer that all features need: the time, the replicas with their logs, and the calls. It knows no component.

mod apply;
pub(crate) mod calls;
mod checks;
mod clock;
pub(crate) mod context;
pub(crate) mod dropped;
pub(crate) mod environment;
pub(crate) mod fetched;
#[cfg(test)]
pub(crate) mod fixture;
mod freshness;
pub(crate) mod guards;
mod marks;
pub(crate) mod notice;
mod placement;
pub(crate) mod proposals;
mod raft;
pub(crate) mod replicas;
mod restart;
pub(crate) mod tiers;

pub mod start;
pub(crate) mod step;
mod vitals;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::feature;
use hcube_core::ids::{NodeId, ShardId};
use hcube_core::rng::Rng;
use hcube_protocol::slot::DecisionTime;
use hcube_protocol::{Action, Frame, Pulse};

use self::calls::Calls;
use self::clock::{SYNCHRONIZATION_MS, before_pause, wait_start_ms};
use self::context::Context;
use self::environment::Environment;
use self::notice::PeerNotice;
use self::replicas::Replicas;

pub(crate) struct Kernel {
    pub env: Environment,
    pub replicas: Replicas,
    pub calls: Calls,
    rng: Rng,
    pub actions: Vec<Action>,
    pub notices: VecDeque<PeerNotice>,
    /// Nodes whose link broke recently, with the tick.
    broken_links: BTreeMap<NodeId, u64>,
    /// Bytes of publishes that this peer still accepts from leaders while its disk is full.
    full_disk_bytes_left: u64,
    /// When the commit indexes were last sent without entries.
    commit_broadcast_ms: u64,
    /// The epoch of the metadata that the local replicas match.
    placement_epoch: u64,
    /// Whether trusted metadata has placed the replicas since the start.
    has_placed: bool,
    /// Shards whose configuration has changed since the last [`Self::follow_placement`].
    configured: BTreeSet<ShardId>,
}

impl Kernel {
    pub fn context(&mut self) -> Context<'_> {
        let Self { env, replicas, calls, rng, actions, notices, .. } = self;
        Context { env, replicas, calls, rng, actions, notices }
    }

    pub fn tick(&mut self) {
        self.env.ticks += 1;
        let is_beat = self.env.vitals.tick(self.env.now.mono_ms);
        if is_beat {
            self.beat();
        }
        self.replicas.shards.set_overloaded(self.env.vitals.is_overloaded());
        self.replicas.marks.review_start(self.env.ticks, || self.env.mates());
        if self.replicas.marks.started_tick.is_some() {
            self.replicas.shards.tick();
        }
        // Under overload, each tick is a beat.
        if is_beat && !self.env.vitals.is_overloaded() {
            self.replicas.shards.align_heartbeats();
        }
        self.release_stalled_commits();
        self.suspect_leaders();
        self.replicas.update_freshness(&self.env);
        let mut is_review_due = self.env.ticks.is_multiple_of(self.env.config.retention_ticks);
        for replica in self.replicas.slots.values_mut() {
            is_review_due |= replica.leadership.guards.tick(self.env.config.archive_guard_ticks);
        }
        self.context().retry_parked(None);
        self.notices.push_back(PeerNotice::Tick);
        if is_review_due {
            self.env.clocks.retain_members(&self.env.meta);
            self.env.clocks.observe(self.env.now);
            for shard in self.replicas.slots_led() {
                let time = self.retention_time(shard).filter(|_| !self.env.meta.archive.is_retention_paused);
                self.replicas.leadership_mut(shard).expect("a leader has a replica").retention_time = time;
            }
            self.notices.push_back(PeerNotice::Review);
        }
    }

    /// Checks the disk and the links, and informs the other peers.
    fn beat(&mut self) {
        let mates = self.env.mates();
        for node in self.env.vitals.beat(self.env.now.mono_ms, mates, self.env.disk_full) {
            self.env.links.remove(&node);
            self.notices.push_back(PeerNotice::Silent(node));
        }
        self.send_pulses(None);
    }

    fn send_pulses(&mut self, only_to: Option<NodeId>) {
        let pulses =
            self.env.vitals.pulses(self.env.now.mono_ms, self.env.is_shutting_down || self.env.disk_full);
        for (to, pulse) in pulses.filter(|(to, _)| only_to.is_none_or(|only| only == *to)) {
            let pulse = Pulse { marks: self.replicas.marks.for_node(to), ..pulse };
            self.actions.push(Action::Send { to, frame: Frame::Pulse(pulse) });
        }
    }

    /// Observes a frame, or with `None` a part of one.
    pub fn heard(&mut self, from: NodeId, frame: Option<&Frame>) {
        if let Some(level) = self.env.vitals.received(self.env.now.mono_ms, from, frame) {
            self.env.links.insert(from, level);
        }
    }

    pub fn link_up(&mut self, node: NodeId, feature_level: u32) {
        let has_pulses = feature_level.min(self.env.config.feature_level) >= feature::PULSES;
        if self.env.vitals.link_up(node, feature_level, has_pulses) {
            self.env.links.insert(node, feature_level);
        }
        self.send_pulses(Some(node));
        self.env.clocks.link_up(node);
        self.notices.push_back(PeerNotice::Linked(node));
    }

    pub fn link_broke(&mut self, node: NodeId) {
        self.env.links.remove(&node);
        self.env.vitals.link_down(node);
        self.broken_links.insert(node, self.env.ticks);
    }

    pub fn set_disk_full(&mut self, is_full: bool) {
        if !is_full {
            self.full_disk_bytes_left = self.env.config.full_disk_publish_bytes;
        }
        self.env.disk_full = is_full;
    }

    /// The time for retention by age in a shard. `None` if it may be wrong.
    fn retention_time(&mut self, shard: ShardId) -> Option<DecisionTime> {
        let time_ms = self.replicas.time_ms(&self.env, shard)?;
        if failpoints::is_enabled(Failpoint::OwnClock) {
            return Some(DecisionTime { now_ms: time_ms, wait_start_ms: time_ms, keep_until_ms: 0 });
        }
        let now_ms = self.env.clocks.steady_ms(self.env.now, shard, time_ms);
        let replica = self.replicas.slots.get(&shard)?;
        if replica.slot.time_correction().is_some_and(|last| time_ms >= last.from_ms) {
            // The correction is about to be confirmed or undone.
            return None;
        }
        let led_ms = self.env.now.mono_ms - replica.leadership.ready_ms;
        let keep_until_ms =
            if led_ms < SYNCHRONIZATION_MS { before_pause(&replica.slot, time_ms) } else { 0 };
        Some(DecisionTime { now_ms, wait_start_ms: wait_start_ms(self.env.now, time_ms), keep_until_ms })
    }
}

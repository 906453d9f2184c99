//! Observes the processor, the disk and the links of this peer, and decides whether it is ill. See `docs/internals/ill-peers.md`.
//!
//! Time is counted in beats of 200 ms. A process that does not run has no beats, so it blames no other peer for its own pause.

mod disk;
mod link;

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::NodeId;
use hcube_protocol::{Frame, Illness, LinkQuality, Observations, ObservedPeer, Pulse};

use self::disk::DiskMeter;
use self::link::LinkMeter;

/// The first tick after this many milliseconds is a beat.
const BEAT_MS: u64 = 180;
/// The rest of the time between two ticks was spent waiting for the processor.
const TICK_MS: u64 = 100;
/// Repeated waits of this length for the processor mean overload. So do such waits for most disks.
const OVERLOAD_MS: u64 = 400;
const OVERLOAD_BEATS: u64 = 50;
/// A link is silent after this many beats without a frame.
const SILENT_BEATS: u32 = 8;
const OVERLOADED_SILENT_BEATS: u32 = 13;
/// A write has stalled after this many beats.
const STALLED_BEATS: u64 = 8;
/// The same if no other peer has written anything to compare it with.
const STALLED_ALONE_BEATS: u64 = 25;
/// A slow disk takes at least this long, and this many times as long as each other one.
const SLOW_SYNC_MS: u64 = 100;
const SLOW_FACTOR: u64 = 4;
/// An illness ends after this many beats without a symptom. A relapse doubles that.
const RECOVERY_BEATS: u64 = 50;
const RECOVERY_BEATS_MAX: u64 = 200;
const RELAPSE_BEATS: u64 = 1_500;
/// More than a jumbo frame.
const PADDING_BYTES: usize = 9_300;

#[derive(Debug, Default)]
pub(crate) struct Vitals {
    beat: u64,
    beat_ms: u64,
    tick_ms: Option<u64>,
    /// Whether events have been waiting ever since the last tick, and for how long before it.
    is_busy: bool,
    busy_ms: u64,
    /// How long events may have waited in this process, for each of the last beats.
    lags_ms: [u64; 3],
    /// The beat of the last long wait for the processor.
    starved_at: Option<u64>,
    overloaded_until: u64,
    pub disk: DiskMeter,
    /// The peers that send pulses, or did so before their link closed.
    links: BTreeMap<NodeId, LinkMeter>,
    /// The other voters of the shards with a local replica. This peer should have a link to each.
    mates: BTreeSet<NodeId>,
    illness: Option<Illness>,
    ill_until: u64,
    recovery_beats: u64,
    silence_alarms: u64,
}

impl Vitals {
    /// Returns whether [`Self::beat`] is due.
    pub fn tick(&mut self, now_ms: u64) -> bool {
        let gap_ms = self.tick_ms.replace(now_ms).map_or(0, |before| now_ms.saturating_sub(before));
        self.busy_ms = if std::mem::take(&mut self.is_busy) { self.busy_ms + gap_ms } else { 0 };
        self.lags_ms[0] = self.lags_ms[0].max(self.busy_ms).max(gap_ms.saturating_sub(TICK_MS));
        if gap_ms >= OVERLOAD_MS
            && self.starved_at.replace(self.beat).is_some_and(|at| self.beat < at + OVERLOAD_BEATS)
        {
            self.overloaded_until = self.beat + OVERLOAD_BEATS;
        }
        now_ms >= self.beat_ms + BEAT_MS
    }

    /// Returns the connected peers that have just become silent.
    pub fn beat(&mut self, now_ms: u64, mates: BTreeSet<NodeId>, is_disk_full: bool) -> Vec<NodeId> {
        self.beat += 1;
        self.beat_ms = now_ms;
        self.links.retain(|node, link| link.level.is_some() || mates.contains(node));
        self.mates = mates;
        self.disk.beat(now_ms, self.lag_ms(now_ms), is_disk_full);
        self.lags_ms = [0, self.lags_ms[0], self.lags_ms[1]];
        if self.are_most_disks_slow() {
            self.overloaded_until = self.beat + OVERLOAD_BEATS;
        }
        let limit = if self.is_overloaded() { OVERLOADED_SILENT_BEATS } else { SILENT_BEATS };
        let mut silent = Vec::new();
        for (node, link) in &mut self.links {
            silent.extend(link.beat(limit).then_some(*node));
            self.silence_alarms += u64::from(link.raises_alarm());
        }
        self.update_illness(now_ms);
        silent
    }

    pub fn set_busy(&mut self) {
        self.is_busy = true;
    }

    /// Returns whether requests may use the link. After a silence, a frame has to arrive first.
    pub fn link_up(&mut self, node: NodeId, level: u32, has_pulses: bool) -> bool {
        if has_pulses {
            self.links.entry(node).or_default().connect(level);
        } else {
            self.links.remove(&node);
        }
        !self.is_silent(node)
    }

    pub fn link_down(&mut self, node: NodeId) {
        self.links.entry(node).and_modify(LinkMeter::disconnect);
    }

    /// Handles a frame, or with `None` a part of one. Returns the feature level of the peer if this ends the silence of its link.
    pub fn received(&mut self, now_ms: u64, from: NodeId, frame: Option<&Frame>) -> Option<u32> {
        let lag_ms = self.lag_ms(now_ms);
        let link = self.links.get_mut(&from)?;
        if let Some(Frame::Pulse(pulse)) = frame {
            link.pulse_arrived(now_ms, pulse, lag_ms);
        }
        let was_silent = link.heard(frame.map_or(0, Frame::expected_bytes));
        link.level.filter(|_| was_silent)
    }

    /// A pulse for each connected peer.
    pub fn pulses(&self, now_ms: u64, declines_leadership: bool) -> impl Iterator<Item = (NodeId, Pulse)> {
        let connected = self.links.iter().filter(|(_, link)| link.level.is_some());
        let count = connected.clone().count();
        let suspected = connected.clone().filter(|(_, link)| link.is_suspected()).count();
        let (sync_ms, slowest_sync_ms) = (self.disk.typical_ms(), self.disk.slowest_ms());
        // If large packets are the cause, the links without any still work and hide the illness.
        let wants_padding = self.links.values().any(LinkMeter::has_just_vanished);
        connected.map(move |(node, link)| {
            // Otherwise, a peer that loses large packets would recover as soon as it has no work.
            let is_padded = link.pulse.wants_padding
                || [self.illness, link.pulse.illness].contains(&Some(Illness::CutOff));
            let pulse = Pulse {
                sent_ms: now_ms,
                illness: self.illness,
                declines_leadership,
                lag_ms: self.lag_ms(now_ms),
                misses_frames: link.misses_frames(),
                delays: link.delays(),
                has_delays_elsewhere: 2 * (suspected - usize::from(link.is_suspected())) >= count,
                sync_ms,
                slowest_sync_ms,
                wants_padding,
                padding: vec![0; if is_padded { PADDING_BYTES } else { 0 }],
                marks: Default::default(),
            };
            (*node, pulse)
        })
    }

    pub fn illness(&self) -> Option<Illness> {
        self.illness
    }

    /// Whether any peer is ill, or silent.
    pub fn has_symptoms(&self) -> bool {
        self.illness.is_some()
            || self.links.values().any(|link| link.is_silent || link.pulse.illness.is_some())
    }

    /// Whether another peer reports an illness.
    pub fn is_ill(&self, node: NodeId) -> bool {
        self.links.get(&node).is_some_and(|link| link.pulse.illness.is_some())
    }

    /// Whether nothing speaks against another peer as a leader. Nothing is known of those with an older version.
    pub fn may_lead(&self, node: NodeId) -> bool {
        !self.is_ill(node) && !self.links.get(&node).is_some_and(|link| link.pulse.declines_leadership)
            || failpoints::is_enabled(Failpoint::IllPeerElected)
    }

    /// Whether another peer has had no long pause for a while.
    pub fn is_steady(&self, node: NodeId) -> bool {
        self.links.get(&node).is_none_or(LinkMeter::is_steady)
    }

    pub fn is_silent(&self, node: NodeId) -> bool {
        self.links.get(&node).is_some_and(|link| link.is_silent)
    }

    pub fn silent_connections(&self) -> impl Iterator<Item = NodeId> {
        self.links.iter().filter(|(_, link)| link.is_silent && link.level.is_some()).map(|(node, _)| *node)
    }

    /// Whether most other peers are silent at this moment.
    pub fn is_cut_off(&self) -> bool {
        self.holds_for_most(|link| link.is_silent)
    }

    /// Whether delays are to be expected, so that another leader would be no faster.
    pub fn is_overloaded(&self) -> bool {
        self.beat < self.overloaded_until && !failpoints::is_enabled(Failpoint::OverloadIgnored)
    }

    /// `usable` has the links that carry requests.
    pub fn observations(&self, now_ms: u64, usable: &BTreeMap<NodeId, u32>) -> Observations {
        let mut peers = BTreeMap::new();
        for node in self.mates.iter().chain(usable.keys()) {
            let meter = self.links.get(node).filter(|_| usable.contains_key(node));
            let link = match meter {
                Some(meter) if meter.is_lossy() => LinkQuality::Lossy,
                _ if usable.contains_key(node) => LinkQuality::Good,
                _ => LinkQuality::Unreachable,
            };
            peers.insert(*node, ObservedPeer { link, illness: meter.and_then(|meter| meter.pulse.illness) });
        }
        Observations {
            sync_wait_ms: self.disk.wait_ms(now_ms),
            sync_ms: self.disk.typical_ms(),
            illness: self.illness,
            peers,
            silence_alarms: self.silence_alarms,
        }
    }

    fn lag_ms(&self, now_ms: u64) -> u64 {
        let overdue_ms = self.tick_ms.map_or(0, |tick_ms| now_ms.saturating_sub(tick_ms + TICK_MS));
        self.lags_ms.into_iter().fold(overdue_ms, u64::max)
    }

    /// A single link does not show which of its ends is at fault.
    fn holds_for_most(&self, holds: impl Fn(&LinkMeter) -> bool) -> bool {
        let count = self.mates.iter().filter(|node| self.links.get(node).is_some_and(&holds)).count();
        count > 1 && 2 * count > self.mates.len()
    }

    /// The last pulses of the peers that could take over.
    fn healthy_pulses(&self) -> impl Iterator<Item = &Pulse> + Clone {
        let heard = self.links.values().filter(|link| link.level.is_some() && !link.is_silent);
        heard.map(|link| &link.pulse).filter(|pulse| pulse.illness.is_none())
    }

    fn are_most_disks_slow(&self) -> bool {
        let waits =
            self.healthy_pulses().filter_map(|pulse| pulse.slowest_sync_ms).chain(self.disk.slowest_ms());
        let slow = waits.clone().filter(|wait_ms| *wait_ms >= OVERLOAD_MS).count();
        slow > 1 && 2 * slow > waits.count()
    }

    fn disk_symptom(&self, now_ms: u64) -> Option<Illness> {
        let others = self.healthy_pulses();
        others.clone().next()?;
        let is_worse = |own_ms: u64, other_ms: u64| {
            own_ms / SLOW_FACTOR >= other_ms || failpoints::is_enabled(Failpoint::DisksNotCompared)
        };
        let is_stalled = match others.clone().filter_map(|pulse| pulse.slowest_sync_ms).max() {
            Some(other_ms) => {
                self.disk.wait_beats() >= STALLED_BEATS && is_worse(self.disk.wait_ms(now_ms), other_ms)
            }
            None => self.disk.wait_beats() >= STALLED_ALONE_BEATS,
        };
        if is_stalled {
            return Some(Illness::DiskStalled);
        }
        let own_ms = self.disk.typical_ms().filter(|own_ms| *own_ms >= SLOW_SYNC_MS)?;
        // When all disks become slow, one median is the first to show it.
        let slowest_ms = others.clone().filter_map(|pulse| pulse.slowest_sync_ms).max()?;
        let typical_ms = others.filter_map(|pulse| pulse.sync_ms).max().unwrap_or(slowest_ms);
        is_worse(own_ms, typical_ms.max(slowest_ms / 2)).then_some(Illness::DiskSlow)
    }

    fn update_illness(&mut self, now_ms: u64) {
        let symptom = if self.holds_for_most(LinkMeter::has_vanished) {
            Some(Illness::CutOff)
        } else if self.holds_for_most(|link| link.is_lossy() && !link.pulse.has_delays_elsewhere) {
            // Links that break again and again look lossy in between.
            self.illness.filter(|illness| illness.affects_links()).or(Some(Illness::LossyLinks))
        } else {
            // The writes of a stall look slow for some seconds after it.
            let was_stalled = self.illness == Some(Illness::DiskStalled)
                && self.disk.slowest_ms() >= Some(STALLED_BEATS * BEAT_MS);
            self.disk_symptom(now_ms).filter(|symptom| !was_stalled || *symptom != Illness::DiskSlow)
        };
        if symptom.is_some() {
            if self.beat >= self.ill_until {
                let before = if self.beat < self.ill_until + RELAPSE_BEATS { self.recovery_beats } else { 0 };
                self.recovery_beats = (2 * before).clamp(RECOVERY_BEATS, RECOVERY_BEATS_MAX);
            }
            self.illness = symptom;
            self.ill_until = self.beat + self.recovery_beats;
        } else if self.beat >= self.ill_until {
            // Peers that have closed their links were probably stopped. This one then needs no time to recover.
            self.illness = self.is_cut_off().then_some(Illness::CutOff);
        }
    }
}

#[cfg(test)]
mod tests;

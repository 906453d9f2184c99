//! The simulated network, with delays, lost and duplicated frames, and broken connections.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::rng::Rng;

/// A node closes a link after this many microseconds without data.
const LINK_TIMEOUT_US: u64 = 4_000_000;
/// TCP repeats a packet after this time.
const RETRANSMISSION_US: u64 = 200_000;
const PACKET_BYTES: usize = 1_400;

/// State of the network.
pub(crate) struct SimNetwork {
    rng: Rng,
    severed: BTreeSet<(usize, usize)>,
    /// Machines that remain disconnected when the connections are repaired.
    disconnected: BTreeSet<usize>,
    /// Lost frames per thousand.
    pub loss: u64,
    /// Duplicated Raft frames per thousand.
    pub duplication: u64,
    /// Maximum delay in microseconds.
    pub delay_us: u64,
    /// Arrival time of the last request or response on each connection, in microseconds.
    arrived_us: BTreeMap<(usize, usize), u64>,
    /// Whether a broken link is always noticed as late as by a node.
    pub has_real_timeout: bool,
    /// The machine that loses some of the packets that are sent to it.
    pub lossy_machine: Option<usize>,
    /// The machine that loses all large ones.
    small_mtu_machine: Option<usize>,
    /// Until when each connection waits for a lost packet.
    delayed_until_us: BTreeMap<(usize, usize), u64>,
    pub lost: u64,
    pub repeated: u64,
}

impl SimNetwork {
    pub fn new(rng: Rng) -> Self {
        Self {
            rng,
            severed: BTreeSet::new(),
            disconnected: BTreeSet::new(),
            loss: 0,
            duplication: 0,
            delay_us: 1_000,
            arrived_us: BTreeMap::new(),
            has_real_timeout: false,
            lossy_machine: None,
            small_mtu_machine: None,
            delayed_until_us: BTreeMap::new(),
            lost: 0,
            repeated: 0,
        }
    }

    /// Delays in microseconds of all copies of a Raft frame. Empty if the frame is lost.
    pub fn deliveries(&mut self, from: usize, to: usize) -> Vec<u64> {
        if self.loses(from, to) {
            return Vec::new();
        }
        let mut times = vec![self.delay()];
        if self.rng.below(1000) < self.duplication {
            self.repeated += 1;
            times.push(self.delay());
        }
        times
    }

    /// Delay in microseconds of a request or response sent at `now_us`, or `None` if it is lost. They are sent over a
    /// connection, so they are neither duplicated nor reordered.
    pub fn delivery(&mut self, from: usize, to: usize, now_us: u64) -> Option<u64> {
        if self.loses(from, to) {
            return None;
        }
        let before_us = self.arrived_us.get(&(from, to)).copied().unwrap_or_default();
        let arrives_us = before_us.max(now_us + self.delay());
        self.arrived_us.insert((from, to), arrives_us);
        Some(arrives_us - now_us)
    }

    /// How long a frame waits behind lost packets. One that can never arrive breaks its connection.
    pub fn queueing_us(&mut self, from: usize, to: usize, bytes: usize, now_us: u64) -> u64 {
        if self.small_mtu_machine == Some(to) && bytes > PACKET_BYTES && self.severed.insert((from, to)) {
            self.delayed_until_us.insert((from, to), now_us + LINK_TIMEOUT_US + 2 * RETRANSMISSION_US);
        }
        if self.lossy_machine != Some(to) {
            return 0;
        }
        let until_us = self.delayed_until_us.entry((from, to)).or_default();
        if *until_us <= now_us && self.rng.below(4) == 0 {
            *until_us = now_us + RETRANSMISSION_US * if self.rng.below(4) == 0 { 3 } else { 1 };
        }
        until_us.saturating_sub(now_us)
    }

    /// Call it again and again: it also replaces the connections that have timed out.
    pub fn lose_large_packets(&mut self, at: usize, now_us: u64) {
        self.small_mtu_machine = Some(at);
        self.severed.retain(|pair| self.delayed_until_us.get(pair).is_none_or(|until_us| now_us < *until_us));
    }

    fn loses(&mut self, from: usize, to: usize) -> bool {
        let loses = self.is_severed(from, to) || self.rng.below(1000) < self.loss;
        self.lost += u64::from(loses);
        loses
    }

    fn delay(&mut self) -> u64 {
        // Usually short, sometimes up to the maximum.
        let longest = if self.rng.below(10) == 0 { self.delay_us } else { self.delay_us / 10 };
        50 + self.rng.below(longest.max(1))
    }

    /// Time until one end notices that a link is broken.
    pub fn detection_delay_us(&mut self) -> u64 {
        if self.has_real_timeout { LINK_TIMEOUT_US } else { self.rng.below(2_000_000) }
    }

    pub fn is_severed(&self, from: usize, to: usize) -> bool {
        self.severed.contains(&(from, to))
            || self.disconnected.contains(&from)
            || self.disconnected.contains(&to)
    }

    /// Whether two machines can connect, which needs both directions.
    pub fn connects(&self, one: usize, other: usize) -> bool {
        !self.is_severed(one, other) && !self.is_severed(other, one)
    }

    /// Drops all further frames from one machine to another.
    pub fn sever(&mut self, from: usize, to: usize) {
        self.severed.insert((from, to));
    }

    /// Disconnects a machine from all others.
    pub fn isolate(&mut self, at: usize, machines: usize) {
        for other in (0..machines).filter(|other| *other != at) {
            self.severed.extend([(at, other), (other, at)]);
        }
    }

    /// Disconnects a machine until [`Self::reconnect_except`] releases it.
    pub fn disconnect(&mut self, at: usize) {
        self.disconnected.insert(at);
    }

    /// Reconnects the machines disconnected by [`Self::disconnect`], except these.
    pub fn reconnect_except(&mut self, which: impl Fn(usize) -> bool) {
        self.disconnected.retain(|at| which(*at));
    }

    /// Repairs all connections.
    pub fn repair(&mut self) {
        self.severed.clear();
    }

    /// Repairs the connections of one machine.
    pub fn repair_machine(&mut self, at: usize) {
        self.severed.retain(|(from, to)| *from != at && *to != at);
    }

    /// Ends all faults.
    pub fn heal(&mut self) {
        (self.loss, self.duplication, self.delay_us) = (0, 0, 1_000);
        self.lossy_machine = None;
        self.small_mtu_machine = None;
        self.repair();
    }
}

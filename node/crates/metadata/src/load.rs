//! Balancing by load: moves leaders away from a peer with too many publishes, and replicas from one whose disk fills first.
//!
//! The [planner](crate::placement) gives every peer the same number of slots, but slots differ. So a move by load exchanges heavy
//! slots for light ones, and leaves the numbers as they are. It needs:
//!
//! - a **lasting difference**: the peer was overloaded in each of the last [`LASTING`] samples;
//! - a **clear gain** in each of them, for the peer and for all that take something over;
//! - **no harm** in any of the last [`HISTORY`] samples. The reverse of a move would harm those that led to it, so a load that
//!   comes and goes moves nothing back and forth.

mod cycles;
mod levels;
mod report;

use std::collections::{BTreeMap, VecDeque};

use cycles::Edge;
use levels::{Levels, LoadSample, Thresholds};
pub use report::{LoadReport, PartitionLoad, SlotLoad};

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::{NodeId, Slot};

use crate::placement::NodeStatus;
use crate::{LoadKind, LoadMove, LoadStep, Member, Meta, Placement};

/// Samples in a row in which a peer must be overloaded.
pub const LASTING: usize = 3;
/// Samples that a move must not harm.
pub const HISTORY: usize = 30;
/// From this used share on, in thousandths, a disk can be overloaded.
const DISK_MIN: u64 = 500;
/// Limit of the overloaded peers for which a move is searched, and of the peers that may take their replicas.
const PEERS_MAX: usize = 8;

/// Decides moves from samples of the load. It runs on the leader of the metadata shard.
#[derive(Debug, Default)]
pub struct LoadBalancer {
    /// The members to which the samples belong, in the order of their numbers there.
    nodes: Vec<NodeId>,
    /// Oldest first.
    publishes: VecDeque<LoadSample>,
    disks: VecDeque<LoadSample>,
    /// Number of the last samples without a missing one between them.
    in_a_row: usize,
}

impl LoadBalancer {
    /// Adds a sample from the reports of all members. Without one of them, the count of lasting samples begins again.
    pub fn observe(&mut self, meta: &Meta, reports: &BTreeMap<NodeId, LoadReport>) {
        if !self.nodes.iter().eq(meta.members.keys()) {
            *self = Self { nodes: meta.members.keys().copied().collect(), ..Self::default() };
        }
        let Some(reports) = self.nodes.iter().map(|node| reports.get(node)).collect::<Option<Vec<_>>>()
        else {
            self.in_a_row = 0;
            return;
        };
        let slots = usize::from(meta.slots);
        self.publishes.push_back(LoadSample::of_publishes(slots, &reports));
        match LoadSample::of_disks(slots, &reports) {
            Some(sample) => self.disks.push_back(sample),
            None => self.disks.clear(),
        }
        for samples in [&mut self.publishes, &mut self.disks] {
            samples.drain(..samples.len().saturating_sub(HISTORY));
        }
        self.in_a_row += 1;
    }

    /// The best move, if there is one. No peer below `busy_load` is relieved of publishes.
    #[must_use]
    pub fn next(&self, meta: &Meta, busy_load: u64, time_ms: u64) -> Option<LoadMove> {
        let is_steady = self.nodes.iter().eq(meta.members.keys())
            && meta.members.values().all(|member| member.status == NodeStatus::Active)
            && meta.lost.is_empty()
            && meta.placement.iter().all(|placement| placement.settled);
        if meta.balancing.is_off || meta.paused || !is_steady || self.in_a_row < LASTING {
            return None;
        }
        let search = MoveSearch { meta, members: meta.members.values().collect(), time_ms };
        let disks = Thresholds { minimum: DISK_MIN, excess_percent: 10, gain_percent: 2 };
        let publishes = Thresholds { minimum: busy_load, excess_percent: 25, gain_percent: 5 };
        search
            .best(LoadKind::Disk, &self.disks, disks)
            .or_else(|| search.best(LoadKind::Publishes, &self.publishes, publishes))
    }
}

/// A search for a move. A host is a position in `members`.
struct MoveSearch<'m> {
    meta: &'m Meta,
    members: Vec<&'m Member>,
    time_ms: u64,
}

impl MoveSearch<'_> {
    fn best(
        &self,
        kind: LoadKind,
        samples: &VecDeque<LoadSample>,
        thresholds: Thresholds,
    ) -> Option<LoadMove> {
        let hosted: Vec<Vec<usize>> =
            self.meta.placement.iter().map(|placement| self.holders(kind, placement)).collect();
        let all: Vec<Levels<'_>> =
            samples.iter().map(|sample| Levels::new(sample, &hosted, thresholds)).collect();
        let (earlier, lasting) = all.split_at(all.len().checked_sub(LASTING)?);
        let earlier = if failpoints::is_enabled(Failpoint::EarlierLoadIgnored) { &[] } else { earlier };
        let now = lasting.last()?;
        let mut hosts: Vec<usize> = (0..self.members.len()).collect();
        hosts.sort_by_key(|host| now.level(*host));
        let overloaded =
            hosts.iter().rev().filter(|host| lasting.iter().all(|levels| levels.is_overloaded(**host)));
        overloaded.take(PEERS_MAX).find_map(|&host| {
            let takers: Vec<usize> =
                hosts.iter().copied().filter(|other| *other != host).take(PEERS_MAX).chain([host]).collect();
            let graphs = match kind {
                LoadKind::Publishes => vec![self.leader_edges()],
                LoadKind::Disk => [false, true].map(|leads| self.replica_edges(&takers, leads)).into(),
            };
            let cycles = graphs
                .iter()
                .flat_map(|edges| cycles::through(host, self.members.len(), edges, now.weights()));
            let useful = cycles.filter(|cycle| {
                lasting.iter().all(|levels| levels.gains(host, cycle))
                    && !earlier.iter().any(|levels| levels.is_harmed(cycle))
            });
            let cycle = useful.min_by_key(|cycle| now.rank(host, cycle))?;
            Some(LoadMove {
                kind,
                vertex: self.members[host].vertex,
                steps: cycle.iter().map(|edge| self.step(*edge)).collect(),
                before: now.level(host),
                after: now.level_after(host, &cycle),
                mean: now.mean(),
                time_ms: self.time_ms,
            })
        })
    }

    /// The hosts that bear the load of a slot.
    fn holders(&self, kind: LoadKind, placement: &Placement) -> Vec<usize> {
        match kind {
            LoadKind::Publishes => self.host(placement.leader).into_iter().collect(),
            LoadKind::Disk => placement.replicas().filter_map(|replica| self.host(replica.node)).collect(),
        }
    }

    fn leader_edges(&self) -> Vec<Edge> {
        let mut edges = Vec::new();
        for (slot, placement) in self.meta.placement.iter().enumerate() {
            let Some(from) = self.host(placement.leader) else { continue };
            edges.extend(self.voters(placement).filter(|to| *to != from).map(|to| Edge { slot, from, to }));
        }
        edges
    }

    /// The moves of replicas between some hosts that keep the spread over the zones. A leader moves with its replica, so a cycle
    /// has either leaders or followers.
    fn replica_edges(&self, hosts: &[usize], leads: bool) -> Vec<Edge> {
        let mut edges = Vec::new();
        let zone = |host: usize| &self.members[host].zone;
        for (slot, placement) in self.meta.placement.iter().enumerate() {
            let in_zone = |host| self.voters(placement).filter(|voter| zone(*voter) == zone(host)).count();
            let is_source = |host: &usize| {
                hosts.contains(host) && (self.members[*host].node == placement.leader) == leads
            };
            for from in self.voters(placement).filter(is_source) {
                let is_target = |to: &usize| {
                    placement.replica_on(self.members[*to].node).is_none()
                        && (zone(*to) == zone(from) || in_zone(*to) < in_zone(from))
                };
                edges.extend(hosts.iter().copied().filter(is_target).map(|to| Edge { slot, from, to }));
            }
        }
        edges
    }

    fn voters(&self, placement: &Placement) -> impl Iterator<Item = usize> {
        placement.voting_nodes().filter_map(|node| self.host(node))
    }

    fn host(&self, node: NodeId) -> Option<usize> {
        self.members.binary_search_by_key(&node, |member| member.node).ok()
    }

    fn step(&self, Edge { slot, from, to }: Edge) -> LoadStep {
        let slot = Slot(u16::try_from(slot).expect("the number of slots is a u16"));
        LoadStep { slot, from: self.members[from].vertex, to: self.members[to].vertex }
    }
}

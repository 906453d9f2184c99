//! The placement during planning, with an index by host.

use super::problem::PlacementProblem;
use super::spread::quotas;

/// Moves one replica to another host.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReplicaMove {
    pub slot: usize,
    pub from: usize,
    pub to: usize,
}

/// The replicas by slot and by host. Slots may have too few or too many replicas during planning.
#[derive(Debug)]
pub(super) struct Draft<'a> {
    pub problem: &'a PlacementProblem,
    /// Hosts of each slot, in insertion order.
    replicas: Vec<Vec<usize>>,
    /// Slots of each host, in insertion order.
    slots_of: Vec<Vec<usize>>,
}

impl<'a> Draft<'a> {
    /// Starts with the current placement.
    pub fn current(problem: &'a PlacementProblem) -> Self {
        let mut slots_of = vec![Vec::new(); problem.hosts.len()];
        for (slot, hosts) in problem.current.iter().enumerate() {
            hosts.iter().for_each(|host| slots_of[*host].push(slot));
        }
        Self { problem, replicas: problem.current.clone(), slots_of }
    }

    /// The hosts of a slot.
    pub fn replicas(&self, slot: usize) -> &[usize] {
        &self.replicas[slot]
    }

    /// The slots of a host.
    pub fn slots_of(&self, host: usize) -> &[usize] {
        &self.slots_of[host]
    }

    /// Number of slots on a host.
    pub fn load(&self, host: usize) -> usize {
        self.slots_of[host].len()
    }

    /// Whether the host has a replica of the slot.
    pub fn holds(&self, slot: usize, host: usize) -> bool {
        self.replicas[slot].contains(&host)
    }

    /// Number of the slot's replicas in a zone.
    pub fn in_zone(&self, slot: usize, zone: usize) -> usize {
        self.replicas[slot].iter().filter(|host| self.problem.hosts[**host].zone == zone).count()
    }

    /// Adds a replica of the slot to the host.
    pub fn add(&mut self, slot: usize, host: usize) {
        self.replicas[slot].push(host);
        self.slots_of[host].push(slot);
    }

    /// Removes the slot's replica from the host.
    pub fn remove(&mut self, slot: usize, host: usize) {
        self.replicas[slot].retain(|hosted| *hosted != host);
        self.slots_of[host].retain(|hosted| *hosted != slot);
    }

    /// Whether the replica can move without violating the slot's zone bounds.
    pub fn can_move(&self, slot: usize, from: usize, to: usize) -> bool {
        if self.holds(slot, to) {
            return false;
        }
        let (source, target) = (self.problem.hosts[from].zone, self.problem.hosts[to].zone);
        let spread = self.problem.spread(slot);
        source == target
            || (spread.low[source] < spread.high[source]
                && spread.low[target] < spread.high[target]
                && self.in_zone(slot, source) > spread.low[source]
                && self.in_zone(slot, target) < spread.high[target])
    }

    /// Whether the slot's replicas are within the zone bounds.
    pub fn is_spread(&self, slot: usize) -> bool {
        let spread = self.problem.spread(slot);
        (0..self.problem.zones)
            .all(|zone| (spread.low[zone]..=spread.high[zone]).contains(&self.in_zone(slot, zone)))
    }

    /// Applies all moves, or none if the result would violate the zone bounds of a slot. Returns whether they were
    /// applied.
    pub fn apply(&mut self, moves: &[ReplicaMove]) -> bool {
        for step in moves {
            self.remove(step.slot, step.from);
            self.add(step.slot, step.to);
        }
        let valid = moves.iter().all(|step| self.is_spread(step.slot));
        if !valid {
            for step in moves.iter().rev() {
                self.remove(step.slot, step.to);
                self.add(step.slot, step.from);
            }
        }
        valid
    }

    /// The target load of each host. Prefers the current load where possible.
    pub fn quotas(&self) -> Vec<usize> {
        let (mut low, mut high, mut total) = (vec![0; self.problem.zones], vec![0; self.problem.zones], 0);
        for slot in 0..self.problem.slots() {
            let spread = self.problem.spread(slot);
            total += spread.replicas;
            for zone in 0..self.problem.zones {
                low[zone] += spread.low[zone];
                high[zone] += spread.high[zone];
            }
        }
        let zone_of: Vec<usize> = self.problem.hosts.iter().map(|host| host.zone).collect();
        let hosted: Vec<usize> = self.slots_of.iter().map(Vec::len).collect();
        quotas(&zone_of, &hosted, &low, &high, total)
    }
}

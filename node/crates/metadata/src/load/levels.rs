//! Samples of the load, and what each host would have borne in them with a placement.

use std::collections::BTreeSet;

use hcube_core::tree::CollectTree as _;

use super::cycles::Edge;
use super::report::LoadReport;

/// The level of a host that uses all of its capacity.
const FULL: u64 = 1_000;

/// One kind of load at one time. It does not depend on the placement, so it stays true after a move.
#[derive(Debug)]
pub(super) struct LoadSample {
    /// By slot.
    weights: Vec<u64>,
    /// By host: what it bears beside its slots.
    base: Vec<u64>,
    /// By host.
    capacities: Vec<u64>,
}

impl LoadSample {
    /// The level of a host is its load.
    pub fn of_publishes(slots: usize, reports: &[&LoadReport]) -> Self {
        let mut weights = vec![0_u64; slots];
        // If a leader has changed, two peers have a part each.
        for load in reports.iter().flat_map(|report| &report.slots) {
            if let Some(weight) = weights.get_mut(usize::from(load.slot.0)) {
                *weight += load.traffic.load();
            }
        }
        Self { weights, base: vec![0; reports.len()], capacities: vec![FULL; reports.len()] }
    }

    /// The level of a host is the used share of its disk. `None` if that of a host is unknown.
    pub fn of_disks(slots: usize, reports: &[&LoadReport]) -> Option<Self> {
        let mut sample = Self { weights: vec![0; slots], base: Vec::new(), capacities: Vec::new() };
        for report in reports {
            let (used, total) = report.disk.filter(|(_, total)| *total > 0)?;
            sample.base.push(used.saturating_sub(report.slots.iter().map(|load| load.bytes).sum()));
            sample.capacities.push(total);
            for load in &report.slots {
                let weight = sample.weights.get_mut(usize::from(load.slot.0))?;
                *weight = load.bytes.max(*weight);
            }
        }
        Some(sample)
    }
}

/// When a host is overloaded, and when a move is worth its cost.
#[derive(Debug, Clone, Copy)]
pub(super) struct Thresholds {
    /// No lower level is an overload.
    pub minimum: u64,
    /// By how much an overloaded host exceeds the mean.
    pub excess_percent: u64,
    /// By how much a move must lower the level.
    pub gain_percent: u64,
}

/// A sample with a placement.
#[derive(Debug)]
pub(super) struct Levels<'s> {
    sample: &'s LoadSample,
    thresholds: Thresholds,
    /// By host.
    used: Vec<u64>,
    mean: u64,
}

impl<'s> Levels<'s> {
    /// `hosted` has the hosts of each slot.
    pub fn new(sample: &'s LoadSample, hosted: &[Vec<usize>], thresholds: Thresholds) -> Self {
        let mut used = sample.base.clone();
        for (hosts, weight) in hosted.iter().zip(&sample.weights) {
            hosts.iter().for_each(|host| used[*host] += weight);
        }
        let mean =
            share(used.iter().sum(), sample.capacities.iter().fold(0, |sum, one| one.saturating_add(sum)));
        Self { sample, thresholds, used, mean }
    }

    pub fn weights(&self) -> &[u64] {
        &self.sample.weights
    }

    pub fn mean(&self) -> u64 {
        self.mean
    }

    pub fn level(&self, host: usize) -> u64 {
        self.level_after(host, &[])
    }

    pub fn level_after(&self, host: usize, cycle: &[Edge]) -> u64 {
        let weight = |edge: &Edge| self.sample.weights[edge.slot];
        let gets: u64 = cycle.iter().filter(|edge| edge.to == host).map(weight).sum();
        let gives: u64 = cycle.iter().filter(|edge| edge.from == host).map(weight).sum();
        share(self.used[host] + gets - gives, self.sample.capacities[host])
    }

    pub fn is_overloaded(&self, host: usize) -> bool {
        self.is_too_high(self.level(host))
    }

    /// Whether the host, and all whose level rises, end clearly below the level that the host has now.
    pub fn gains(&self, host: usize, cycle: &[Edge]) -> bool {
        self.peak_after(host, cycle) * 100 <= self.level(host) * (100 - self.thresholds.gain_percent)
    }

    /// Whether the cycle overloads a host more than any of those that it relieves.
    pub fn is_harmed(&self, cycle: &[Edge]) -> bool {
        let relieved =
            self.changes(cycle).filter(|(before, after)| after < before).map(|(before, _)| before).max();
        self.changes(cycle)
            .any(|(before, after)| after > before && self.is_too_high(after) && Some(after) > relieved)
    }

    /// Lower is better: a low peak in coarse steps, then few moves, then a low sum of the squared levels.
    pub fn rank(&self, host: usize, cycle: &[Edge]) -> (u64, usize, i128) {
        let step = (self.level(host) * self.thresholds.gain_percent / 100).max(1);
        let squares =
            self.changes(cycle).map(|(before, after)| i128::from(after).pow(2) - i128::from(before).pow(2));
        (self.peak_after(host, cycle) / step, cycle.len(), squares.sum())
    }

    fn peak_after(&self, host: usize, cycle: &[Edge]) -> u64 {
        let risen = self.changes(cycle).filter(|(before, after)| after > before).map(|(_, after)| after);
        risen.fold(self.level_after(host, cycle), u64::max)
    }

    /// The levels of the hosts in a cycle, before and after it.
    fn changes(&self, cycle: &[Edge]) -> impl Iterator<Item = (u64, u64)> {
        let hosts: BTreeSet<usize> = cycle.iter().map(|edge| edge.from).collect_tree();
        hosts.into_iter().map(move |host| (self.level(host), self.level_after(host, cycle)))
    }

    fn is_too_high(&self, level: u64) -> bool {
        level >= self.thresholds.minimum && level * 100 > self.mean * (100 + self.thresholds.excess_percent)
    }
}

fn share(used: u64, capacity: u64) -> u64 {
    u64::try_from(u128::from(used) * u128::from(FULL) / u128::from(capacity)).unwrap_or(u64::MAX)
}

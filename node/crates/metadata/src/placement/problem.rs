//! The planner's validated input. Hosts, zones and slots are numbered from 0.

use std::collections::BTreeMap;

use hcube_core::ids::{NodeId, Slot, Vertex};
use hcube_core::limits;
use hcube_core::tree::CollectTree as _;

use super::spread::ZoneSpread;
use super::{Assignment, Candidate, NodeStatus, PlanError, effective_replication};
use crate::cube::Cube;

/// An active node, which can receive replicas.
#[derive(Debug)]
pub(super) struct Host {
    pub node: NodeId,
    pub vertex: Vertex,
    /// Zone number, less than [`PlacementProblem::zones`].
    pub zone: usize,
}

/// The validated input.
#[derive(Debug)]
pub(super) struct PlacementProblem {
    /// The active nodes, by vertex.
    pub hosts: Vec<Host>,
    /// Number of zones with an active node.
    pub zones: usize,
    /// Current hosts of each slot, in ascending order.
    pub current: Vec<Vec<usize>>,
    /// Draining or dead nodes on which each slot keeps a replica, because there are too few active nodes.
    pub retained: Vec<Vec<NodeId>>,
    /// Zone bounds of each slot, as an index into `spreads`.
    spread_of: Vec<usize>,
    spreads: Vec<ZoneSpread>,
    homes: Vec<Vertex>,
    /// Vertex of each host. A separate array, because the planner scans it for every slot.
    vertices: Vec<u16>,
}

impl PlacementProblem {
    /// Validates and numbers the input. `current` has one assignment per slot, or is empty.
    pub fn new(
        candidates: &[Candidate],
        slots: u16,
        want: u8,
        current: &[Assignment],
    ) -> Result<Self, PlanError> {
        check(candidates)?;
        let (hosts, zones) = hosts(candidates);
        let mut zone_sizes = vec![0; zones];
        hosts.iter().for_each(|host| zone_sizes[host.zone] += 1);

        let number: BTreeMap<NodeId, usize> =
            hosts.iter().enumerate().map(|(number, host)| (host.node, number)).collect_tree();
        let inactive = inactive(candidates, &hosts);
        let cube = cube(candidates)?;
        let vertices = hosts.iter().map(|host| host.vertex.0).collect();
        let mut problem = Self {
            hosts,
            zones,
            current: Vec::new(),
            retained: Vec::new(),
            spread_of: Vec::new(),
            spreads: Vec::new(),
            homes: (0..slots).map(|slot| cube.home(slot.into())).collect(),
            vertices,
        };
        for slot in 0..slots {
            let hosted = current.get(usize::from(slot)).map_or(&[][..], |assignment| &assignment.replicas);
            let mut now: Vec<usize> = hosted.iter().filter_map(|node| number.get(node).copied()).collect();
            now.sort_unstable();
            now.dedup();
            problem.current.push(now);

            let active = problem.hosts.len();
            let mut retained =
                if usize::from(want) > active { retained(&inactive, hosted) } else { Vec::new() };
            let replicas = usize::from(effective_replication(want, active + retained.len()));
            if replicas == 0 {
                return Err(PlanError::NoActiveNode(Slot(slot)));
            }
            retained.truncate(replicas.saturating_sub(active));
            problem.retained.push(retained);
            let on_active = replicas.min(active);
            let known = problem.spreads.iter().position(|spread| spread.replicas == on_active);
            problem.spread_of.push(known.unwrap_or(problem.spreads.len()));
            if known.is_none() {
                problem.spreads.push(ZoneSpread::even(&zone_sizes, on_active));
            }
        }
        Ok(problem)
    }

    /// Number of slots.
    pub fn slots(&self) -> usize {
        self.spread_of.len()
    }

    /// Zone bounds of a slot.
    pub fn spread(&self, slot: usize) -> &ZoneSpread {
        &self.spreads[self.spread_of[slot]]
    }

    /// Whether the host currently has a replica of the slot.
    pub fn holds_now(&self, slot: usize, host: usize) -> bool {
        self.current[slot].contains(&host)
    }

    /// Distance from the slot's home to each host.
    pub fn home_distances(&self, slot: usize) -> impl Iterator<Item = u32> {
        let home = self.homes[slot].0;
        self.vertices.iter().map(move |vertex| (home ^ vertex).count_ones())
    }

    /// Distance from the slot's home to the host.
    pub fn home_distance(&self, slot: usize, host: usize) -> u32 {
        (self.homes[slot].0 ^ self.hosts[host].vertex.0).count_ones()
    }
}

fn check(candidates: &[Candidate]) -> Result<(), PlanError> {
    let mut nodes = BTreeMap::new();
    let mut active = BTreeMap::new();
    for candidate in candidates {
        if candidate.vertex.0 >= limits::PEERS_MAX {
            return Err(PlanError::Vertex(candidate.vertex));
        }
        if nodes.insert(candidate.node, ()).is_some() {
            return Err(PlanError::DuplicateNode(candidate.node));
        }
        if candidate.status == NodeStatus::Active && active.insert(candidate.vertex, ()).is_some() {
            return Err(PlanError::DuplicateVertex(candidate.vertex));
        }
    }
    Ok(())
}

/// The active nodes by vertex, and the number of their zones. Zones are numbered in the order of their names.
fn hosts(candidates: &[Candidate]) -> (Vec<Host>, usize) {
    let mut active: Vec<&Candidate> =
        candidates.iter().filter(|candidate| candidate.status == NodeStatus::Active).collect();
    active.sort_by_key(|candidate| candidate.vertex);
    let mut zones: BTreeMap<&str, usize> = active.iter().map(|c| (c.zone.as_str(), 0)).collect_tree();
    zones.values_mut().enumerate().for_each(|(number, zone)| *zone = number);
    let host = |c: &&Candidate| Host { node: c.node, vertex: c.vertex, zone: zones[c.zone.as_str()] };
    (active.iter().map(host).collect(), zones.len())
}

/// Nodes on which slots may keep replicas, draining before dead ones. Excludes nodes whose vertex has an active node,
/// because replicas must be on distinct vertices.
fn inactive<'a>(candidates: &'a [Candidate], hosts: &[Host]) -> Vec<&'a Candidate> {
    let mut inactive: Vec<&Candidate> = candidates
        .iter()
        .filter(|c| c.status != NodeStatus::Active && hosts.iter().all(|host| host.vertex != c.vertex))
        .collect();
    inactive.sort_by_key(|candidate| (candidate.status, candidate.node));
    inactive
}

/// The inactive nodes that have a replica of the slot, one per vertex.
fn retained(inactive: &[&Candidate], hosted: &[NodeId]) -> Vec<NodeId> {
    let mut retained: Vec<&Candidate> = Vec::new();
    for candidate in inactive {
        if hosted.contains(&candidate.node) && retained.iter().all(|other| other.vertex != candidate.vertex) {
            retained.push(candidate);
        }
    }
    retained.into_iter().map(|other| other.node).collect()
}

/// The hypercube that determines the home vertices: the one without the draining nodes.
fn cube(candidates: &[Candidate]) -> Result<Cube, PlanError> {
    let highest =
        |of: &dyn Fn(&Candidate) -> bool| candidates.iter().filter(|c| of(c)).map(|c| c.vertex).max();
    let last = highest(&|c| c.status != NodeStatus::Draining).or_else(|| highest(&|_| true));
    let last = last.ok_or(PlanError::NoActiveNode(Slot(0)))?;
    Cube::new(last.0 + 1).map_err(|_| PlanError::Vertex(last))
}

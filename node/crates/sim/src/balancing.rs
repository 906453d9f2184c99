//! A run with busy partitions, in which leaders move by load.
//!
//! With even seeds the load is steady, and a peer crashes: the moves must lower the peak, and end. With odd seeds two loads take
//! turns: no move for one of them may make the other one worse.

use std::collections::{BTreeMap, BTreeSet};

use hcube_broker::Config;
use hcube_core::ids::{NodeId, Slot, TopicId};
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::topic::{Name, Retention, slot_of};
use hcube_metadata::Meta;
use hcube_metadata::rebalancer::{MoveLimits, Rebalancer};
use hcube_protocol::Request;
use hcube_protocol::request::TopicRef;

use crate::scenario::{Scenario, initial_meta};
use crate::simulation::{Simulation, SimulationConfig};
use crate::streams::RngStreams;

const SLOTS: u16 = 16;
/// Each busy partition gets a batch after this time.
const PAUSE_US: u64 = 200_000;
/// Batches to each busy partition in a phase, which lasts for five samples.
const BATCHES: u64 = 60;
const PHASES: usize = 6;

/// The busy slots.
type BusySlots = BTreeSet<Slot>;

/// Runs the seed of a scenario, and returns the number of moves.
///
/// # Panics
/// If an invariant is violated. The message contains its name.
pub fn run_balanced(scenario: &Scenario) -> u64 {
    let is_steady = scenario.seed.is_multiple_of(2);
    let mut streams = RngStreams::new(scenario.seed);
    let meta = initial_meta(4 + streams.shape.below(3) as u16, SLOTS, 3, 1);
    // Most slots of the first load have the same leader.
    let first_leader =
        (0..SLOTS).filter(|slot| meta.placement[usize::from(*slot)].leader == meta.placement[0].leader);
    let first: BusySlots = first_leader.take(3).map(Slot).collect();
    let second: BusySlots = (0..5).map(|_| Slot(streams.shape.below(SLOTS.into()) as u16)).collect();
    let setup = SimulationConfig {
        meta,
        config: Config { load_ticks: 4, busy_load: 1, ..Config::default() },
        log_config: hcube_log::Config { segment_bytes: 1 << 20, sealed_segments_target: 1 },
        edges_only: false,
        wrong_clock: None,
        bug: scenario.bug,
    };
    let mut sim = Simulation::new(setup, streams);
    let topic = create_topic(&mut sim);
    let mut moves = Vec::new();
    for phase in 0..PHASES {
        let (busy, other) = if is_steady || phase % 2 == 0 { (&first, &second) } else { (&second, &first) };
        if is_steady && phase == 1 {
            let at = sim.streams.shape.below(sim.machines.len() as u64) as usize;
            sim.crash(at);
            sim.run_until(sim.time_us + 1_000_000);
            if sim.machines[at].is_off() {
                sim.start(at);
            }
        }
        for _ in 0..BATCHES {
            let before = peak(sim.newest_meta(), other);
            publish(&mut sim, &topic, busy);
            let after = peak(sim.newest_meta(), other);
            let is_harmed = after > before && after * sim.machines.len() * 2 > other.len() * 3;
            assert!(
                is_steady || phase == 0 || !is_harmed,
                "[load-harmed] a peer has {after} of {other:?}, after {before}"
            );
        }
        moves.push(sim.newest_meta().balancing.count);
    }
    let meta = sim.newest_meta();
    assert!(!is_steady || peak(meta, &first) == 1, "[load-spread] a peer leads several of {first:?}");
    assert!(
        !is_steady || moves[PHASES - 3] == moves[PHASES - 1],
        "[load-settles] the moves go on: {moves:?}"
    );
    assert_eq!(Rebalancer::default().next(meta, MoveLimits::default()), Ok(Vec::new()), "[load-undone]");
    meta.balancing.count
}

fn create_topic(sim: &mut Simulation) -> TopicRef {
    let (name, id): (Name, _) = ("busy".parse().expect("valid"), TopicId(1));
    sim.run_until(3_000_000);
    let (retention, owner) = (Retention::default(), String::new());
    sim.send_request(
        0,
        Request::CreateTopic { name: name.clone(), id, partitions: SLOTS, retention, owner },
        5_000,
    );
    sim.run_until(5_000_000);
    TopicRef {
        version: sim.machines[0]
            .peer()
            .and_then(|peer| peer.meta().topic(&name))
            .expect("no fault has happened")
            .version,
        name,
        id,
    }
}

fn publish(sim: &mut Simulation, topic: &TopicRef, busy: &BusySlots) {
    for partition in (0..SLOTS).filter(|partition| busy.contains(&slot_of(&topic.name, *partition, SLOTS))) {
        let batch =
            Batch::build(BatchProducer::default(), &[Record::default()]).expect("small batches are valid");
        sim.send_request(0, Request::Publish { topic: topic.clone(), partition, batch }, 2_000);
    }
    sim.run_until(sim.time_us + PAUSE_US);
    sim.replies.clear();
}

/// The most busy slots that one peer leads.
fn peak(meta: &Meta, busy: &BusySlots) -> usize {
    let mut led = BTreeMap::<NodeId, usize>::new();
    busy.iter().for_each(|slot| *led.entry(meta.placement[usize::from(slot.0)].leader).or_default() += 1);
    led.into_values().max().unwrap_or_default()
}

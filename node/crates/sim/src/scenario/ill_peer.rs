//! A run with a single fault, in which time is checked too: clients soon get past an ill peer, and overload moves few leaders.

use hcube_broker::Peer;
use hcube_protocol::Illness;
use hcube_protocol::request::TopicRef;

use super::Scenario;
use super::timed_publisher::{SLOTS, TimedPublisher, timed_cluster};
use crate::invariants::check;
use crate::simulation::Simulation;
use crate::streams::{RngStreams, once_in};

const ROUND_US: u64 = 100_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    DiskHangs,
    DiskSlow,
    NoPeers,
    LargePacketsLost,
    PacketLoss,
    Gone,
    /// Its last entries reach no disk at all.
    DiskHangsAndNoPeers,
    AllDisksSlow,
    AllProcessorsBusy,
}

/// Each fault, the illness that the peer must report, and the longest delay of a publish in milliseconds.
const TROUBLES: [(Trouble, Option<Illness>, u64); 9] = [
    (Trouble::DiskHangs, Some(Illness::DiskStalled), 3_000),
    (Trouble::DiskSlow, Some(Illness::DiskSlow), 3_000),
    // A split vote costs another election timeout.
    (Trouble::NoPeers, Some(Illness::CutOff), 4_000),
    (Trouble::LargePacketsLost, Some(Illness::CutOff), 8_000),
    (Trouble::PacketLoss, Some(Illness::LossyLinks), 4_000),
    (Trouble::Gone, None, 4_000),
    (Trouble::DiskHangsAndNoPeers, Some(Illness::CutOff), 4_000),
    (Trouble::AllDisksSlow, None, 20_000),
    (Trouble::AllProcessorsBusy, None, 20_000),
];

struct IllRun {
    sim: Simulation,
    topic: TopicRef,
    publishers: Vec<TimedPublisher>,
    ill: usize,
    /// The end of the pause of each machine.
    resumes_us: Vec<u64>,
}

/// Runs the seed of a scenario, and returns the longest delay of a publish in milliseconds.
///
/// # Panics
/// If an invariant is violated. The message contains its name.
pub fn run_with_ill_peer(scenario: &Scenario) -> u64 {
    let (trouble, illness, limit_ms) = TROUBLES[scenario.seed as usize % TROUBLES.len()];
    let mut run = IllRun::new(scenario);
    run.publish(3, None);
    let longest_ms = run.publish(15, Some(trouble));
    check!(
        "clients get past an ill peer",
        longest_ms <= limit_ms,
        "{trouble:?}: a publish took {longest_ms} ms"
    );
    let terms = run.terms();
    let later_ms = run.publish(15, Some(trouble));
    let elections = run.terms() - terms;
    if matches!(trouble, Trouble::AllDisksSlow | Trouble::AllProcessorsBusy) {
        check!("overload moves few leaders", elections <= SLOTS.into(), "{trouble:?}: {elections} elections");
    } else {
        check!(
            "an ill peer stays out of the way",
            later_ms <= 500 && elections == 0,
            "{trouble:?}: {elections} further elections, and a publish took {later_ms} ms"
        );
    }
    for (at, peer) in run.peers().enumerate() {
        let found = peer.status().observations.illness;
        check!(
            "only ill peers report an illness",
            found == illness.filter(|_| at == run.ill),
            "{trouble:?}: {at} has {found:?}"
        );
    }
    run.sim.heal();
    let has_recovered = (0..90).any(|_| {
        run.sim.run_until(run.sim.time_us + 1_000_000);
        run.has_recovered()
    });
    check!("leaderships return after an illness", has_recovered, "{trouble:?}");
    longest_ms
}

impl IllRun {
    fn new(scenario: &Scenario) -> Self {
        let mut streams = RngStreams::new(scenario.seed);
        let peers = 3 + streams.shape.below(3) as usize;
        let ill = streams.shape.below(peers as u64) as usize;
        let (mut sim, topic) = timed_cluster(scenario, peers, streams);
        let publisher = |partition| {
            let follows_leader = !once_in(&mut sim.streams.clients, 3);
            TimedPublisher::new(partition, (ill + 1) % peers, follows_leader, sim.time_us)
        };
        let publishers = (0..SLOTS).map(publisher).collect();
        Self { sim, topic, publishers, ill, resumes_us: vec![0; peers] }
    }

    fn peers(&self) -> impl Iterator<Item = &Peer> {
        self.sim.machines.iter().map(|machine| machine.peer().expect("no peer ends"))
    }

    fn terms(&self) -> u64 {
        let term = |shard| self.peers().filter_map(|peer| Some(peer.role(shard)?.term)).max();
        self.sim.newest_meta().shards().filter_map(|(shard, _)| term(shard)).sum()
    }

    fn has_recovered(&self) -> bool {
        self.peers().map(Peer::status).all(|status| {
            let preferred = status.meta.shards().filter(|(_, placement)| placement.leader == status.node);
            status.observations.illness.is_none() && status.leads == preferred.count()
        })
    }

    /// Returns the longest delay in milliseconds.
    fn publish(&mut self, seconds: u64, trouble: Option<Trouble>) -> u64 {
        let mut longest_us = 0;
        for _ in 0..seconds * 1_000_000 / ROUND_US {
            trouble.into_iter().for_each(|trouble| self.inject(trouble));
            let gone = (trouble == Some(Trouble::Gone)).then_some(self.ill);
            for publisher in &mut self.publishers {
                longest_us = longest_us.max(self.sim.time_us - publisher.since_us);
                publisher.run(&mut self.sim, &self.topic, gone);
            }
            self.sim.run_until(self.sim.time_us + ROUND_US);
        }
        longest_us / 1_000
    }

    /// Begins or continues a fault.
    fn inject(&mut self, trouble: Trouble) {
        let Self { sim, ill, .. } = self;
        match trouble {
            Trouble::DiskHangs => sim.hung_disk = Some(*ill),
            Trouble::DiskSlow => sim.machines[*ill].disk_latency_us = 300_000,
            Trouble::NoPeers => sim.network.isolate(*ill, sim.machines.len()),
            Trouble::LargePacketsLost => sim.network.lose_large_packets(*ill, sim.time_us),
            Trouble::PacketLoss => sim.network.lossy_machine = Some(*ill),
            Trouble::Gone => {
                sim.machines[*ill].paused = true;
                self.inject(Trouble::NoPeers);
            }
            Trouble::DiskHangsAndNoPeers => {
                self.inject(Trouble::DiskHangs);
                self.inject(Trouble::NoPeers);
            }
            Trouble::AllDisksSlow => {
                sim.machines.iter_mut().for_each(|machine| machine.disk_latency_us = 1_500_000)
            }
            Trouble::AllProcessorsBusy => {
                for (machine, resumes_us) in sim.machines.iter_mut().zip(&mut self.resumes_us) {
                    if sim.time_us > *resumes_us + 500_000 && once_in(&mut sim.streams.faults, 10) {
                        *resumes_us = sim.time_us + 500_000 + sim.streams.faults.below(1_500_000);
                    }
                    machine.paused = sim.time_us < *resumes_us;
                }
            }
        }
    }
}

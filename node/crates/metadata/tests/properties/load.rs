//! Properties of balancing by load, with the real metadata and rebalancer.

use hcube_core::ids::{ClusterId, Incarnation, NodeId, Slot, Vertex};
use hcube_core::load::{BUSY_LOAD, Traffic};
use hcube_core::meta::Founder;
use hcube_core::rng::Rng;
use hcube_metadata::load::{HISTORY, LASTING, LoadBalancer, LoadReport, SlotLoad};
use hcube_metadata::rebalancer::{MoveLimits, Rebalancer};
use hcube_metadata::{Change, LoadKind, LoadMove, Meta, MetaCommand, genesis};

const SLOTS: usize = 64;
const DISK: u64 = 1_000 << 20;

struct Fixture {
    meta: Meta,
    balancer: LoadBalancer,
    /// MiB a second by slot.
    rates: Vec<u64>,
    /// MiB by slot.
    sizes: Vec<u64>,
    rng: Rng,
}

impl Fixture {
    fn new(peers: u16, replication: u8, zones: u16, seed: u64) -> Self {
        let founder = |vertex: u16| Founder {
            incarnation: Incarnation(u128::from(vertex) + 1),
            vertex: Vertex(vertex),
            zone: (vertex % zones).to_string(),
            peer_address: "peer:1".into(),
            client_address: "client:1".into(),
        };
        let meta =
            genesis(ClusterId(1), (0..peers).map(founder).collect(), SLOTS as u16, replication).unwrap();
        Self {
            meta,
            balancer: LoadBalancer::default(),
            rates: vec![0; SLOTS],
            sizes: vec![0; SLOTS],
            rng: Rng::new(seed),
        }
    }

    fn of_seed(seed: u64) -> Self {
        Self::new(3 + (seed % 7) as u16, if seed % 5 == 4 { 1 } else { 3 }, 1 + (seed % 3) as u16, seed)
    }

    /// Random weights in some slots.
    fn random(&mut self, slots: usize, most: u64) -> Vec<u64> {
        let mut weights = vec![0; SLOTS];
        (0..slots).for_each(|_| weights[self.rng.below(SLOTS as u64) as usize] = 1 + self.rng.below(most));
        weights
    }

    /// The report of a node, with rates that differ by up to 2 % from minute to minute.
    fn report(&mut self, node: NodeId) -> LoadReport {
        let mut slots = Vec::new();
        for (slot, placement) in
            self.meta.placement.iter().enumerate().filter(|(_, placement)| placement.votes(node))
        {
            let rate = if placement.leader == node { (self.rates[slot] * 60) << 20 } else { 0 };
            let traffic = Traffic { batches: 0, bytes: rate + rate * self.rng.below(20) / 1_000 };
            slots.push(SlotLoad { slot: Slot(slot as u16), bytes: self.sizes[slot] << 20, traffic });
        }
        LoadReport {
            disk: Some((slots.iter().map(|load| load.bytes).sum(), DISK)),
            slots,
            partitions: Vec::new(),
        }
    }

    /// Lets minutes pass. After each move, the planner has nothing to do, and the metadata survives a snapshot.
    fn run(&mut self, minutes: usize) -> Vec<LoadMove> {
        let mut moves = Vec::new();
        for _ in 0..minutes {
            let nodes: Vec<NodeId> = self.meta.members.keys().copied().collect();
            let reports = nodes.into_iter().map(|node| (node, self.report(node))).collect();
            self.balancer.observe(&self.meta, &reports);
            let Some(change) = self.balancer.next(&self.meta, BUSY_LOAD, 0) else { continue };
            moves.push(change.clone());
            self.apply(Change::MoveByLoad { epoch: self.meta.epoch, change });
            let settled: Vec<_> =
                self.meta.shards().map(|(shard, p)| Change::Settled { shard, version: p.version }).collect();
            settled.into_iter().for_each(|change| self.apply(change));
            assert_eq!(Rebalancer::default().next(&self.meta, MoveLimits::default()), Ok(Vec::new()));
            assert_eq!(Meta::decode(self.meta.encode()).as_ref(), Ok(&self.meta));
        }
        moves
    }

    fn apply(&mut self, change: Change) {
        self.meta.apply(MetaCommand::decode(MetaCommand::Change(change).encode()).unwrap()).unwrap();
    }

    fn peak_rate(&self) -> u64 {
        let led = |node| {
            self.meta
                .placement
                .iter()
                .zip(&self.rates)
                .filter(|(p, _)| p.leader == node)
                .map(|(_, rate)| rate)
                .sum()
        };
        self.meta.members.keys().copied().map(led).max().unwrap()
    }

    fn peak_size(&self) -> u64 {
        let hosted = |node| {
            self.meta
                .placement
                .iter()
                .zip(&self.sizes)
                .filter(|(p, _)| p.votes(node))
                .map(|(_, size)| size)
                .sum()
        };
        self.meta.members.keys().copied().map(hosted).max().unwrap()
    }

    /// Makes three slots of one leader busy.
    fn crowd(&mut self, rate: u64) {
        let leader = self.meta.placement[0].leader;
        let led = self
            .meta
            .placement
            .iter()
            .zip(&mut self.rates)
            .filter(|(placement, _)| placement.leader == leader);
        led.take(3).for_each(|(_, busy)| *busy = rate);
    }
}

#[test]
fn a_lasting_overload_is_spread_but_not_a_short_or_a_small_one() {
    let mut fixture = Fixture::new(7, 3, 1, 0);
    fixture.crowd(1);
    assert_eq!(fixture.run(10), []);
    fixture.crowd(20);
    assert_eq!(fixture.run(LASTING - 1), []);
    assert_eq!(fixture.run(10).len(), 2);
    assert_eq!(fixture.peak_rate(), 20);
}

#[test]
fn nothing_moves_while_it_is_off_or_paused_or_a_report_is_missing() {
    for change in [Change::SetBalancing { is_on: false }, Change::SetPaused { paused: true }] {
        let mut fixture = Fixture::new(5, 3, 1, 0);
        fixture.crowd(20);
        fixture.apply(change);
        assert_eq!(fixture.run(10), []);
        assert_eq!(Meta::decode(fixture.meta.encode()), Ok(fixture.meta));
    }
    let mut fixture = Fixture::new(5, 3, 1, 0);
    fixture.crowd(20);
    for _ in 0..3 {
        assert_eq!(fixture.run(LASTING - 1), []);
        fixture.balancer.observe(&fixture.meta, &[(NodeId(1), LoadReport::default())].into());
    }
}

#[test]
fn a_move_for_an_earlier_epoch_changes_nothing() {
    let mut fixture = Fixture::new(5, 3, 1, 0);
    fixture.crowd(20);
    let first = fixture.meta.epoch;
    let change = fixture.run(LASTING).remove(0);
    let before = fixture.meta.clone();
    for epoch in [first, before.epoch] {
        assert!(
            fixture
                .meta
                .apply(MetaCommand::Change(Change::MoveByLoad { epoch, change: change.clone() }))
                .is_err()
        );
        assert_eq!(fixture.meta, before);
    }
}

#[test]
fn an_even_topic_moves_nothing() {
    for peers in 3..=9 {
        let mut fixture = Fixture::new(peers, 3, 1, 0);
        fixture.rates[..2 * usize::from(peers)].fill(20);
        assert_eq!(fixture.run(6), []);
    }
}

#[test]
fn a_steady_load_ends_with_a_lower_peak_and_without_moves() {
    let mut moves = 0;
    for seed in 0..42 {
        let mut fixture = Fixture::of_seed(seed);
        fixture.rates = fixture.random(12, 30);
        let before = fixture.peak_rate();
        moves += fixture.run(15).len();
        assert!(fixture.peak_rate() <= before, "seed {seed}");
        assert_eq!(fixture.run(10), [], "seed {seed}");
    }
    assert!(moves > 30, "{moves}");
}

#[test]
fn loads_that_take_turns_end_without_moves() {
    for seed in 0..21 {
        let mut fixture = Fixture::of_seed(seed);
        let loads = [0; 3].map(|_| fixture.random(12, 30));
        let mut round = || {
            let phases = loads.iter().map(|rates| {
                fixture.rates.clone_from(rates);
                fixture.run(HISTORY / 6).len()
            });
            phases.sum::<usize>()
        };
        let moves = [0; 6].map(|_| round());
        assert_eq!(moves[4..], [0, 0], "seed {seed}: {moves:?}");
    }
}

#[test]
fn replicas_leave_the_fullest_disk_and_keep_their_zones() {
    let mut relieved = 0;
    for seed in 0..42 {
        let mut fixture = Fixture::of_seed(seed);
        fixture.sizes = fixture.random(14, 100);
        let scale = (900 / fixture.peak_size()).max(1);
        fixture.sizes.iter_mut().for_each(|size| *size *= scale);
        let before = fixture.peak_size();
        let moves = fixture.run(15);
        assert!(moves.iter().all(|change| change.kind == LoadKind::Disk && change.after < change.before));
        assert!(fixture.peak_size() <= before, "seed {seed}");
        relieved += usize::from(fixture.peak_size() < before);
        assert_eq!(fixture.run(5), [], "seed {seed}");
    }
    assert!(relieved > 20, "{relieved}");
}

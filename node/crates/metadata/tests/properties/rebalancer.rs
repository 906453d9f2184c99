//! Properties of the rebalancer for any sequence of changes: it terminates, balances, limits concurrent moves and
//! never reuses replica ids.

mod fixture;

use std::collections::BTreeMap;

use hcube_core::ids::{NodeId, ShardId};
use hcube_metadata::Change;
use hcube_metadata::placement::{NodeStatus, effective_replication};
use hcube_metadata::rebalancer::{self, MoveLimits, Rebalancer};
use proptest::prelude::*;

use fixture::{MetaFixture, arrivals, led, loads, spread};

/// An event in the life of a cluster. Numbers select one of the existing items.
#[derive(Debug, Clone, Copy)]
enum Event {
    Join,
    Drain,
    Cancel(usize),
    Remove,
    Replace(usize),
    Replication(u8),
    Readers(usize, u8),
    Pause(bool),
    Damage(usize, usize),
    /// The shards whose bit is set report that they are settled.
    Settle(u64),
    Rebalance,
    /// Another peer becomes leader of the metadata shard.
    NewLeader,
}

fn event() -> impl Strategy<Value = Event> {
    let replication = prop_oneof![Just(1_u8), Just(3), Just(5), Just(7)];
    prop_oneof![
        3 => Just(Event::Join),
        3 => Just(Event::Drain),
        1 => any::<usize>().prop_map(Event::Cancel),
        2 => Just(Event::Remove),
        2 => any::<usize>().prop_map(Event::Replace),
        1 => replication.prop_map(Event::Replication),
        1 => (0..2_usize, 0..4_u8).prop_map(|(topic, count)| Event::Readers(topic, count)),
        1 => any::<bool>().prop_map(Event::Pause),
        1 => any::<(usize, usize)>().prop_map(|(shard, replica)| Event::Damage(shard, replica)),
        6 => any::<u64>().prop_map(Event::Settle),
        8 => Just(Event::Rebalance),
        1 => Just(Event::NewLeader),
    ]
}

fn apply(fixture: &mut MetaFixture, event: Event) {
    match event {
        Event::Join => fixture.join(),
        Event::Drain => fixture.drain(),
        Event::Cancel(which) => fixture.cancel(which),
        Event::Remove => fixture.remove(),
        Event::Replace(which) => fixture.replace(which),
        Event::Replication(replication) => fixture.try_change(Change::SetReplication { replication }),
        Event::Readers(topic, count) => fixture.read_replicas(topic, count),
        Event::Pause(paused) => fixture.try_change(Change::SetPaused { paused }),
        Event::Damage(shard, replica) => fixture.damage(shard, replica),
        Event::Settle(bits) => fixture.settle(|shard| bits >> (shard.0 % 64) & 1 == 1),
        Event::Rebalance => drop(fixture.rebalance()),
        Event::NewLeader => fixture.rebalancer = Rebalancer::default(),
    }
}

/// Runs until nothing is left to do. Returns how often each shard was placed and got another leader.
fn run_to_completion(fixture: &mut MetaFixture) -> BTreeMap<ShardId, (usize, usize)> {
    fixture.try_change(Change::SetPaused { paused: false });
    fixture.recover_lost();
    let mut asked: BTreeMap<ShardId, (usize, usize)> = BTreeMap::new();
    for _ in 0..200 {
        let changes = fixture.rebalance();
        if changes.is_empty() && fixture.meta.shards().all(|(_, placement)| placement.settled) {
            return asked;
        }
        for change in changes {
            match change {
                Change::Place { shard, .. } => asked.entry(shard).or_default().0 += 1,
                Change::SetLeader { shard, .. } => asked.entry(shard).or_default().1 += 1,
                other => panic!("unexpected change: {other:?}"),
            }
        }
        fixture.settle(|_| true);
    }
    panic!("the rebalancer does not terminate");
}

/// Checks that the placement equals the target, is balanced and stable.
fn assert_balanced(fixture: &mut MetaFixture) {
    let meta = &fixture.meta;
    let target = rebalancer::target(meta).unwrap();
    for (placement, desired) in meta.placement.iter().zip(&target.slots) {
        assert!(
            placement.voting_nodes().eq(desired.replicas.iter().copied()),
            "{placement:?} not {desired:?}"
        );
        assert_eq!(placement.leader, desired.leader);
    }
    let progress = rebalancer::RebalanceProgress::default();
    assert_eq!(rebalancer::progress(meta, &target), progress);
    assert_eq!(
        Rebalancer::default().next(meta, MoveLimits::default()).unwrap(),
        [],
        "a new leader moves nothing"
    );
    assert_eq!(fixture.rebalancer.next(meta, MoveLimits::default()).unwrap(), []);
    assert!(meta.lost.is_empty(), "{:?}", meta.lost);
    assert!(spread(&loads(meta)) <= 1, "{:?}", loads(meta));
    assert!(spread(&led(meta)) <= 1, "leaders: {:?}", led(meta));
    let stays = |node: &NodeId| meta.members[node].status == NodeStatus::Active;
    assert!(meta.placement.iter().all(|placement| placement.all().all(|replica| stays(&replica.node))));
    let voters: Vec<NodeId> = meta.metadata.voting_nodes().collect();
    let active = meta.members.keys().filter(|node| stays(node)).count();
    assert_eq!(voters.len(), usize::from(effective_replication(5, active)));
    assert!(voters.iter().all(stays) && stays(&meta.metadata.leader));
    let readers = |topic: usize| fixture.readers_of(topic);
    for topic in 0..2 {
        let free = active - usize::from(rebalancer::replication(meta)).min(active);
        let wanted = usize::from(fixture.wanted_readers(topic)).min(free);
        assert!(readers(topic).iter().all(|hosted| *hosted >= wanted), "{:?} below {wanted}", readers(topic));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn any_sequence_of_changes_ends_balanced(
        peers in 1..=10_u16,
        slots in prop_oneof![Just(1_u16), Just(4), Just(16), Just(32)],
        replication in prop_oneof![Just(1_u8), Just(3), Just(5), Just(7)],
        slots_max in 1..=8_usize,
        events in proptest::collection::vec(event(), 0..60),
    ) {
        let mut fixture = MetaFixture::new(peers, slots, replication);
        fixture.limits.slots_max = slots_max;
        for event in events {
            apply(&mut fixture, event);
        }
        let asked = run_to_completion(&mut fixture);
        assert_balanced(&mut fixture);
        // Leadership moves at most twice: immediately away from the leaving peer, then to the target.
        for (shard, (places, leads)) in asked {
            prop_assert!(places <= 1 && leads <= 2, "shard {}: {} {}", shard, places, leads);
        }
        while fixture.meta.members.values().any(|member| member.status == NodeStatus::Draining) {
            let members = fixture.meta.members.len();
            fixture.remove();
            prop_assert_eq!(fixture.meta.members.len(), members - 1, "drained peers are empty");
            run_to_completion(&mut fixture);
        }
        assert_balanced(&mut fixture);
    }
}

#[test]
fn a_join_moves_at_most_a_quarter_more_than_the_share_of_the_new_peer() {
    for (slots, replication) in [(16, 1), (64, 1), (64, 3), (128, 3), (32, 5)] {
        for peers in u16::from(replication)..=10 {
            if effective_replication(replication, peers.into())
                != effective_replication(replication, usize::from(peers) + 1)
            {
                continue;
            }
            let mut fixture = MetaFixture::new(peers, slots, replication);
            let before = fixture.meta.clone();
            fixture.join();
            run_to_completion(&mut fixture);
            assert_balanced(&mut fixture);
            let share = (usize::from(slots) * usize::from(replication)).div_ceil(usize::from(peers) + 1);
            let came = arrivals(&before, &fixture.meta);
            assert!(
                came.values().sum::<usize>() <= share + share / 4,
                "{peers} peers: {came:?} beyond {share}"
            );
        }
    }
}

#[test]
fn a_drain_moves_at_most_a_quarter_more_than_the_drained_peer_holds() {
    for (slots, replication) in [(16, 1), (64, 1), (64, 3), (128, 3), (32, 5)] {
        for peers in u16::from(replication) + 1..=10 {
            let mut fixture = MetaFixture::new(peers, slots, replication);
            let before = fixture.meta.clone();
            fixture.drain();
            let drained = NodeId(peers.into());
            let hosted = before.placement.iter().filter(|placement| placement.votes(drained)).count();
            run_to_completion(&mut fixture);
            assert_balanced(&mut fixture);
            let came = arrivals(&before, &fixture.meta).values().sum();
            assert!((hosted..=hosted + hosted / 4).contains(&came), "{peers} peers: {came} for {hosted}");
            assert_eq!(fixture.meta.replicas_hosted(drained), 0);
        }
    }
}

#[test]
fn peers_joining_one_by_one_and_leaving_again_stay_balanced_and_lead_evenly() {
    let mut fixture = MetaFixture::new(1, 32, 3);
    for _ in 1..10 {
        fixture.join();
        run_to_completion(&mut fixture);
        assert_balanced(&mut fixture);
    }
    assert_eq!(fixture.meta.members.len(), 10);
    while fixture.meta.members.len() > 3 {
        fixture.drain();
        run_to_completion(&mut fixture);
        assert_balanced(&mut fixture);
        fixture.remove();
        run_to_completion(&mut fixture);
    }
    assert_eq!(fixture.meta.metadata.voters.len(), 3);
}

#[test]
fn a_metadata_shard_of_five_shrinks_before_the_fifth_peer_leaves() {
    let mut fixture = MetaFixture::new(5, 4, 3);
    fixture.try_change(Change::SetLeader { shard: ShardId::META, version: 1, leader: NodeId(5) });
    fixture.drain();
    let changes = fixture.rebalance();
    let placed = changes.iter().find_map(|change| match change {
        Change::Place { shard: ShardId::META, voters, leader, .. } => Some((voters.len(), *leader)),
        _ => None,
    });
    let (voters, leader) = placed.expect("the voters change immediately");
    assert_eq!(voters, 3);
    assert_ne!(leader, NodeId(5), "a leaving peer does not lead");
    run_to_completion(&mut fixture);
    fixture.remove();
    assert_eq!(fixture.meta.members.len(), 4);
}

#[test]
fn a_replacement_that_never_starts_can_be_drained() {
    let mut fixture = MetaFixture::new(4, 4, 1);
    // The peer at the highest vertex votes in the metadata shard. It is replaced before its vote is settled.
    let version = fixture.meta.metadata.version;
    let voters = vec![NodeId(1), NodeId(2), NodeId(4)];
    fixture.change(Change::Place {
        shard: ShardId::META,
        version,
        voters,
        learners: vec![],
        leader: NodeId(1),
    });
    fixture.settle(|_| true);
    fixture.replace(3);
    assert!(fixture.meta.metadata.votes(NodeId(5)) && !fixture.meta.metadata.settled);
    fixture.drain();
    fixture.rebalance();
    assert!(!fixture.meta.metadata.votes(NodeId(5)), "its vote is removed although it never settled");
}

#[test]
fn leadership_leaves_a_draining_peer_before_its_replicas() {
    let mut fixture = MetaFixture::new(5, 64, 3);
    fixture.limits.slots_max = 2;
    let led_by_drained = |fixture: &MetaFixture| led(&fixture.meta)[&NodeId(5)];
    fixture.meta.shards().for_each(|(_, placement)| assert!(placement.settled));
    assert!(led_by_drained(&fixture) > 10);
    fixture.drain();
    fixture.rebalance();
    assert!(fixture.meta.placement.iter().all(|placement| placement.leader != NodeId(5)));
    assert_eq!(fixture.unsettled(), 4 * 2, "each of the others receives two slots");
}

#[test]
fn leadership_moves_while_replica_moves_are_paused() {
    let mut fixture = MetaFixture::new(5, 16, 3);
    fixture.change(Change::SetPaused { paused: true });
    fixture.drain();
    let changes = fixture.rebalance();
    let places_slot =
        |change: &Change| matches!(change, Change::Place { shard, .. } if shard.slot().is_some());
    assert!(!changes.iter().any(places_slot));
    assert!(fixture.meta.placement.iter().all(|placement| placement.leader != NodeId(5)));
    run_to_completion(&mut fixture);
    assert_balanced(&mut fixture);
}

#[test]
fn slots_without_a_majority_do_not_block_others() {
    let mut fixture = MetaFixture::new(8, 64, 3);
    fixture.limits.slots_max = 2;
    let shared =
        |a, b| fixture.meta.placement.iter().filter(|p| p.votes(NodeId(a)) && p.votes(NodeId(b))).count();
    let pairs = (1..=8).flat_map(|a| (a + 1..=8).map(move |b| (a, b)));
    let (both, (a, b)) = pairs.map(|(a, b)| (shared(a, b), (a, b))).max().unwrap();
    assert!(both > 4, "more slots than the limit of concurrent moves");
    fixture.replace(usize::try_from(a).unwrap() - 1);
    fixture.replace(usize::try_from(b).unwrap() - 1);
    for _ in 0..64 {
        fixture.rebalance();
        fixture.settle(|_| true);
    }
    let target = rebalancer::target(&fixture.meta).unwrap();
    let progress = rebalancer::progress(&fixture.meta, &target);
    assert_eq!((progress.without_majority, progress.waiting, progress.moving), (both, both, 0));
    run_to_completion(&mut fixture);
    assert_balanced(&mut fixture);
    assert_eq!(fixture.meta.losses.len(), both);
}

#[test]
fn slots_that_never_settle_do_not_block_repairs() {
    let mut fixture = MetaFixture::new(7, 64, 3);
    fixture.join();
    fixture.rebalance();
    let stuck = fixture.unsettled();
    assert!(
        (fixture.limits.slots_max..64 / 2).contains(&stuck),
        "the new peer never starts, and {stuck} slots move"
    );
    assert_eq!(fixture.rebalance(), [], "the limit of concurrent moves is reached");
    fixture.replace(0);
    fixture.rebalance();
    let lost = NodeId(1);
    let repaired = |placement: &&hcube_metadata::Placement| {
        !placement.votes(lost) && placement.leaving.iter().any(|replica| replica.node == lost)
    };
    assert!(fixture.meta.placement.iter().filter(repaired).count() >= fixture.limits.slots_max);
}

#[test]
fn a_recovery_settles_before_replicas_are_added() {
    let mut fixture = MetaFixture::new(4, 4, 3);
    let shard = ShardId(1);
    let placement = fixture.meta.placement_of(shard).unwrap().clone();
    let survivor = placement.voters[0].node;
    fixture.change(Change::Recover { shard, version: placement.version, survivor: Some(survivor) });
    assert!(!fixture.rebalance().iter().any(|change| matches!(change, Change::Place { .. })));
    fixture.settle(|settling| settling == shard);
    assert!(fixture.rebalance().iter().any(|change| matches!(change, Change::Place { .. })));
    run_to_completion(&mut fixture);
    assert_balanced(&mut fixture);
}

#[test]
fn moves_in_progress_are_redirected_when_the_target_changes() {
    let mut fixture = MetaFixture::new(7, 64, 3);
    let before = fixture.meta.clone();
    fixture.join();
    fixture.rebalance();
    let moved = arrivals(&before, &fixture.meta);
    assert!(moved[&NodeId(8)] >= 4, "{moved:?}");
    fixture.drain();
    fixture.rebalance();
    assert!(fixture.meta.placement.iter().all(|placement| !placement.votes(NodeId(8))));
    run_to_completion(&mut fixture);
    assert_balanced(&mut fixture);
    let came: usize = arrivals(&before, &fixture.meta).values().sum();
    assert!(came <= moved.values().sum(), "{came} replicas are in new places, after {moved:?} began to move");
    // When the replication factor changes again, moves in progress are redirected first.
    fixture.change(Change::SetReplication { replication: 5 });
    fixture.rebalance();
    let grown = fixture.meta.placement.iter().filter(|placement| placement.voters.len() == 5).count();
    assert!((fixture.limits.slots_max..fixture.meta.placement.len()).contains(&grown), "{grown}");
    fixture.change(Change::SetReplication { replication: 3 });
    fixture.rebalance();
    assert!(fixture.meta.placement.iter().all(|placement| placement.voters.len() == 3));
}

#[test]
fn a_preview_equals_the_moves_of_the_rebalancer() {
    for (peers, then) in [(5, 6), (6, 5), (3, 8)] {
        let mut fixture = MetaFixture::new(peers, 32, 3);
        let preview = rebalancer::preview(&fixture.meta, Some(then), None).unwrap();
        assert_eq!(preview.members.len(), usize::from(peers.max(then)));
        if then == peers + 1 {
            fixture.join();
        } else if then + 1 == peers {
            fixture.drain();
        } else {
            continue;
        }
        let before = fixture.meta.clone();
        run_to_completion(&mut fixture);
        assert!(fixture.meta.placement.iter().zip(&preview.target.slots).all(|(placement, desired)| {
            placement.voting_nodes().eq(desired.replicas.iter().copied())
                && placement.leader == desired.leader
        }));
        let added: usize = preview.moves.iter().map(|step| step.add.len()).sum();
        assert_eq!(arrivals(&before, &fixture.meta).values().sum::<usize>(), added);
        let moved = fixture.meta.placement.iter().zip(&before.placement);
        let moved = moved.filter(|(after, before)| !after.voting_nodes().eq(before.voting_nodes()));
        assert_eq!(rebalancer::moved_slots(&preview.moves).len(), moved.count());
    }
}

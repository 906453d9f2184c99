//! Early elections after the connection to the leader is lost.

use hcube_core::ids::NodeId;

use super::cluster::{SHARD, TestCluster};

/// Maximum number of ticks between messages of a live leader.
const SILENT: usize = 3;
/// Ticks without an election unless the leader is suspected.
const ELECTION: usize = 10;

fn others(cluster: &TestCluster, than: u64) -> Vec<u64> {
    cluster.up().into_iter().filter(|node| *node != than).collect()
}

fn term(cluster: &mut TestCluster) -> u64 {
    let leader = cluster.elect();
    cluster.shards(leader).role(SHARD).unwrap().term
}

#[test]
fn followers_of_a_dead_leader_do_not_wait_for_the_election_timeout() {
    for (seed, voters) in (0..20).flat_map(|seed| [(seed, &[1, 2, 3][..]), (seed, &[1, 2, 3, 4, 5])]) {
        let mut cluster = TestCluster::new(voters, seed);
        let leader = cluster.elect();
        cluster.catch_up();
        let before = term(&mut cluster);
        cluster.crash(leader, 0, 0);
        cluster.ticks(SILENT);
        for node in others(&cluster, leader) {
            cluster.shards(node).suspect_leader(NodeId(leader), SILENT);
        }
        let ticks = (1..ELECTION).find(|_| {
            cluster.tick();
            cluster.leader().is_some()
        });
        assert_eq!(ticks, Some(1), "seed {seed}");
        assert_eq!(term(&mut cluster), before + 1, "the votes were not split");
    }
}

#[test]
fn the_second_candidate_campaigns_if_the_first_is_dead() {
    let mut cluster = TestCluster::new(&[1, 2, 3, 4, 5], 1);
    let leader = cluster.elect();
    cluster.catch_up();
    let first = leader % 5 + 1;
    cluster.crash(leader, 0, 0);
    cluster.crash(first, 0, 0);
    cluster.ticks(SILENT);
    for node in others(&cluster, leader) {
        cluster.shards(node).suspect_leader(NodeId(leader), SILENT);
    }
    cluster.ticks(3);
    assert_eq!(cluster.leader(), Some(first % 5 + 1));
}

#[test]
fn a_live_leader_remains() {
    let mut cluster = TestCluster::new(&[1, 2, 3], 2);
    let leader = cluster.elect();
    cluster.catch_up();
    let before = term(&mut cluster);
    // The connections were lost and restored.
    cluster.ticks(SILENT);
    for node in others(&cluster, leader) {
        cluster.shards(node).suspect_leader(NodeId(leader), SILENT);
    }
    cluster.ticks(ELECTION);
    assert_eq!((cluster.leader(), term(&mut cluster)), (Some(leader), before));
}

#[test]
fn one_disconnected_follower_does_not_replace_the_leader() {
    let mut cluster = TestCluster::new(&[1, 2, 3], 3);
    let leader = cluster.elect();
    cluster.catch_up();
    let before = term(&mut cluster);
    let follower = others(&cluster, leader)[0];
    cluster.disconnected.insert((follower, leader));
    cluster.disconnected.insert((leader, follower));
    cluster.ticks(SILENT);
    cluster.shards(follower).suspect_leader(NodeId(leader), SILENT);
    cluster.ticks(8 * ELECTION);
    assert_eq!((cluster.leader(), term(&mut cluster)), (Some(leader), before));
}

//! Peers join, leave and lose their disks under load.

use hcube_tests::program::{self, RunningCommand};
use hcube_tests::{LocalCluster, eventually, load, seconds};
use rustix::process::Signal;

/// Acknowledgements of each publisher between two changes.
const STRIDE: u64 = 15;

#[test]
fn growing_and_shrinking_one_at_a_time_loses_nothing() {
    let mut cluster = LocalCluster::up(3);
    cluster.create_topic("http", 4);
    let ((), acked) = load::during(&cluster.endpoints(), "http", 4, 4, |progress| {
        for _ in 0..3 {
            progress.wait_for_acks(STRIDE, seconds(60));
            cluster.add_peers(1);
        }
        progress.wait_for_acks(STRIDE, seconds(60));
        for _ in 0..3 {
            cluster.remove_peers(1);
            progress.wait_for_acks(STRIDE, seconds(60));
        }
    });
    let _ = cluster.check("http", 4, &acked, &[0, 1, 2]);
}

#[test]
fn a_joined_peer_survives_restarts_of_itself_and_of_all_peers() {
    let mut cluster = LocalCluster::up(3);
    cluster.create_topic("http", 3);
    let ((), acked) = load::during(&cluster.endpoints(), "http", 3, 3, |progress| {
        cluster.add_peers(2);
        progress.wait_for_acks(STRIDE, seconds(60));
        cluster.kill(4);
        progress.wait_for_acks(STRIDE, seconds(60));
        cluster.start(4);
        cluster.stop_all(true);
        cluster.start_all();
        progress.wait_for_acks(STRIDE, seconds(60));
    });
    let _ = cluster.check("http", 3, &acked, &[0, 3, 4]);
}

#[test]
fn a_joined_peer_can_start_while_the_others_lag_behind() {
    let mut cluster = LocalCluster::up(3);
    // While slots do not move, a peer can join without its replicas.
    let mut pause = program::command(&["cluster", "rebalance", "--pause", "--dir"]);
    pause.arg(cluster.dir());
    let _ = program::run(pause).ok();
    cluster.kill(0);
    cluster.add_peers(1);
    cluster.kill(3);
    // Without a majority, peer 0 cannot learn of peer 3.
    let majority = [cluster.process(1), cluster.process(2)];
    assert!(majority.iter().all(|peer| peer.signal(Signal::STOP)));
    let starting = [0, 3].map(|vertex| {
        let mut command = program::command(&["local", "start", &cluster.label(vertex), "--dir"]);
        command.arg(cluster.dir());
        let starting = RunningCommand::start(command);
        eventually("the peer responds", seconds(30), || {
            cluster.client.get(format!("{}/healthz", cluster.endpoint(vertex))).send().ok()
        });
        starting
    });
    // Time to read the members from peer 0.
    std::thread::sleep(seconds(1));
    assert!(majority.iter().all(|peer| peer.signal(Signal::CONT)));
    for command in starting {
        let _ = command.finish(seconds(60)).ok();
    }
}

#[test]
fn a_peer_with_a_lost_disk_is_restored_from_the_others() {
    let cluster = LocalCluster::up(4);
    cluster.create_topic("http", 4);
    let ((), acked) = load::during(&cluster.endpoints(), "http", 4, 4, |progress| {
        progress.wait_for_acks(STRIDE, seconds(60));
        let before = cluster.node_id(2);
        cluster.kill(2);
        cluster.wipe(2);
        progress.wait_for_acks(STRIDE, seconds(60));
        cluster.start(2);
        assert!(cluster.node_id(2) > before, "a node id was reused for an empty disk");
        progress.wait_for_acks(STRIDE, seconds(60));
    });
    let _ = cluster.check("http", 4, &acked, &[0, 2]);
}

#[test]
fn all_peers_return_with_other_ports() {
    let mut cluster = LocalCluster::up(3);
    cluster.create_topic("t", 3);
    let _ = cluster.post(0, "t", "text/plain", "before").expect(200);
    let other_port = (cluster.base_port + 10).to_string();
    let running = cluster.local(&["up", "--base-port", &other_port]).expect_code(1);
    assert!(running.stderr.contains("hcube local down"), "{running}");
    cluster.stop_all(false);
    cluster.base_port += 10;
    let _ = cluster.local(&["up", "--base-port", &other_port]).ok();
    assert_eq!(cluster.hcube(&["pull", "t"]).ok(), "before\n");
    eventually("the member list has the new addresses", seconds(30), || {
        let listed = cluster.get(1, "/v1/cluster").expect(200).json();
        let is_current = |vertex: u16| {
            let address = format!("127.0.0.1:{}", cluster.base_port + vertex);
            listed["members"][usize::from(vertex)]["client_address"] == *address
        };
        cluster.vertices().all(is_current).then_some(())
    });
    let _ = cluster.hcube(&["doctor"]).ok();
}

#[test]
fn a_leader_transfers_its_leadership_before_it_stops() {
    let cluster = LocalCluster::up(3);
    cluster.create_topic("t", 1);
    let leader = cluster.leader("t", 0);
    let other = cluster.vertices().find(|vertex| *vertex != leader);
    let other = other.unwrap_or_else(|| panic!("three peers have another"));
    let ((), acked) = load::during(&[cluster.endpoint(other)], "t", 1, 1, |progress| {
        progress.wait_for_acks(STRIDE, seconds(60));
        cluster.stop(leader);
        progress.wait_for_acks(STRIDE, seconds(60));
    });
    // The number of groups that the peer still leads.
    let log = cluster.log(leader);
    assert!(log.contains(" remaining_groups=0"), "{log}");
    cluster.start(leader);
    let _ = cluster.check("t", 1, &acked, &[other]);
}

//! Peers are killed with SIGKILL under load, one after the other and all at once.

use hcube_tests::history::check;
use hcube_tests::{FilePublisher, LocalCluster, load, seconds};

/// Acknowledgements of each publisher between two kills.
const STRIDE: u64 = 15;

#[test]
fn killing_each_peer_in_turn_loses_nothing() {
    let cluster = LocalCluster::up(8);
    cluster.create_topic("lines", 4);
    cluster.create_topic("http", 4);
    let (lines, http) = load::during(&cluster.endpoints(), "http", 4, 4, |progress| {
        let publisher = FilePublisher::start(&cluster, "lines", "file");
        for vertex in cluster.vertices() {
            progress.wait_for_acks(STRIDE, seconds(60));
            cluster.kill(vertex);
            // All partitions accept messages while one peer is down.
            progress.wait_for_acks(STRIDE, seconds(60));
            cluster.start(vertex);
        }
        progress.wait_for_acks(STRIDE, seconds(60));
        publisher.finish()
    });
    assert!(lines.len() > 1000, "only {} lines while peers were killed", lines.len());
    let _ = cluster.check("http", 4, &http, &[0, 3, 6]);
    let _ = cluster.check("lines", 4, &lines, &[1, 4, 7]);
}

#[test]
fn killing_all_peers_at_once_loses_nothing_and_keeps_offsets() {
    let cluster = LocalCluster::up(5);
    cluster.create_topic("http", 3);
    let (before, acked) = load::during(&cluster.endpoints(), "http", 3, 6, |progress| {
        let mut before = Vec::new();
        for _ in 0..2 {
            progress.wait_for_acks(STRIDE, seconds(60));
            before.push(cluster.read(1, "http", 3));
            cluster.stop_all(true);
            cluster.start_all();
        }
        progress.wait_for_acks(STRIDE, seconds(60));
        before
    });
    let after = cluster.check("http", 3, &acked, &[0, 4]);
    for (number, reading) in before.iter().enumerate() {
        check(&format!("before kill {number}"), &[], reading);
        for (partition, messages) in reading {
            assert_eq!(
                messages[..],
                after[partition][..messages.len()],
                "partition {partition}, kill {number}"
            );
        }
    }
}

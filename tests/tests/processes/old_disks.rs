//! Data directories that went back in time, as volumes from snapshots do.

use std::path::{Path, PathBuf};
use std::process::Command;

use hcube_tests::losses::{OFFSET_JUMP, assert_listed};
use hcube_tests::{Acked, LocalCluster, Shape, eventually, program, seconds};

use crate::recovery::{
    accept_losses, assert_delivered, assert_no_loss, assert_stored, has_finding, listed_losses, publish,
    start_unready, try_publish,
};

const PARTITIONS: u16 = 2;

fn cluster_with_topic() -> LocalCluster {
    let cluster = LocalCluster::start_with(Shape { peers: 3, slots: 4, replication: 3 }, |_| {});
    cluster.create_topic("t", PARTITIONS);
    cluster
}

/// Publishes three messages to each partition.
fn publish_round(cluster: &LocalCluster, vertex: u16, name: &str) -> Vec<Acked> {
    let one = |number| publish(cluster, vertex, "t", number % PARTITIONS, &format!("{name}-{number}"));
    (0..3 * PARTITIONS).map(one).collect()
}

fn snapshot_dir(cluster: &LocalCluster, vertex: u16) -> PathBuf {
    cluster.dir().join(format!("snapshot-{vertex}"))
}

fn copy(from: &Path, to: &Path) {
    let mut command = Command::new("cp");
    command.args(["-a", "--sparse=always"]).args([from, to]);
    let _ = program::run(command).ok();
}

/// Copies the data of a stopped peer.
fn copy_data(cluster: &LocalCluster, vertex: u16) {
    copy(&cluster.data_dir(vertex), &snapshot_dir(cluster, vertex));
}

fn take_snapshot(cluster: &LocalCluster, vertex: u16) {
    cluster.wait_replicas_equal("t", PARTITIONS);
    cluster.stop(vertex);
    copy_data(cluster, vertex);
    cluster.start(vertex);
}

fn restore(cluster: &LocalCluster, vertex: u16) {
    cluster.wipe(vertex);
    copy(&snapshot_dir(cluster, vertex), &cluster.data_dir(vertex));
}

fn wait_for_reported_loss(cluster: &LocalCluster) {
    eventually("the finding data-lost", seconds(60), || has_finding(cluster, "data-lost").then_some(()));
}

#[test]
fn an_old_disk_catches_up_while_the_other_peers_run() {
    let cluster = cluster_with_topic();
    let node = cluster.node_id(2);
    take_snapshot(&cluster, 2);
    let mut acked = publish_round(&cluster, 0, "before");
    assert_stored(&cluster, "t", PARTITIONS, &acked);
    cluster.stop(2);
    restore(&cluster, 2);
    cluster.start(2);
    let process = cluster.process(2);

    acked.extend(publish_round(&cluster, 2, "after"));
    assert_stored(&cluster, "t", PARTITIONS, &acked);
    assert!(acked.iter().all(|message| message.offset < 6), "a partition has a hole: {acked:?}");
    assert_no_loss(&cluster);
    assert!(process.runs(), "the peer ended");
    assert_eq!(cluster.node_id(2), node);
}

#[test]
fn an_old_disk_and_a_peer_that_is_behind_wait_for_the_third_peer() {
    let cluster = cluster_with_topic();
    let mut acked = publish_round(&cluster, 0, "first");
    take_snapshot(&cluster, 1);
    acked.extend(publish_round(&cluster, 0, "second"));
    assert_stored(&cluster, "t", PARTITIONS, &acked);
    cluster.stop(2);
    acked.extend(publish_round(&cluster, 0, "third"));
    cluster.stop_all(true);

    // Only peer 0 has the third round now.
    restore(&cluster, 1);
    start_unready(&cluster, 1);
    start_unready(&cluster, 2);
    let early = try_publish(&cluster, 1, "t", 0, "too early");
    assert!([503, 504].contains(&early.status), "{early}");
    let path = format!("/v1/topics/t/messages?partition=0&from=0&replica={}", cluster.label(1));
    let pulled = cluster.get(1, &path);
    assert!([503, 504].contains(&pulled.status), "the untrusted replica has responded: {pulled}");

    cluster.start(0);
    acked.extend(publish_round(&cluster, 1, "fourth"));
    assert_stored(&cluster, "t", PARTITIONS, &acked);
    assert_no_loss(&cluster);
}

#[test]
fn disks_of_different_ages_continue_with_the_newest_and_report_the_loss() {
    let cluster = cluster_with_topic();
    let mut kept = Vec::new();
    for vertex in [0, 2, 1] {
        let round = publish_round(&cluster, 0, &format!("snapshot-{vertex}"));
        assert_delivered(&cluster, "t", &round);
        kept.extend(round);
        take_snapshot(&cluster, vertex);
    }
    let lost = publish_round(&cluster, 0, "lost");
    assert_delivered(&cluster, "t", &lost);
    cluster.stop_all(true);
    cluster.vertices().for_each(|vertex| restore(&cluster, vertex));
    cluster.start_all();

    let new = publish_round(&cluster, 0, "new");
    assert!(new.iter().all(|message| message.offset >= OFFSET_JUMP), "{new:?}");
    kept.extend(new.clone());
    assert_stored(&cluster, "t", PARTITIONS, &kept);
    assert_delivered(&cluster, "t", &new);

    wait_for_reported_loss(&cluster);
    assert_listed(&listed_losses(&cluster), "old-disks", "t", &lost);
    assert_listed(&accept_losses(&cluster), "old-disks", "t", &lost);
    assert_stored(&cluster, "t", PARTITIONS, &kept);
}

#[test]
fn a_peer_with_a_lost_history_is_replaced_and_the_loss_is_reported() {
    let cluster = cluster_with_topic();
    let mut kept = publish_round(&cluster, 0, "first");
    assert_stored(&cluster, "t", PARTITIONS, &kept);
    cluster.stop_all(false);
    copy_data(&cluster, 1);
    copy_data(&cluster, 2);
    cluster.start_all();
    let lost = publish_round(&cluster, 0, "lost");
    assert_stored(&cluster, "t", PARTITIONS, &[&kept[..], &lost].concat());
    cluster.stop_all(false);

    // The two snapshots are of the same instant, so their peers cannot notice the loss.
    for vertex in [1, 2] {
        restore(&cluster, vertex);
        start_unready(&cluster, vertex);
    }
    kept.extend(publish_round(&cluster, 1, "second"));
    cluster.start(0);

    wait_for_reported_loss(&cluster);
    assert_stored(&cluster, "t", PARTITIONS, &kept);
    assert_listed(&listed_losses(&cluster), "fork", "t", &lost);
    assert_listed(&accept_losses(&cluster), "fork", "t", &lost);
}

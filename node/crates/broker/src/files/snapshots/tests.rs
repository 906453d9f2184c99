//! Tests of the installation of snapshots.

use std::collections::BTreeSet;

use super::*;
use crate::peer::tests::{TestCluster, batch, publish};

#[test]
fn a_replica_that_lacks_records_does_not_report_them_as_deleted() {
    let mut cluster = TestCluster::new(3);
    let topic = cluster.create_topic("orders");
    let (shard, leader) = cluster.slot_of(&topic);
    let fetch = |node| Request::FetchRecords { node, shard, partition: (topic.id, 0), from: 0, end: 1 };
    assert_eq!(cluster.request(leader, fetch(leader)).result, Err(Error::ReplicaNotFound));
    cluster.request(leader, publish(&topic, batch(1, 0, 1))).result.unwrap();
    assert_eq!(cluster.request(leader, fetch(NodeId(9))).result, Err(Error::ReplicaNotFound));
}

#[test]
fn a_snapshot_frees_the_files_that_it_replaces_without_a_further_write() {
    let mut cluster = TestCluster::new(3);
    let topic = cluster.create_topic("orders");
    let (shard, leader) = cluster.slot_of(&topic);
    let follower = cluster.follower(shard);
    let replicas = &mut cluster.peers.get_mut(&follower).unwrap().kernel.replicas;
    let replica = &replicas.slots()[&shard];
    let id = SortedFileId { shard, replica: replica.replica, generation: 1 };

    let empty = SnapshotData { state: replica.slot.encode(), files: Vec::new() };
    replicas.move_records(
        shard,
        0,
        &BTreeSet::new(),
        Some(SortedFileMeta { id, bytes: 1, batch_bytes: 1, crc: 0 }),
    );

    cluster.isolated.insert(follower);
    cluster.request(leader, publish(&topic, batch(1, 0, 1))).result.unwrap();
    let replicas = &mut cluster.peers.get_mut(&leader).unwrap().kernel.replicas;
    let index = replicas.shards().indexes(shard).unwrap().applied;
    replicas.set_base(shard, index, empty);
    cluster.isolated.clear();
    cluster.wait_until(|cluster| {
        cluster.peers[&follower].kernel.replicas.shards().indexes(shard).unwrap().base == index
    });
    assert_eq!(cluster.removed_files, [id]);
}

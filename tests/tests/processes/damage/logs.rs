//! Damage in the logs of several peers costs only the entries without any good copy.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use hcube_tests::losses::{assert_listed, ranges};
use hcube_tests::{Acked, LocalCluster, Shape, eventually, seconds};
use serde_json::{Value, json};

use super::administer;
use crate::recovery::{
    accept_losses, assert_delivered, assert_no_loss, assert_stored, listed_losses, publish, start_unready,
    try_publish,
};

/// The frame of a single message begins less than this many bytes before its value.
const FRAME_START_BYTES: u64 = 170;

fn cluster_of(peers: u16, slots: u16) -> LocalCluster {
    LocalCluster::start_with(Shape { peers, slots, replication: 3 }, |_| {})
}

/// The segment of a peer's log that has this text, and the position of the text.
fn find(cluster: &LocalCluster, vertex: u16, text: &str) -> (File, u64) {
    let search = |entry: fs::DirEntry| {
        let file = File::options().read(true).write(true).open(entry.path()).ok()?;
        let mut start = vec![0; 1 << 20];
        let count = file.read_at(&mut start, 0).unwrap();
        let at = start[..count].windows(text.len()).position(|window| window == text.as_bytes())?;
        Some((file, at as u64))
    };
    let found = fs::read_dir(cluster.data_dir(vertex).join("log")).unwrap().flatten().find_map(search);
    found.unwrap_or_else(|| panic!("the log of peer {vertex} lacks {text}"))
}

fn flip_bit(cluster: &LocalCluster, vertex: u16, text: &str) {
    let (file, at) = find(cluster, vertex, text);
    file.write_all_at(&[text.as_bytes()[0] ^ 1], at).unwrap();
}

/// A peer stores where its shards end a few times a second. Damage behind that position could hide entries of any shard.
fn wait_for_stored_ends() {
    std::thread::sleep(seconds(1));
}

/// Publishes messages to partition 0, each in an entry of its own.
fn publish_each(cluster: &LocalCluster, topic: &str, name: &str, count: u32) -> Vec<Acked> {
    (0..count).map(|number| publish(cluster, 0, topic, 0, &format!("{name}-{number:02}"))).collect()
}

#[test]
fn copies_of_a_batch_with_damage_in_different_messages_are_combined() {
    let cluster = cluster_of(3, 1);
    cluster.create_topic("t", 1);
    cluster.create_topic("other", 1);
    let message = |offset| Acked { partition: 0, offset, value: format!("batched-{offset:03}{:.<100}", "") };
    let batch: Vec<_> = (0..900).map(message).collect();
    let lines: Vec<_> = batch.iter().map(|message| json!({ "value": message.value }).to_string()).collect();
    let _ = cluster.post(0, "t", "application/x-ndjson", lines.join("\n")).expect(200);
    let later = publish_each(&cluster, "other", "later", 5);
    assert_stored(&cluster, "other", 1, &later);
    cluster.stop_all(false);
    for vertex in cluster.vertices() {
        flip_bit(&cluster, vertex, &batch[150 + 300 * usize::from(vertex)].value);
    }
    cluster.start_all();

    assert_no_loss(&cluster);
    assert_stored(&cluster, "t", 1, &batch);
    assert_stored(&cluster, "other", 1, &later);
}

#[test]
fn an_entry_without_a_good_copy_becomes_a_hole_in_its_partition_only() {
    let cluster = cluster_of(3, 1);
    cluster.create_topic("t", 1);
    cluster.create_topic("other", 1);
    let mut kept = publish_each(&cluster, "t", "before", 5);
    let mut others = publish_each(&cluster, "other", "later", 5);
    assert_delivered(&cluster, "t", &kept);
    assert_stored(&cluster, "other", 1, &others);
    cluster.stop_all(false);
    // The last message of its partition, whose offset would be the next one again.
    let lost = kept.pop().unwrap();
    cluster.vertices().for_each(|vertex| flip_bit(&cluster, vertex, &lost.value));
    cluster.start_all();

    let hole = json!({ "topic": "t", "partition": 0, "first_offset": 4, "end_offset": 5, "exact": true });
    assert_eq!(ranges(&listed_losses(&cluster), "damage"), [&hole]);
    assert_eq!(ranges(&accept_losses(&cluster), "damage"), [&hole]);

    let new = publish_each(&cluster, "t", "new", 2);
    assert_eq!(new[0].offset, 5);
    assert_stored(&cluster, "t", 1, &[&kept[..], &new].concat());
    others.extend(publish_each(&cluster, "other", "new", 1));
    assert_eq!(others[5].offset, 5);
    assert_stored(&cluster, "other", 1, &others);
    assert_delivered(&cluster, "t", &new);
}

#[test]
fn the_loss_of_the_newest_entry_of_a_slot_is_reported() {
    let cluster = cluster_of(3, 4);
    cluster.create_topic("t", 2);
    let mut kept = Vec::new();
    let mut publish_to_both = |name: &str| {
        kept.extend(
            (0..2).map(|partition| publish(&cluster, 0, "t", partition, &format!("{name}-{partition}"))),
        );
    };
    publish_to_both("first");
    cluster.wait_replicas_equal("t", 2);
    cluster.stop(2);
    publish_to_both("second");
    // The damaged part must have no entries of other shards, so no publisher registers here.
    let publish_plainly = |partition, value: &str| {
        let ack = try_publish(&cluster, 0, "t", partition, value).expect(200).json();
        Acked { partition, offset: ack["offset"].as_u64().unwrap(), value: value.to_owned() }
    };
    wait_for_stored_ends();
    let lost = publish_plainly(0, "newest");
    wait_for_stored_ends();
    kept.extend((0..5).map(|number| publish_plainly(1, &format!("other-slot-{number}"))));
    wait_for_stored_ends();
    cluster.stop_all(true);
    // No header remains that names the slot.
    for vertex in [0, 1] {
        let (file, first) = find(&cluster, vertex, &lost.value);
        let (_, next) = find(&cluster, vertex, "other-slot-0");
        let zeros = vec![0; usize::try_from(next - first).unwrap()];
        file.write_all_at(&zeros, first - FRAME_START_BYTES).unwrap();
    }
    cluster.vertices().for_each(|vertex| start_unready(&cluster, vertex));

    assert_listed(&listed_losses(&cluster), "damage", "t", std::slice::from_ref(&lost));
    let _ = accept_losses(&cluster);
    let new = publish(&cluster, 0, "t", 0, "new");
    assert!(new.offset > lost.offset, "{new:?} after {lost:?}");
    kept.push(new);
    assert_stored(&cluster, "t", 2, &kept);
}

#[test]
fn idle_slots_keep_working_after_large_damage_at_two_peers() {
    const SLOTS: u16 = 16;
    let cluster = cluster_of(3, SLOTS);
    cluster.create_topic("idle", SLOTS);
    cluster.create_topic("busy", 1);
    let large = |number| publish(&cluster, 0, "busy", 0, &format!("large-{number:02}{:.<20000}", ""));
    let busy: Vec<_> = (0..30).map(large).collect();
    assert_stored(&cluster, "busy", 1, &busy);
    wait_for_stored_ends();
    cluster.stop_all(true);
    for (vertex, text) in [(0, "large-05"), (1, "large-18")] {
        let (file, at) = find(&cluster, vertex, text);
        file.write_all_at(&vec![0; 64 << 10], at).unwrap();
    }
    cluster.start_all();

    for partition in 0..SLOTS {
        assert_eq!(publish(&cluster, 2, "idle", partition, "first").offset, 0, "partition {partition}");
    }
    assert_no_loss(&cluster);
    assert_stored(&cluster, "busy", 1, &busy);
}

#[test]
fn an_entry_that_all_voters_have_lost_is_restored_from_a_read_replica() {
    let cluster = cluster_of(4, 1);
    cluster.create_topic("t", 1);
    let _ = administer(&cluster, &["topic", "alter", "t", "--read-replicas", "1"]).ok();
    let replicas: Vec<Value> = eventually("four replicas in sync", seconds(60), || {
        let replicas = cluster.describe(0, "t")["partitions"][0]["replicas"].as_array()?.clone();
        (replicas.iter().filter(|replica| replica["in_sync"] == true).count() == 4).then_some(replicas)
    });
    let mut acked = publish_each(&cluster, "t", "before", 10);
    assert_stored(&cluster, "t", 1, &acked);
    cluster.stop_all(false);
    for voter in replicas.iter().filter(|replica| replica["votes"] == true) {
        flip_bit(&cluster, cluster.vertex(voter["label"].as_str().unwrap()), &acked[4].value);
    }
    cluster.start_all();

    assert_no_loss(&cluster);
    acked.extend(publish_each(&cluster, "t", "after", 3));
    assert_stored(&cluster, "t", 1, &acked);
}

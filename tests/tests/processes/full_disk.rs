//! A full disk, simulated by a small tmpfs under a peer's data directory.

#![allow(clippy::unwrap_used, reason = "a test; clippy only excuses functions marked as such")]

use hcube_tests::history::{check, value};
use hcube_tests::tmpfs::Tmpfs;
use hcube_tests::{Acked, HttpResponse, LocalCluster, Shape, eventually, seconds};
use reqwest::Method;
use serde_json::json;

use crate::recovery::{assert_stored, publish};

/// A few hundred of these messages fill the disk.
const MESSAGE_BYTES: usize = 256 << 10;
/// Less than the largest message, which includes the header `content-type`.
const LARGE_MESSAGE_BYTES: usize = 1000 << 10;
/// Room for six segments of `hcube local` (16 MiB each), so that flushes into sorted files start.
const SMALL_MIB: u32 = 100;
const LARGE_MIB: u32 = 200;

/// Publishes until the peer refuses, and returns the refusal.
fn fill(cluster: &LocalCluster, topic: &str, acked: &mut Vec<Acked>) -> HttpResponse {
    let padding = "x".repeat(MESSAGE_BYTES);
    for _ in 0..4 * LARGE_MIB {
        let value = value(&padding, acked.len() as u64);
        let response = cluster.post(0, topic, "text/plain", value.clone());
        if response.status != 200 {
            return response;
        }
        let offset = response.json()["offset"].as_u64().expect("an acknowledgement has an offset");
        acked.push(Acked { partition: 0, offset, value });
    }
    panic!("{} messages fit into {LARGE_MIB} MiB", acked.len())
}

fn wait_for_space(cluster: &LocalCluster, topic: &str) {
    eventually("free disk space", seconds(60), || {
        let response = cluster.post(0, topic, "text/plain", "space#0");
        if response.status != 507 {
            let _ = response.expect(200);
            return Some(());
        }
        None
    });
}

#[test]
fn a_full_disk_refuses_publishes_and_serves_reads() {
    let mut disk = None;
    let shape = Shape { peers: 1, slots: 4, replication: 1 };
    let cluster = LocalCluster::start_with(shape, |dir| disk = Tmpfs::mount(&dir.join("peer-0"), SMALL_MIB));
    let Some(disk) = disk else { return };
    cluster.create_topic("first", 1);
    cluster.create_topic("second", 1);
    let pull =
        |request| cluster.send_json(Method::POST, 0, "/v1/topics/second/groups/workers/pull", &request);
    let _ = cluster.post(0, "second", "text/plain", "job#0").expect(200);
    let lease = pull(json!({})).expect(200).json()["lease"].clone();
    let process = cluster.process(0);

    let mut acked = Vec::new();
    let refused = fill(&cluster, "first", &mut acked).expect_problem(507, "disk-full");
    assert!(refused.header("retry-after").is_some(), "{refused}");
    assert!(acked.len() > 100, "only {} messages fitted", acked.len());
    check("while the disk is full", &acked, &cluster.read(0, "first", 1));
    assert!(process.runs(), "the peer ended");
    let metrics = cluster.get(0, "/metrics").expect(200).text();
    assert!(metrics.contains("\nhcube_disk_full 1\n"), "{metrics}");

    // The outcomes of a busy consumer would fill the space that the deletion of a topic needs.
    let _ = pull(json!({ "renew": [lease] })).expect_problem(507, "disk-full");
    assert!(process.runs(), "the peer ended");

    // The peer starts on the full disk and has kept all messages.
    cluster.kill(0);
    cluster.start(0);
    check("after a restart on the full disk", &acked, &cluster.read(0, "first", 1));
    let _ = fill(&cluster, "first", &mut acked).expect_problem(507, "disk-full");

    // Deleting a topic frees space.
    let _ = cluster.send(cluster.request(Method::DELETE, 0, "/v1/topics/first")).expect(204);
    wait_for_space(&cluster, "second");
    let _ = pull(json!({})).expect(200);

    // Enlarging the disk works as well.
    cluster.create_topic("third", 1);
    let mut acked = Vec::new();
    let _ = fill(&cluster, "third", &mut acked).expect_problem(507, "disk-full");
    disk.resize(LARGE_MIB);
    wait_for_space(&cluster, "second");
    check("in the end", &acked, &cluster.read(0, "third", 1));

    // The process has to end before the tmpfs is unmounted.
    drop(cluster);
    drop(disk);
}

/// Whether a peer reports that its disk is full.
fn is_full(cluster: &LocalCluster, vertex: u16) -> bool {
    cluster.get(vertex, "/metrics").expect(200).text().contains("\nhcube_disk_full 1\n")
}

#[test]
fn a_topic_can_be_deleted_after_many_clients_filled_the_disk() {
    let mut disk = None;
    let shape = Shape { peers: 1, slots: 4, replication: 1 };
    let cluster = LocalCluster::start_with(shape, |dir| disk = Tmpfs::mount(&dir.join("peer-0"), SMALL_MIB));
    let Some(disk) = disk else { return };
    cluster.create_topic("kept", 1);
    for _ in 0..3 {
        cluster.create_topic("big", 4);
        // Messages in flight when the disk becomes full still have to be written, and the deletion behind them.
        let fill = || {
            let message = "x".repeat(LARGE_MESSAGE_BYTES);
            let publish = |_: &u32| cluster.post(0, "big", "text/plain", message.as_str()).status == 200;
            let published = (0..LARGE_MIB).take_while(publish).count();
            assert!(published < LARGE_MIB as usize, "the disk did not become full");
            published
        };
        let published: usize = std::thread::scope(|scope| {
            let clients: Vec<_> = (0..16).map(|_| scope.spawn(fill)).collect();
            clients.into_iter().map(|client| client.join().unwrap()).sum()
        });
        assert!(published > 0, "no message was accepted");
        let _ = cluster.send(cluster.request(Method::DELETE, 0, "/v1/topics/big")).expect(204);
        wait_for_space(&cluster, "kept");
    }
    drop(cluster);
    drop(disk);
}

#[test]
fn one_full_disk_among_three_stops_neither_the_others_nor_deletions() {
    let mut disk = None;
    let cluster = LocalCluster::start_with(Shape::of(3), |dir| {
        disk = Tmpfs::mount(&dir.join("peer-00"), SMALL_MIB);
    });
    let Some(disk) = disk else { return };
    cluster.create_topic("kept", 4);
    cluster.create_topic("big", 4);
    let message = "x".repeat(LARGE_MESSAGE_BYTES);
    // Returns how many of the partitions accept a message. The full peer leads the others.
    let publish = || {
        let path = |partition: u16| format!("/v1/topics/big/messages?partition={partition}");
        let send = |partition: &u16| {
            let request =
                cluster.request(Method::POST, 1, &path(*partition)).header("content-type", "text/plain");
            cluster.send(request.body(message.clone())).status == 200
        };
        (0..4).filter(send).count()
    };
    let mut rounds = 0..LARGE_MIB;
    assert!(rounds.any(|_| publish() > 0 && is_full(&cluster, 0)), "the disk did not become full");
    let accepted: usize = (0..20).map(|_| publish()).sum();
    assert!(accepted >= 20, "the other peers accepted {accepted} messages");

    // The full peer follows the metadata and frees the space of the topic.
    let _ = cluster.send(cluster.request(Method::DELETE, 0, "/v1/topics/big")).expect(204);
    eventually("free disk space", seconds(60), || (!is_full(&cluster, 0)).then_some(()));
    for partition in 0..4 {
        let path = format!("/v1/topics/kept/messages?partition={partition}");
        eventually("all partitions to accept messages", seconds(60), || {
            (cluster.send(cluster.request(Method::POST, 0, &path).body("kept")).status == 200).then_some(())
        });
    }
    cluster.wait_replicas_equal("kept", 4);
    drop(cluster);
    drop(disk);
}

/// Fills the disk of a follower until it is far behind, and frees it by this request.
fn assert_follower_freed_by(method: Method, path: &str) {
    let mut disk = None;
    let shape = Shape { peers: 3, slots: 1, replication: 3 };
    let cluster = LocalCluster::start_with(shape, |dir| disk = Tmpfs::mount(&dir.join("peer-01"), SMALL_MIB));
    let Some(disk) = disk else { return };
    cluster.create_topic("kept", 1);
    cluster.create_topic("big", 1);
    if cluster.leader("big", 0) == 1 {
        cluster.stop(1);
        cluster.start(1);
    }
    let message = "x".repeat(LARGE_MESSAGE_BYTES);
    let mut acked = Vec::new();
    for number in 0..SMALL_MIB * 3 / 2 {
        let _ = publish(&cluster, 0, "big", 0, &message);
        // Each segment has a message that stays.
        if number % 10 == 0 {
            acked.push(publish(&cluster, 0, "kept", 0, &value("kept", number.into())));
        }
    }
    eventually("a full disk", seconds(60), || is_full(&cluster, 1).then_some(()));

    let deleted = cluster.send(cluster.request(method, 0, path));
    assert!(deleted.status < 300, "{deleted}");
    eventually("free disk space", seconds(90), || (!is_full(&cluster, 1)).then_some(()));
    acked.push(publish(&cluster, 0, "kept", 0, "after"));
    assert_stored(&cluster, "kept", 1, &acked);
    drop(cluster);
    drop(disk);
}

#[test]
fn deleting_a_topic_frees_the_disk_of_a_follower_that_is_behind() {
    assert_follower_freed_by(Method::DELETE, "/v1/topics/big");
}

#[test]
fn deleting_messages_frees_the_disk_of_a_follower_that_is_behind() {
    assert_follower_freed_by(Method::POST, "/v1/topics/big/purge");
}

//! Tests with several nodes in one process, over loopback and real disks, without HTTP.

mod addresses;
mod cluster;
mod links;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hcube_broker::start;
use hcube_core::feature;
use hcube_core::ids::{ClusterId, Incarnation, NodeId};
use hcube_core::topic::slot_of;
use hcube_log::disk::LockError;
use hcube_metadata::{Change, Changed, Meta};
use hcube_node::{BootstrapError, BootstrapParams, Config, EngineError, Handle, Node, NodeStartError};
use hcube_protocol::request::{Pull, StartPosition, TopicRef};
use hcube_protocol::{Error, Request};

use cluster::{
    NodeCluster, REQUEST_TIMEOUT_MS, TIMEOUT, change, contents, create, eventually, publish, refused_links,
    settled,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_readable_on_every_peer_and_survive_a_full_restart() {
    let mut cluster = NodeCluster::bootstrapped(3).await;
    let topic = create(&cluster.handle(0).await, "events", 3).await;
    for round in 0..4 {
        for vertex in 0..3 {
            let handle = cluster.handle(vertex).await;
            let partition = u16::try_from(vertex).unwrap();
            publish(&handle, &topic, partition, round.into(), vec![round; 10]).await;
        }
    }
    let expected: Vec<_> = (0..4).map(|round| (round, 10)).collect();
    for lap in 0..2 {
        for vertex in 0..3 {
            let handle = cluster.handle(vertex).await;
            for partition in 0..3 {
                let found = contents(&handle, &topic, partition, None).await.unwrap();
                assert_eq!(found, expected, "lap {lap}, vertex {vertex}, partition {partition}");
            }
        }
        for vertex in 0..3 {
            cluster.stop(vertex).await;
        }
        for vertex in 0..3 {
            cluster.start(vertex).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publishing_continues_without_one_peer_and_no_acknowledged_record_is_lost() {
    let mut cluster = NodeCluster::encrypted(3).await;
    let topic = create(&cluster.handle(1).await, "events", 4).await;
    let mut count = 0;
    for target in 0..3 {
        cluster.kill(target);
        let client = cluster.handle((target + 1) % 3).await;
        for _ in 0..5 {
            for partition in 0..4 {
                publish(&client, &topic, partition, count.into(), vec![count; 3]).await;
            }
            count += 1;
        }
        cluster.start(target).await;
        let back = cluster.handle(target).await;
        // The replica of the restarted peer catches up.
        for partition in 0..4 {
            eventually("the replica catches up", async || {
                let found = contents(&back, &topic, partition, Some(back.node())).await.ok()?;
                (found.len() == usize::from(count)).then_some(())
            })
            .await;
        }
    }
    for vertex in 0..3 {
        cluster.kill(vertex);
    }
    for vertex in 0..3 {
        cluster.start(vertex).await;
    }
    let expected: Vec<_> = (0..count).map(|value| (value, 3)).collect();
    for partition in 0..4 {
        let handle = cluster.handle(usize::from(partition) % 3).await;
        assert_eq!(contents(&handle, &topic, partition, None).await.unwrap(), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_move_to_sorted_files_and_reach_a_peer_that_was_away() {
    const RECORDS: u8 = 160;
    const BYTES: usize = 500_000;
    let mut cluster = NodeCluster::encrypted(3).await;
    let topic = create(&cluster.handle(0).await, "large", 1).await;
    cluster.kill(2);
    let handle = cluster.handle(0).await;
    for value in 0..RECORDS {
        publish(&handle, &topic, 0, value.into(), vec![value; BYTES]).await;
    }
    let files_of = |name: &str, vertex: usize| {
        let entries = std::fs::read_dir(cluster.config(vertex).data_dir.join(name));
        // Recycled files have the suffix `.tmp`.
        let is_in_use =
            |entry: &std::fs::DirEntry| entry.path().extension().is_some_and(|suffix| suffix != "tmp");
        entries.map_or(0, |entries| entries.flatten().filter(is_in_use).count())
    };
    eventually("segments are sorted and not needed any more", async || {
        (files_of("sorted", 0) > 0 && files_of("log", 0) <= 5).then_some(())
    })
    .await;
    let expected: Vec<_> = (0..RECORDS).map(|value| (value, BYTES)).collect();
    assert_eq!(contents(&handle, &topic, 0, Some(handle.node())).await.unwrap(), expected);

    cluster.start(2).await;
    let back = cluster.handle(2).await;
    eventually("the snapshot with its files arrives", async || {
        let found = contents(&back, &topic, 0, Some(back.node())).await.ok()?;
        (found == expected).then_some(())
    })
    .await;
    for vertex in 0..3 {
        cluster.stop(vertex).await;
    }
    for vertex in 0..3 {
        cluster.start(vertex).await;
    }
    for vertex in 0..3 {
        let handle = cluster.handle(vertex).await;
        assert_eq!(contents(&handle, &topic, 0, Some(handle.node())).await.unwrap(), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn founder_that_was_offline_joins_when_it_starts() {
    let mut cluster = NodeCluster::unbound(3).await;
    let params = cluster.params();
    cluster.stop(2).await;
    cluster.node(0).bootstrap(params).await.unwrap();
    let topic = create(&cluster.handle(0).await, "early", 1).await;
    publish(&cluster.handle(1).await, &topic, 0, 0, vec![7]).await;
    cluster.start(2).await;
    let late = cluster.handle(2).await;
    assert_eq!(late.cluster(), cluster.id);
    let meta = late.wait_for_meta(|meta| meta.topic(&topic.name).is_some());
    tokio::time::timeout(TIMEOUT, meta).await.unwrap().unwrap();
    assert_eq!(contents(&late, &topic, 0, None).await.unwrap(), [(7, 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_is_idempotent_and_refuses_another_cluster() {
    let cluster = NodeCluster::bootstrapped(3).await;
    let params = cluster.params();
    for vertex in 0..3 {
        let again = cluster.node(vertex).bootstrap(params.clone()).await.unwrap();
        assert_eq!(again.cluster(), cluster.id);
    }
    let other = BootstrapParams { cluster: ClusterId(43), ..params.clone() };
    assert!(matches!(cluster.node(1).bootstrap(other).await, Err(BootstrapError::Membership(_))));
    let uneven = BootstrapParams { slots: 3, ..params };
    assert!(matches!(cluster.node(1).bootstrap(uneven).await, Err(BootstrapError::Genesis(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_not_a_founder_does_not_bootstrap() {
    let cluster = NodeCluster::unbound(2).await;
    let mut params = cluster.params();
    params.founders[0].incarnation = Incarnation(99);
    assert!(matches!(cluster.node(0).bootstrap(params).await, Err(BootstrapError::Membership(_))));
    assert!(cluster.node(0).handle().is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_node_on_the_same_directory_is_refused() {
    let cluster = NodeCluster::unbound(1).await;
    let second = Config { peer_listen: "127.0.0.1:0".parse().unwrap(), ..cluster.config(0).clone() };
    let error = Node::start(second).await.unwrap_err();
    assert!(matches!(error, NodeStartError::Lock(LockError::InUse { .. })), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_of_another_directory_is_refused() {
    let mut cluster = NodeCluster::bootstrapped(2).await;
    for vertex in 0..2 {
        cluster.stop(vertex).await;
    }
    let (one, two) = (cluster.config(0).data_dir.clone(), cluster.config(1).data_dir.clone());
    std::fs::copy(one.join("identity"), two.join("identity")).unwrap();
    assert!(Node::start(cluster.config(1).clone()).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_request_releases_its_resources() {
    let cluster = NodeCluster::bootstrapped(1).await;
    let handle = cluster.handle(0).await;
    let topic = create(&handle, "quiet", 1).await;
    publish(&handle, &topic, 0, 0, vec![1]).await;
    let poll = Request::Pull(Pull {
        topic: topic.clone(),
        partition: 0,
        from: StartPosition::Offset(1),
        max_records: 10,
        max_bytes: 1 << 20,
        wait_ms: 60_000,
        replica: None,
        leader: false,
        isolation: Default::default(),
        may_lag: false,
    });
    let waiting = handle.request(poll.clone(), 70_000);
    assert!(tokio::time::timeout(Duration::from_millis(100), waiting).await.is_err());
    assert_eq!(handle.requests_in_flight(), 0);
    tokio::time::timeout(TIMEOUT, handle.wait_for_status(|status| status.calls == 0)).await.unwrap().unwrap();
    // A pending poll returns when a record arrives.
    let publishing = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        publish(&handle, &topic, 0, 1, vec![2]).await
    };
    let (woken, _) = tokio::join!(handle.request(poll, 70_000), publishing);
    assert!(woken.result.is_ok(), "{woken:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pending_requests_of_a_killed_node_have_an_unknown_outcome() {
    let mut cluster = NodeCluster::bootstrapped(3).await;
    let handle = cluster.handle(0).await;
    let topic = create(&handle, "events", 1).await;
    cluster.kill(1);
    cluster.kill(2);
    let alone = handle.wait_for_status(|status| status.links.is_empty());
    tokio::time::timeout(TIMEOUT, alone).await.unwrap().unwrap();
    let (client, name, id) = (handle.clone(), topic.name.clone(), topic.id);
    // Without a majority the request stays pending.
    let waiting =
        tokio::spawn(
            async move { client.request(Request::DeleteTopic { name, id }, REQUEST_TIMEOUT_MS).await },
        );
    eventually("the request is in flight", async || (handle.requests_in_flight() > 0).then_some(())).await;
    cluster.kill(0);
    let reply = tokio::time::timeout(TIMEOUT, waiting).await.unwrap().unwrap();
    assert_eq!(reply.result, Err(Error::OutcomeUnknown));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_shuts_down_refuses_requests() {
    let mut cluster = NodeCluster::bootstrapped(1).await;
    let handle = cluster.handle(0).await;
    let topic = create(&handle, "events", 1).await;
    cluster.stop(0).await;
    let request = Request::DeleteTopic { name: topic.name, id: topic.id };
    let reply = handle.request(request, REQUEST_TIMEOUT_MS).await;
    assert_eq!(reply.result, Err(Error::Overloaded));
}

/// Publishes to every partition in turn until `stop` is set. Returns the number of records per partition.
async fn publish_on(handle: Handle, topic: TopicRef, partitions: u16, stop: Arc<AtomicBool>) -> u8 {
    for count in 0..=u8::MAX {
        if stop.load(Ordering::Relaxed) {
            return count;
        }
        for partition in 0..partitions {
            publish(&handle, &topic, partition, count.into(), vec![count; 9]).await;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("too many records were published");
}

/// The reason why a node cannot start from its log.
async fn start_error(config: &Config) -> start::StartError {
    match Node::start(config.clone()).await {
        Err(NodeStartError::Engine(EngineError::Start(error))) => error,
        other => panic!("{other:?}"),
    }
}

fn replicas_on(meta: &Meta, node: NodeId) -> usize {
    meta.placement.iter().filter(|placement| placement.votes(node)).count()
}

/// Waits until a node's own replicas have every record of their partitions.
async fn assert_has_all_records(
    handle: &Handle,
    topic: &TopicRef,
    partitions: u16,
    expected: &[(u8, usize)],
) {
    let (meta, node) = (handle.meta(), handle.node());
    let slot = |partition| usize::from(slot_of(&topic.name, partition, meta.slots).0);
    let here: Vec<u16> = (0..partitions).filter(|p| meta.placement[slot(*p)].votes(node)).collect();
    assert!(!here.is_empty());
    for partition in here {
        eventually("the replica has everything", async || {
            let found = contents(handle, topic, partition, Some(node)).await.ok()?;
            (found == expected).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_joins_and_leaves_while_clients_publish() {
    let mut cluster = NodeCluster::encrypted(3).await;
    let client = cluster.handle(0).await;
    let topic = create(&client, "events", 8).await;
    let stop = Arc::new(AtomicBool::new(false));
    let publishing = tokio::spawn(publish_on(client.clone(), topic.clone(), 8, Arc::clone(&stop)));

    let vertex = cluster.add_unbound().await;
    let new = Change::AddMember(cluster.new_member(vertex, None));
    let Changed::Member(member) = change(&client, new.clone()).await else { panic!("a member") };
    assert_eq!(change(&client, new).await, Changed::Member(member.clone()));
    let joined = cluster.handle(vertex).await;
    assert_eq!((joined.node(), joined.cluster()), (member.node, cluster.id));
    // A fair share of 4 slots with 3 replicas on 4 peers.
    settled(&joined, "the new member gets its share of the slots", |meta| {
        replicas_on(meta, member.node) == 3
    })
    .await;
    // The node restarts without a genesis file.
    cluster.stop(vertex).await;
    cluster.start(vertex).await;
    let joined = cluster.handle(vertex).await;
    settled(&joined, "the restarted member has its share of the slots", |meta| {
        replicas_on(meta, member.node) == 3
    })
    .await;
    let far = contents(&joined, &topic, 0, None).await.unwrap();
    stop.store(true, Ordering::Relaxed);
    let count = publishing.await.unwrap();
    assert!(far.len() <= usize::from(count));
    let mut expected: Vec<_> = (0..count).map(|value| (value, 9)).collect();
    assert_has_all_records(&joined, &topic, 8, &expected).await;

    change(&client, Change::Drain { node: member.node }).await;
    publish(&joined, &topic, 0, count.into(), vec![count; 9]).await;
    // Polls a remote leader for the next record.
    let waiting = tokio::spawn({
        let (joined, topic) = (joined.clone(), topic.clone());
        async move { poll_until_error(&joined, &topic, u64::from(count) + 1).await }
    });
    let removed = change(&client, Change::RemoveMember { node: member.node }).await;
    assert_eq!(removed, Changed::Removed(member.node));
    let left = joined.wait_for_status(|status| status.removed && status.links.is_empty());
    tokio::time::timeout(TIMEOUT, left).await.expect("the removed node closes its links").unwrap();
    // Pending and new requests to the removed node fail at once.
    let at_once = Duration::from_millis(u64::from(REQUEST_TIMEOUT_MS) / 4);
    let error = tokio::time::timeout(at_once, waiting).await.expect("the pending request ends").unwrap();
    assert_eq!(error, Error::Removed);
    let error = tokio::time::timeout(at_once, contents(&joined, &topic, 0, None)).await;
    assert_eq!(error.expect("a new request fails at once"), Err(Error::Removed));
    let forgotten = client.wait_for_status(|status| !status.links.contains(&member.node));
    tokio::time::timeout(TIMEOUT, forgotten).await.expect("the other peers close their links to it").unwrap();
    settled(&client, "the other members settle", |meta| meta.members.len() == 3).await;
    for partition in 1..8 {
        assert_eq!(contents(&client, &topic, partition, None).await.unwrap(), expected);
    }
    expected.push((count, 9));
    assert_eq!(contents(&client, &topic, 0, None).await.unwrap(), expected);

    cluster.stop(vertex).await;
    let error = start_error(cluster.config(vertex)).await;
    assert!(matches!(error, start::StartError::NotMember), "{error}");
}

/// Polls partition 0 for a record at an offset until a request fails.
async fn poll_until_error(handle: &Handle, topic: &TopicRef, offset: u64) -> Error {
    let pull = Pull {
        topic: topic.clone(),
        partition: 0,
        from: StartPosition::Offset(offset),
        max_records: 1,
        max_bytes: 1 << 20,
        wait_ms: REQUEST_TIMEOUT_MS,
        replica: None,
        leader: true,
        isolation: Default::default(),
        may_lag: false,
    };
    loop {
        // Poll again, so that a request is pending when the drain ends.
        if let Err(error) = handle.request(Request::Pull(pull.clone()), REQUEST_TIMEOUT_MS).await.result {
            return error;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_disk_is_replaced_and_the_old_one_is_refused() {
    let mut cluster = NodeCluster::bootstrapped(3).await;
    let client = cluster.handle(0).await;
    let topic = create(&client, "events", 4).await;
    for value in 0..5 {
        for partition in 0..4 {
            publish(&client, &topic, partition, value.into(), vec![value; 9]).await;
        }
    }
    let lost = cluster.handle(2).await.node();
    let old = cluster.config(2).clone();
    cluster.wipe(2).await;
    let new = Change::AddMember(cluster.new_member(2, Some(lost)));
    let Changed::Member(member) = change(&client, new).await else { panic!("a member") };
    assert_ne!(member.node, lost);
    let back = cluster.handle(2).await;
    assert_eq!(back.node(), member.node);
    let meta =
        settled(&back, "the new disk has all replicas", |meta| replicas_on(meta, member.node) == 4).await;
    assert!(meta.lost.is_empty() && meta.metadata.votes(member.node), "{meta:?}");
    let expected: Vec<_> = (0..5).map(|value| (value, 9)).collect();
    assert_has_all_records(&back, &topic, 4, &expected).await;

    // A node on the old disk cannot connect.
    let before = refused_links(cluster.node(0));
    let old_node = Node::start(Config { peer_listen: "127.0.0.1:0".parse().unwrap(), ..old }).await.unwrap();
    assert_eq!(old_node.joined().await.node(), lost);
    eventually("links are refused", async || (refused_links(cluster.node(0)) >= before + 3).then_some(()))
        .await;
    assert!(!client.status().links.contains(&lost));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_shuts_down_transfers_its_leadership() {
    let mut cluster = NodeCluster::bootstrapped(3).await;
    let stopped = cluster.handle(1).await;
    let leads = stopped.wait_for_status(|status| status.leads > 0);
    tokio::time::timeout(TIMEOUT, leads).await.unwrap().unwrap();
    let others = [cluster.handle(0).await, cluster.handle(2).await];
    cluster.stop(1).await;
    // An election would start 200 ms after the last heartbeat at the earliest.
    tokio::time::sleep(Duration::from_millis(60)).await;
    for other in others {
        let status = other.status();
        let led = status.shards.values().filter(|shard| shard.leader == Some(stopped.node())).count();
        assert_eq!(led, 0, "{status:?}");
    }
}

/// Flips one bit of the first occurrence of these bytes in a node's log.
fn damage(config: &Config, bytes: &[u8]) {
    for entry in std::fs::read_dir(config.data_dir.join("log")).unwrap() {
        let path = entry.unwrap().path();
        let mut content = std::fs::read(&path).unwrap();
        if let Some(at) = content.windows(bytes.len()).position(|window| window == bytes) {
            content[at] ^= 1;
            return std::fs::write(path, content).unwrap();
        }
    }
    panic!("no segment contains {bytes:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_an_old_level_a_damaged_replica_is_replaced() {
    let mut cluster = NodeCluster::bootstrapped_at(3, feature::REPAIR - 1).await;
    let client = cluster.handle(0).await;
    let topic = create(&client, "events", 4).await;
    for value in 200..205 {
        for partition in 0..4 {
            publish(&client, &topic, partition, u64::from(value - 200), vec![value; 50]).await;
        }
    }
    let expected: Vec<_> = (200..205).map(|value| (value, 50)).collect();
    let handle = cluster.handle(2).await;
    let before = handle.meta();
    assert_has_all_records(&handle, &topic, 4, &expected).await;
    cluster.stop(2).await;
    damage(cluster.config(2), &[202; 50]);
    cluster.start(2).await;
    let back = cluster.handle(2).await;
    let node = back.node();
    let replaced = |meta: &Meta| {
        let replaced = meta.shards().filter(|(shard, placement)| {
            let old = before.placement_of(*shard).and_then(|before| before.replica_on(node));
            old.is_some_and(|old| meta.is_retired(*shard, old)) && placement.votes(node)
        });
        replaced.count()
    };
    settled(&back, "the damaged replica is replaced", |meta| replaced(meta) > 0).await;
    assert_eq!(replaced(&back.meta()), 1, "one slot's replica was damaged");
    assert_has_all_records(&back, &topic, 4, &expected).await;
    // The damage is not reported again.
    cluster.stop(2).await;
    cluster.start(2).await;
    assert_has_all_records(&cluster.handle(2).await, &topic, 4, &expected).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn at_an_old_level_a_peer_with_damaged_metadata_does_not_start() {
    let mut cluster = NodeCluster::bootstrapped_at(3, feature::REPAIR - 1).await;
    create(&cluster.handle(0).await, "a-name-to-be-found", 1).await;
    let known = cluster.handle(2).await;
    let known = known.wait_for_meta(|meta| meta.topic_count() == 1);
    tokio::time::timeout(TIMEOUT, known).await.unwrap().unwrap();
    cluster.stop(2).await;
    damage(cluster.config(2), b"a-name-to-be-found");
    let segments = || {
        let log = std::fs::read_dir(cluster.config(2).data_dir.join("log")).unwrap();
        log.map(|entry| entry.unwrap().file_name()).collect::<BTreeSet<_>>()
    };
    let before = segments();
    for _ in 0..2 {
        let error = start_error(cluster.config(2)).await;
        assert!(matches!(error, start::StartError::Damaged { .. }), "{error}");
    }
    assert!(segments().is_superset(&before));
}

/// A feature level that only a later version supports.
const NEW_LEVEL: u32 = feature::NEWEST + 1;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_update_raises_the_feature_level_permanently() {
    let mut cluster = NodeCluster::bootstrapped_at(3, feature::OLDEST).await;
    let topic = create(&cluster.handle(0).await, "events", 1).await;
    for vertex in 0..3 {
        let handle = cluster.handle((vertex + 1) % 3).await;
        publish(&handle, &topic, 0, vertex as u64, vec![u8::try_from(vertex).unwrap()]).await;
        assert_eq!(handle.meta().feature_level, feature::OLDEST, "before vertex {vertex} is updated");
        cluster.stop(vertex).await;
        cluster.set_level(vertex, NEW_LEVEL);
        cluster.start(vertex).await;
    }
    for vertex in 0..3 {
        let handle = cluster.handle(vertex).await;
        let _ = settled(&handle, "the newest level", |meta| meta.feature_level == NEW_LEVEL).await;
        let expected: Vec<_> = (0..3).map(|value| (value, 1)).collect();
        assert_eq!(contents(&handle, &topic, 0, None).await.unwrap(), expected);
    }
    cluster.stop(1).await;
    let older = Config { feature_level: feature::OLDEST, ..cluster.config(1).clone() };
    let error = start_error(&older).await;
    assert!(matches!(error, start::StartError::FeatureLevel { level: NEW_LEVEL, .. }), "{error}");
    cluster.start(1).await;
    publish(&cluster.handle(1).await, &topic, 0, 3, vec![3]).await;
}

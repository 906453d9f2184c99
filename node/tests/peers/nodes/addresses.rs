//! Peers that return with other addresses.

use std::path::Path;

use hcube_core::ids::NodeId;
use hcube_metadata::Meta;
use hcube_node::{Config, Node};

use super::cluster::{NodeCluster, contents, create, eventually, publish, refused_links, settled};

/// Waits until the member list of every peer has the current addresses of all.
async fn all_are_listed(cluster: &NodeCluster) {
    let is_current = |meta: &Meta| {
        let mut members = meta.members.values().zip(&cluster.nodes);
        members.all(|(member, node)| member.peer_address == node.as_ref().unwrap().peer_address().to_string())
    };
    for vertex in 0..cluster.nodes.len() {
        settled(&cluster.handle(vertex).await, "the member list has the new addresses", is_current).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_peer_after_the_other_moves() {
    let mut cluster = NodeCluster::bootstrapped(3).await;
    let topic = create(&cluster.handle(0).await, "events", 1).await;
    for vertex in 0..3 {
        let before = cluster.node(vertex).peer_address();
        cluster.stop(vertex).await;
        cluster.start_elsewhere(vertex, Vec::new()).await;
        assert_ne!(cluster.node(vertex).peer_address(), before);
        all_are_listed(&cluster).await;
        publish(&cluster.handle(vertex).await, &topic, 0, vertex as u64, vec![1]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_peers_move_and_each_knows_one_other() {
    let mut cluster = NodeCluster::bootstrapped(4).await;
    let topic = create(&cluster.handle(0).await, "events", 1).await;
    publish(&cluster.handle(0).await, &topic, 0, 0, vec![7]).await;
    for vertex in 0..4 {
        cluster.stop(vertex).await;
    }
    let mut peers = Vec::new();
    for vertex in 0..4 {
        cluster.start_elsewhere(vertex, peers).await;
        peers = vec![cluster.node(vertex).peer_address().to_string()];
    }
    all_are_listed(&cluster).await;
    publish(&cluster.handle(3).await, &topic, 0, 1, vec![8]).await;
    // From now on, the member list is enough.
    for vertex in 0..4 {
        cluster.stop(vertex).await;
    }
    for vertex in 0..4 {
        cluster.start(vertex).await;
    }
    let found = eventually("everything is readable", async || {
        contents(&cluster.handle(1).await, &topic, 0, None).await.ok()
    });
    assert_eq!(found.await, [(7, 1), (8, 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copied_disk_is_refused_while_the_original_runs() {
    let mut cluster = NodeCluster::bootstrapped(3).await;
    cluster.stop(2).await;
    let copy = cluster.dir().join("copy");
    copy_dir(&cluster.config(2).data_dir, &copy);
    cluster.start(2).await;
    let original = cluster.node(2).peer_address().to_string();
    let others = [0, 1].map(|vertex| cluster.node(vertex));
    for node in others {
        let status = node.handle().unwrap();
        let linked = status.wait_for_status(|status| status.links.contains(&NodeId(3)));
        tokio::time::timeout(super::cluster::TIMEOUT, linked).await.unwrap();
    }
    let before = others.map(refused_links);
    let config = Config { peer_listen: "127.0.0.1:0".parse().unwrap(), ..cluster.config(2).clone() };
    let second = Node::start(Config { data_dir: copy, ..config }).await.unwrap();
    eventually("the copy is refused", async || {
        let refused = others.map(refused_links);
        (refused[0] > before[0] + 2 && refused[1] > before[1] + 2).then_some(())
    })
    .await;
    let meta = cluster.handle(0).await.meta();
    assert_eq!(meta.members[&NodeId(3)].peer_address, original);
    second.shutdown().await;
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

//! All peers name the same leaders to Kafka clients, also those without a replica.

use kacrab_protocol::generated::{ApiKey, MetadataRequestData, MetadataResponseData};
use serde_json::json;

use super::kafka::KafkaClient;
use super::members::{drain, patch};
use crate::harness::{TestHypercube, eventually, send};

const PEERS: u16 = 4;
const PARTITIONS: u16 = 4;
const LAST_PEER: i32 = PEERS as i32 - 1;

/// The leaders of the partitions, if all peers name the same.
async fn agreed_leaders(cube: &TestHypercube) -> Option<Vec<i32>> {
    let mut named = Vec::new();
    for peer in &cube.peers {
        let mut client = KafkaClient::without_tls(peer.server.client_address()).await;
        let all = MetadataRequestData::default().with_topics(None);
        let mut response = client.request(ApiKey::Metadata, 9, |out| all.write(out, 9).unwrap()).await;
        let topic = MetadataResponseData::read(&mut response, 9).unwrap().topics.pop()?;
        named.push(topic.partitions.iter().map(|partition| partition.leader_id).collect::<Vec<_>>());
    }
    named.dedup();
    named.pop().filter(|_| named.is_empty())
}

#[tokio::test(flavor = "multi_thread")]
async fn all_peers_name_the_same_leaders_and_no_draining_peer() {
    let cube = TestHypercube::new(PEERS).await;
    cube.create("t", PARTITIONS).await;
    eventually("all peers name the real leaders", async || {
        let topic = send(cube.get(0, "/v1/topics/t")).await.json();
        let vertex =
            |partition: &serde_json::Value| i32::from_str_radix(partition["leader"].as_str()?, 2).ok();
        let real: Vec<i32> = topic["partitions"].as_array()?.iter().map(vertex).collect::<Option<_>>()?;
        (agreed_leaders(&cube).await? == real && real.contains(&LAST_PEER)).then_some(())
    })
    .await;

    // The draining peer keeps its replicas.
    patch(&cube, 0, json!({ "paused": true })).await;
    assert_eq!(drain(&cube, 0, PEERS.into()).await.status, 202);
    eventually("no peer names the draining one", async || {
        agreed_leaders(&cube).await.filter(|leaders| !leaders.contains(&LAST_PEER))
    })
    .await;
}

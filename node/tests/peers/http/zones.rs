//! Readers of both protocols that name their zone.

use hcube_node::server::Config;
use kacrab_protocol::generated::fetch_request::FetchTopic;
use kacrab_protocol::generated::fetch_response::PartitionData;
use kacrab_protocol::generated::{ApiKey, ErrorCode, FetchRequestData, FetchResponseData};
use reqwest::Method;
use serde_json::json;

use super::kafka::KafkaClient;
use super::kafka_declarations::{create, replicas, topic};
use crate::harness::{TestHypercube, eventually, send};

const MESSAGES: &str = "/v1/topics/t/messages";

/// A hypercube with the topic `t`, whose only partition has one message on all replicas.
async fn with_message(zones: &[&str]) -> TestHypercube {
    let mut cube = TestHypercube::unbootstrapped(zones.len().try_into().unwrap(), Config::default()).await;
    for (peer, zone) in cube.peers.iter_mut().zip(zones) {
        peer.zone = (*zone).to_owned();
    }
    let cube = cube.bootstrapped().await;
    cube.create("t", 1).await;
    cube.publish(0, "t", "hello").await;
    for vertex in 0..zones.len() {
        cube.pull_at_least(vertex, MESSAGES, 1).await;
    }
    cube
}

async fn fetch(cube: &TestHypercube, vertex: usize, topic: &str, rack: &str) -> PartitionData {
    let mut client = KafkaClient::without_tls(cube.peers[vertex].server.client_address()).await;
    let topic =
        FetchTopic::default().with_topic(topic.to_owned().into()).with_partitions(vec![Default::default()]);
    let request = FetchRequestData::default().with_rack_id(rack.to_owned().into()).with_topics(vec![topic]);
    let mut response = client.request(ApiKey::Fetch, 12, |out| request.write(out, 12).unwrap()).await;
    FetchResponseData::read(&mut response, 12).unwrap().responses.remove(0).partitions.remove(0)
}

/// Follows the preferred replicas like a consumer. Returns the peer that sends records.
async fn source(cube: &TestHypercube, mut vertex: usize, topic: &str, rack: &str) -> Option<usize> {
    for _ in 0..4 {
        let data = fetch(cube, vertex, topic, rack).await;
        let has_records = data.records.is_some_and(|records| !records.is_empty());
        match usize::try_from(data.preferred_read_replica) {
            Ok(next) => vertex = next,
            Err(_none) => return has_records.then_some(vertex),
        }
        assert!(!has_records && data.error_code == 0, "clients ignore the rest of a redirect");
    }
    None
}

async fn leader(cube: &TestHypercube, topic: &str) -> Option<usize> {
    let described = send(cube.get(0, &format!("/v1/topics/{topic}"))).await.json();
    usize::from_str_radix(described["partitions"][0]["leader"].as_str()?, 2).ok()
}

/// The zones of the peers that a pull has visited.
async fn visited(cube: &TestHypercube, vertex: usize, query: &str) -> Option<Vec<String>> {
    let pulled = send(cube.get(vertex, &format!("{MESSAGES}?{query}"))).await;
    let zone = |label| cube.peers[usize::from_str_radix(label, 2).unwrap()].zone.clone();
    (pulled.status == 200).then(|| pulled.header("hcube-path").split('>').map(zone).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_consumers_read_in_their_rack_and_compacted_topics_at_the_leader() {
    let cube = with_message(&["a", "b", "c"]).await;
    cube.create("table", 1).await;
    let compacted = json!({ "settings": { "cleanup.policy": "compact" } }).to_string();
    assert_eq!(send(cube.request(0, Method::PATCH, "/v1/topics/table").body(compacted)).await.status, 200);
    let row = send(cube.post(0, "/v1/topics/table/messages").header("hcube-key", "k").body("v")).await;
    assert_eq!(row.status, 200, "{}", row.text());
    for first in 0..3 {
        for (vertex, rack) in ["a", "b", "c"].into_iter().enumerate() {
            eventually("the replica in the rack", async || {
                source(&cube, first, "t", rack).await.filter(|source| *source == vertex)
            })
            .await;
            eventually("the leader", async || {
                let leader = leader(&cube, "table").await?;
                source(&cube, first, "table", rack).await.filter(|source| *source == leader)
            })
            .await;
        }
        for rack in ["", "unknown"] {
            assert_eq!(fetch(&cube, first, "t", rack).await.preferred_read_replica, -1);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kafka_consumers_are_only_sent_to_listed_replicas() {
    let cube = with_message(&["a", "b", "c"]).await;
    let mut client = KafkaClient::without_tls(cube.peers[0].server.client_address()).await;
    assert_eq!(create(&mut client, topic("two", 1, 2, &[])).await, ErrorCode::None);
    cube.publish(0, "two", "hello").await;
    eventually("the listed follower, and the leader in place of the other one", async || {
        let listed = replicas(&mut client, "two").await.remove(0);
        let [leader, follower] = [0, 1].map(|at| usize::try_from(listed[at]).unwrap());
        let mut sources = Vec::new();
        for vertex in [follower, 3 - leader - follower] {
            sources.push(source(&cube, leader, "two", &cube.peers[vertex].zone).await?);
        }
        (sources == [follower, leader]).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn http_readers_stay_in_their_zone() {
    let cube = with_message(&["a", "b", "c", "a", "b"]).await;
    // The client follows redirects. One peer each of `a` and `b` has no replica.
    for first in 0..5 {
        for zone in ["a", "b", "c"] {
            for position in ["from=0", "from=1", "from=1&wait=1"] {
                eventually("a pull inside the zone", async || {
                    let zones = visited(&cube, first, &format!("zone={zone}&{position}")).await?;
                    zones.iter().all(|own| own == zone).then_some(())
                })
                .await;
            }
        }
        assert!(visited(&cube, first, "zone=unknown").await.is_some());
    }
    let metrics = send(cube.get(2, "/metrics")).await.text();
    let replicated = r#"hcube_cross_zone_bytes_total{traffic="replication"} "#;
    assert!(metrics.lines().any(|line| line.strip_prefix(replicated).is_some_and(|bytes| bytes != "0")));
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_leave_a_peer_that_is_cut_off() {
    let mut cube = with_message(&["a", "b", "c"]).await;
    let events = cube.get(0, &format!("{MESSAGES}?zone=a&from=0")).header("accept", "text/event-stream");
    let events = events.timeout(crate::harness::TIMEOUT).send().await.unwrap();
    for peer in cube.peers.split_off(1) {
        peer.node.abandon();
    }
    assert!(events.text().await.unwrap().contains("not-ready"));
    let poll = send(cube.get(0, &format!("{MESSAGES}?zone=a&from=1&wait=30000"))).await;
    assert_eq!(poll.code(), "not-ready");
    eventually("another broker", async || {
        matches!(fetch(&cube, 0, "t", "a").await.preferred_read_replica, 1 | 2).then_some(())
    })
    .await;
}

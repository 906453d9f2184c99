//! Steps and checks that the tests of damaged and old disks share.

use std::collections::BTreeSet;

use hcube_tests::{Acked, HttpPublisher, HttpResponse, LocalCluster, eventually, reading, seconds};
use reqwest::Method;
use serde_json::{Value, json};

use crate::damage::{administer, failed_scrub, start};

pub fn try_publish(
    cluster: &LocalCluster,
    vertex: u16,
    topic: &str,
    partition: u16,
    value: &str,
) -> HttpResponse {
    let path = format!("/v1/topics/{topic}/messages?partition={partition}");
    let request = cluster.request(Method::POST, vertex, &path).header("content-type", "text/plain");
    cluster.send(request.body(value.to_owned()))
}

/// Publishes one message exactly once, also while the partition has no leader yet.
pub fn publish(cluster: &LocalCluster, vertex: u16, topic: &str, partition: u16, value: &str) -> Acked {
    let mut publisher = HttpPublisher::register(&[cluster.endpoint(vertex)], None, topic, partition);
    Acked { partition, offset: publisher.publish(value).offset, value: value.to_owned() }
}

/// Starts a peer that cannot become ready yet.
pub fn start_unready(cluster: &LocalCluster, vertex: u16) {
    let starting = start(cluster, vertex);
    eventually("a response", seconds(60), || {
        cluster.client.get(cluster.endpoint(vertex) + "/healthz").send().ok()
    });
    let _ = starting.kill();
}

/// Waits until each replica of a topic has exactly these messages, at their acknowledged offsets.
#[track_caller]
pub fn assert_stored(cluster: &LocalCluster, topic: &str, partitions: u16, acked: &[Acked]) {
    let endpoint = cluster.endpoint(0);
    for partition in 0..partitions {
        for replica in cluster.replicas(topic, partition) {
            let label = cluster.label(replica);
            reading::wait_exactly(&cluster.client, &endpoint, topic, partition, &label, acked);
        }
    }
}

/// Processes messages in the group `workers` until it has got all of these. It must get no others.
#[track_caller]
pub fn assert_delivered(cluster: &LocalCluster, topic: &str, acked: &[Acked]) {
    let path = format!("/v1/topics/{topic}/groups/workers/pull");
    let expected: BTreeSet<String> = acked.iter().map(|message| message.value.clone()).collect();
    let mut delivered = BTreeSet::new();
    let mut done = json!([]);
    eventually(&format!("the delivery of {expected:?}"), seconds(60), || {
        let response = cluster.send_json(Method::POST, 0, &path, &json!({ "max": 100, "done": done }));
        if response.status >= 500 {
            return None;
        }
        let pulled = response.expect(200).json();
        let messages = pulled["messages"].as_array().unwrap();
        delivered.extend(messages.iter().map(|message| message["value"].as_str().unwrap().to_owned()));
        done = if messages.is_empty() { json!([]) } else { json!([pulled["lease"]]) };
        assert!(delivered.is_subset(&expected), "delivered {delivered:?}, expected {expected:?}");
        (messages.is_empty() && delivered == expected).then_some(())
    });
}

/// Whether `hcube doctor` has a finding with this cause.
pub fn has_finding(cluster: &LocalCluster, cause: &str) -> bool {
    let diagnosis: Value = serde_json::from_str(&cluster.hcube(&["doctor", "-o", "json"]).stdout).unwrap();
    diagnosis["findings"].as_array().unwrap().iter().any(|finding| finding["cause"] == cause)
}

/// The losses that `hcube cluster scrub` lists when it fails.
#[track_caller]
pub fn listed_losses(cluster: &LocalCluster) -> Value {
    failed_scrub(cluster)["losses"].clone()
}

/// Accepts the losses, and returns them. Afterwards no loss is reported.
#[track_caller]
pub fn accept_losses(cluster: &LocalCluster) -> Value {
    let accepted =
        administer(cluster, &["cluster", "scrub", "--accept-data-loss"]).json()["accepted"].clone();
    assert_no_loss(cluster);
    accepted
}

#[track_caller]
pub fn assert_no_loss(cluster: &LocalCluster) {
    assert_eq!(administer(cluster, &["cluster", "scrub"]).json()["losses"], json!([]));
    eventually("health without a loss", seconds(60), || (!has_finding(cluster, "data-lost")).then_some(()));
}

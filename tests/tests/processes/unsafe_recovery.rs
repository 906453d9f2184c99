//! Recovery of slots after the permanent loss of most of their disks.

use std::collections::BTreeSet;

use hcube_tests::losses::OFFSET_JUMP;
use hcube_tests::{HttpResponse, LocalCluster, eventually, seconds};
use reqwest::Method;
use serde_json::{Value, json};

const PARTITIONS: u16 = 16;

fn publish(cluster: &LocalCluster, vertex: u16, partition: u16, text: &str) -> HttpResponse {
    let path = format!("/v1/topics/t/messages?partition={partition}");
    cluster.send(
        cluster
            .request(Method::POST, vertex, &path)
            .header("content-type", "text/plain")
            .body(text.to_owned()),
    )
}

fn recover(cluster: &LocalCluster, body: &Value) -> HttpResponse {
    let url = format!("http://127.0.0.1:{}/v1/unsafe-recover", cluster.admin_port(0));
    let request = cluster.client.post(url).header("content-type", "application/json");
    cluster.send(request.bearer_auth(cluster.admin_token()).body(body.to_string()))
}

#[test]
fn slots_without_a_majority_are_recovered_on_request() {
    let cluster = LocalCluster::up(5);
    cluster.create_topic("t", PARTITIONS);
    let (lost, kept) = ([3, 4], [0, 1, 2]);
    let stuck: BTreeSet<u16> = (0..PARTITIONS)
        .filter(|p| cluster.replicas("t", *p).iter().filter(|vertex| lost.contains(vertex)).count() == 2)
        .collect();
    assert!(!stuck.is_empty() && stuck.len() < usize::from(PARTITIONS), "{stuck:?}");
    for partition in 0..PARTITIONS {
        for number in 0..5 {
            let _ = publish(&cluster, 0, partition, &format!("{partition}-{number}")).expect(200);
        }
    }
    for partition in 0..PARTITIONS {
        cluster.wait_replicas_equal("t", partition);
    }
    let id = cluster.get(0, "/v1/cluster").expect(200).json()["cluster_id"].clone();
    let nodes: Vec<u64> = lost.iter().map(|vertex| cluster.node_id(*vertex)).collect();
    let body = |lost: &[u64]| json!({ "cluster_id": id, "lost": lost, "accept_data_loss": true });
    let refused =
        |response: HttpResponse, status: u16, code: &str| drop(response.expect_problem(status, code));
    refused(recover(&cluster, &body(&nodes)), 409, "still-alive");
    for vertex in lost {
        cluster.kill(vertex);
        cluster.wipe(vertex);
    }
    eventually("the peers notice that the nodes are gone", seconds(30), || {
        let problem = recover(&cluster, &body(&nodes)).expect(409).json();
        (problem["code"] == "not-lost").then_some(())
    });
    for vertex in lost {
        cluster.start(vertex);
    }

    // Publishes to the affected slots fail with the reason.
    let first = *stuck.iter().next().unwrap_or_else(|| panic!("some partitions are affected"));
    refused(publish(&cluster, 0, first, "too early"), 503, "majority-lost");
    let rebalance =
        |figure: &str| cluster.get(1, "/v1/cluster").expect(200).json()["rebalance"][figure].clone();
    eventually("all slots without a majority are reported", seconds(60), || {
        (rebalance("without_majority") == stuck.len()).then_some(())
    });
    let _ = cluster.hcube(&["cluster", "status"]).ok();
    let metrics = cluster.get(2, "/metrics").expect(200).text();
    assert!(metrics.contains(&format!("hcube_slots_without_majority {}\n", stuck.len())), "{metrics}");

    refused(recover(&cluster, &json!({ "cluster_id": id, "lost": nodes })), 400, "loss-not-accepted");
    refused(recover(&cluster, &body(&[99])), 404, "unknown-node");
    let other =
        json!({ "cluster_id": "00000000000000000000000000000043", "lost": nodes, "accept_data_loss": true });
    refused(recover(&cluster, &other), 409, "wrong-cluster");
    let labels: Vec<String> = lost.iter().map(|vertex| cluster.label(*vertex)).collect();
    let dir = cluster.dir().to_string_lossy().into_owned();
    let command = |more: &[&str]| {
        let named = ["cluster", "unsafe-recover", "--dir", &dir, "--lost", &labels[0], &labels[1]];
        cluster.hcube(&[&named, more].concat())
    };
    let refused = command(&[]).expect_code(1);
    assert!(refused.stderr.contains("--accept-data-loss"), "{refused}");
    assert_eq!(rebalance("without_majority"), stuck.len(), "nothing has changed");

    let done = command(&["--accept-data-loss", "--output", "json"]).json();
    assert_eq!(done["losses"].as_array().map(Vec::len), Some(stuck.len()), "{done}");
    for partition in 0..PARTITIONS {
        eventually(&format!("partition {partition} takes messages"), seconds(60), || {
            (publish(&cluster, partition % 3, partition, "after").status == 200).then_some(())
        });
    }
    eventually("all replicas are in place", seconds(60), || {
        let figures = ["without_majority", "moving", "waiting", "under_replicated"];
        figures.iter().all(|figure| rebalance(figure) == 0).then_some(())
    });
    // In this test the survivors had all messages. In general, some may be lost.
    for (partition, messages) in cluster.read(2, "t", PARTITIONS) {
        let values: Vec<&str> = messages.iter().map(|message| message.value.as_str()).collect();
        let before: Vec<String> = (0..5).map(|number| format!("{partition}-{number}")).collect();
        assert_eq!(values[..5], before[..], "partition {partition}");
        assert!(values[5..].iter().all(|value| *value == "after"), "{values:?}");
        // A lost peer may have assigned any of the skipped offsets.
        let has_jumped = messages[5].offset >= OFFSET_JUMP;
        assert_eq!(has_jumped, stuck.contains(&partition), "partition {partition}: {messages:?}");
    }
    cluster.wait_replicas_equal("t", PARTITIONS);
    let losses = cluster.get(0, "/v1/cluster").expect(200).json()["losses"].clone();
    let survivors: BTreeSet<u64> = kept.iter().map(|vertex| cluster.node_id(*vertex)).collect();
    let recorded = losses.as_array().cloned().unwrap_or_default();
    assert_eq!(recorded.len(), stuck.len(), "{losses}");
    assert!(
        recorded.iter().all(|l| l["survivor"].as_u64().is_some_and(|s| survivors.contains(&s))),
        "{losses}"
    );
    let again = recover(&cluster, &body(&nodes)).expect(200).json();
    assert_eq!(
        (&again["losses"], &again["without_majority"]),
        (&json!([]), &json!(0)),
        "recovery is idempotent"
    );
}

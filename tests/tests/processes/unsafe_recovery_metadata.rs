//! Recovery of the metadata group after the permanent loss of most of its disks.

use std::collections::BTreeSet;

use hcube_tests::losses::OFFSET_JUMP;
use hcube_tests::program::{self, RunningCommand};
use hcube_tests::{HttpResponse, LocalCluster, eventually, seconds};
use reqwest::Method;
use serde_json::{Value, json};

const PARTITIONS: u16 = 8;
const TIMEOUT: std::time::Duration = seconds(60);

fn publish(cluster: &LocalCluster, partition: u16, text: &str) -> HttpResponse {
    let path = format!("/v1/topics/t/messages?partition={partition}");
    let request = cluster.request(Method::POST, 0, &path).header("content-type", "text/plain");
    cluster.send(request.body(text.to_owned()))
}

fn recover(cluster: &LocalCluster, body: &Value) -> HttpResponse {
    let url = format!("http://127.0.0.1:{}/v1/unsafe-recover", cluster.admin_port(0));
    let request = cluster.client.post(url).header("content-type", "application/json");
    cluster.send(request.bearer_auth(cluster.admin_token()).body(body.to_string()))
}

/// Creates a topic without waiting for a leader.
fn create_topic(cluster: &LocalCluster, name: &str) {
    let path = format!("/v1/topics/{name}");
    let _ = cluster.send_json(Method::PUT, 0, &path, &json!({ "partitions": 1 })).expect(201);
}

/// Kills and restarts peer 0 without waiting for readiness, because its slots have no leader.
fn restart(cluster: &LocalCluster) {
    cluster.kill(0);
    let dir = cluster.dir().to_string_lossy().into_owned();
    let starting =
        RunningCommand::start(program::command(&["local", "start", &cluster.label(0), "--dir", &dir]));
    eventually("it responds again", TIMEOUT, || {
        cluster.client.get(format!("{}/healthz", cluster.endpoint(0))).send().ok()
    });
    let _ = starting.kill();
}

#[test]
fn metadata_without_a_majority_is_recovered_from_one_peer() {
    let cluster = LocalCluster::up(3);
    cluster.create_topic("t", PARTITIONS);
    for partition in 0..PARTITIONS {
        for number in 0..3 {
            let _ = publish(&cluster, partition, &format!("{partition}-{number}")).expect(200);
        }
        cluster.wait_replicas_equal("t", partition);
    }
    let id = cluster.get(0, "/v1/cluster").expect(200).json()["cluster_id"].clone();
    let nodes: Vec<u64> = cluster.vertices().map(|vertex| cluster.node_id(vertex)).collect();
    let body =
        |lost: &[u64]| json!({ "cluster_id": id, "lost": lost, "accept_data_loss": true, "metadata": true });
    let refused = |what: &str, lost: &[u64], status: u16, code: &str| {
        eventually(what, TIMEOUT, || {
            let response = recover(&cluster, &body(lost));
            assert_ne!(response.status, 200, "{what}: {response:?}");
            (response.status == status && response.json()["code"] == code).then_some(())
        });
    };
    refused("all peers are up", &nodes[1..], 409, "still-alive");
    cluster.kill(2);
    cluster.wipe(2);
    refused("two of three voters are a majority", &nodes[2..], 409, "metadata-not-lost");
    cluster.kill(1);
    refused("a silent peer is not listed", &nodes[2..], 503, "survivor-unreachable");
    cluster.wipe(1);
    refused("unknown node ids", &[99, 98], 503, "survivor-unreachable");
    let other = json!({
        "cluster_id": "00000000000000000000000000000043", "lost": nodes[1..], "accept_data_loss": true, "metadata": true
    });
    drop(recover(&cluster, &other).expect_problem(409, "wrong-cluster"));
    let unaccepted = json!({ "cluster_id": id, "lost": nodes[1..], "metadata": true });
    drop(recover(&cluster, &unaccepted).expect_problem(400, "loss-not-accepted"));

    let dir = cluster.dir().to_string_lossy().into_owned();
    let labels = [cluster.label(1), cluster.label(2)];
    let command = |more: &[&str]| {
        let named = ["cluster", "unsafe-recover", "--dir", &dir, "--lost", &labels[0], &labels[1]];
        cluster.hcube(&[&named, more].concat())
    };
    let refused_command = command(&["--metadata"]);
    assert!(
        refused_command.code != Some(0) && refused_command.stderr.contains("--accept-data-loss"),
        "{refused_command}"
    );
    let losses = || cluster.get(0, "/v1/cluster").expect(200).json()["losses"].clone();
    assert_eq!(losses(), json!([]), "nothing has changed");

    let recover_metadata = || command(&["--metadata", "--accept-data-loss", "--output", "json"]).json();
    let done = recover_metadata();
    assert_eq!(done["losses"][0]["survivor"], nodes[0], "{done}");
    restart(&cluster);
    assert_eq!(recover_metadata()["losses"], json!([]), "recovery is idempotent");
    assert_eq!(losses().as_array().map(Vec::len), Some(1), "the loss stays on record");
    create_topic(&cluster, "after-recovery");
    recover_the_slots(&cluster, &nodes, || command(&["--accept-data-loss", "--output", "json"]).json());
    let again = recover(&cluster, &body(&nodes[1..])).expect(200).json();
    assert_eq!(again["losses"], json!([]), "recovery is idempotent");
}

/// Slots without a majority are recovered after the metadata, by the usual command.
fn recover_the_slots(cluster: &LocalCluster, nodes: &[u64], recover_slots: impl Fn() -> Value) {
    for vertex in [1, 2] {
        cluster.start(vertex);
    }
    let now: BTreeSet<u64> = cluster.vertices().map(|vertex| cluster.node_id(vertex)).collect();
    assert!(now.contains(&nodes[0]) && !now.contains(&nodes[1]) && !now.contains(&nodes[2]), "{now:?}");
    let rebalance =
        |figure: &str| cluster.get(0, "/v1/cluster").expect(200).json()["rebalance"][figure].clone();
    assert_eq!(rebalance("without_majority"), cluster.shape.slots);
    let done = recover_slots();
    assert_eq!(done["losses"].as_array().map(Vec::len), Some(usize::from(cluster.shape.slots)), "{done}");
    eventually("all replicas are in place", seconds(120), || {
        let figures = ["without_majority", "moving", "waiting", "under_replicated"];
        figures.iter().all(|figure| rebalance(figure) == 0).then_some(())
    });
    eventually("the metadata has its voters back", TIMEOUT, || {
        let held = cluster.get(0, "/v1/cluster").expect(200).json()["metadata"]["replicas"].clone();
        held.as_array().is_some_and(|held| held.len() == 3).then_some(())
    });
    for partition in 0..PARTITIONS {
        let _ = publish(cluster, partition, "after").expect(200);
    }
    for (partition, messages) in cluster.read(2, "t", PARTITIONS) {
        let values: Vec<&str> = messages.iter().map(|message| message.value.as_str()).collect();
        let before: Vec<String> = (0..3).map(|number| format!("{partition}-{number}")).collect();
        assert_eq!(values[..3], before[..], "partition {partition}");
        assert_eq!(values[3..], ["after"]);
        assert!(messages[3].offset >= OFFSET_JUMP, "partition {partition}: {messages:?}");
    }
    // Any two peers are a majority again.
    cluster.kill(0);
    eventually("a new metadata leader", TIMEOUT, || {
        let response = cluster.send_json(Method::PUT, 1, "/v1/topics/u", &json!({ "partitions": 1 }));
        [200, 201].contains(&response.status).then_some(())
    });
    cluster.start(0);
}

#[test]
fn metadata_recovery_is_atomic_when_the_peer_is_killed() {
    let cluster = LocalCluster::up(3);
    cluster.create_topic("t", 1);
    let _ = publish(&cluster, 0, "kept").expect(200);
    cluster.wait_replicas_equal("t", 0);
    let id = cluster.get(0, "/v1/cluster").expect(200).json()["cluster_id"].clone();
    let lost: Vec<u64> = [1, 2].map(|vertex| cluster.node_id(vertex)).to_vec();
    let body = json!({ "cluster_id": id, "lost": lost, "accept_data_loss": true, "metadata": true });
    for vertex in [1, 2] {
        cluster.kill(vertex);
        cluster.wipe(vertex);
    }
    eventually("no leader", TIMEOUT, || {
        let unnamed =
            json!({ "cluster_id": id, "lost": [lost[0]], "accept_data_loss": true, "metadata": true });
        (recover(&cluster, &unnamed).json()["code"] == "survivor-unreachable").then_some(())
    });
    for milliseconds in [0, 3, 10, 30] {
        let url = format!("http://127.0.0.1:{}/v1/unsafe-recover", cluster.admin_port(0));
        let request = cluster.client.post(url).header("content-type", "application/json");
        let request = request.bearer_auth(cluster.admin_token()).body(body.to_string());
        let request = std::thread::spawn(move || request.send().is_ok());
        std::thread::sleep(std::time::Duration::from_millis(milliseconds));
        restart(&cluster);
        let _ = request.join();
    }
    eventually("recovery", TIMEOUT, || (recover(&cluster, &body).status == 200).then_some(()));
    let losses = cluster.get(0, "/v1/cluster").expect(200).json()["losses"].clone();
    assert!(losses.as_array().is_some_and(|losses| !losses.is_empty()), "{losses}");
    create_topic(&cluster, "after-recovery");
}

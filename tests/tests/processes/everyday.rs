//! Everyday tasks with the command: keys, searches, failed jobs, clients, settings and the default endpoint.

use std::fs;

use hcube_tests::program::{self, RunningCommand};
use hcube_tests::{LocalCluster, Shape, eventually, seconds};
use serde_json::Value;

fn run(cluster: &LocalCluster, line: &str) -> program::CommandOutput {
    cluster.hcube(&line.split(' ').collect::<Vec<_>>())
}

/// Waits for an output, because a replica can be a moment behind.
fn prints(cluster: &LocalCluster, line: &str, expected: &str) {
    eventually(&format!("{line} to print {expected:?}"), seconds(30), || {
        (run(cluster, line).ok() == expected).then_some(())
    });
}

fn keys(cluster: &LocalCluster) {
    cluster.create_topic("orders", 2);
    let file = cluster.dir().join("orders.csv");
    fs::write(&file, "customer,item\nalice,map\nbob,pen\nalice,book\n").unwrap();
    let _ = cluster
        .hcube(&["publish", "orders", "--file", file.to_str().unwrap(), "--key-field", "customer"])
        .ok();
    let rows = ["map", "book"].map(|item| format!("{{\"customer\":\"alice\",\"item\":\"{item}\"}}\n"));
    prints(cluster, "pull orders --key alice", &rows.concat());
    prints(cluster, "search orders book", &rows[1]);
    // Other partitioners put a key into any partition.
    for partition in 0..2 {
        let _ = run(cluster, &format!("publish orders -p {partition} -K: carol:{partition} dave:x")).ok();
    }
    prints(cluster, "pull orders --key carol", "0\n1\n");
    prints(cluster, "pull orders --key alice --last 1", &rows[1]);
    prints(cluster, "pull orders --key alice --limit 1", &rows[0]);
    prints(cluster, "pull orders --key ali", "");
    let follow = ["subscribe", "orders", "--follow", "--key", "erin", "--limit", "2"];
    let following = RunningCommand::start(cluster.command(&follow));
    let _ = run(cluster, "publish orders -K: erin:1 dave:y erin:2").ok();
    assert_eq!(following.finish(seconds(60)).ok(), "1\n2\n");
}

fn failed_jobs(cluster: &LocalCluster) {
    for topic in ["jobs", "other"] {
        cluster.create_topic(topic, 1);
    }
    let _ = run(cluster, "publish jobs one").ok();
    let _ = run(cluster, "group create jobs mailer --attempts 2 --backoff 100ms").ok();
    let script = "echo first >&2; echo no address in attempt $HCUBE_ATTEMPT >&2; exit 3";
    let worked = cluster
        .hcube(&["work", "jobs", "-g", "mailer", "--stop-when-empty", "sh", "-c", script])
        .expect_code(1);
    assert_eq!(worked.stderr.matches("first\n").count(), 2, "{worked}");
    let dead = eventually("a dead message", seconds(30), || {
        run(cluster, "group dlq mailer -o json").json()["messages"].get(0).cloned()
    });
    assert_eq!(
        (&dead["reason"], &dead["failures"]),
        (&"exit status: 3: no address in attempt 2".into(), &2.into())
    );
    assert_eq!(run(cluster, "group describe mailer -o json").json()["topic"], "jobs");
    assert_eq!(run(cluster, "group lag mailer -o json").json()["groups"][0]["topic"], "jobs");
    let _ = run(cluster, "group describe unknown").expect_code(3);
    let _ = run(cluster, "group create other mailer").ok();
    eventually("an ambiguous name", seconds(30), || {
        (run(cluster, "group show mailer").code == Some(1)).then_some(())
    });
}

fn peers(cluster: &LocalCluster) {
    let request = cluster.request(reqwest::Method::GET, 2, "/v1/topics/jobs/messages");
    let stream = request.header("accept", "text/event-stream").header("user-agent", "shop/7").send().unwrap();
    eventually("the subscriber at its peer", seconds(30), || {
        let listed = run(cluster, "cluster clients -o json").json();
        let mut peers = listed["peers"].as_array()?.iter();
        let is_shop = |connection: &Value| connection["software"] == "shop/7" && connection["idle_ms"] == 0;
        let found = peers.find(|peer| peer["connections"].as_array().unwrap().iter().any(is_shop))?;
        (found["peer"] == cluster.label(2)).then_some(())
    });
    drop(stream);
    let shown = eventually("the settings of all peers", seconds(30), || {
        Some(run(cluster, "cluster settings -o json").json()).filter(|shown| shown["peers"][2].is_object())
    });
    assert_eq!(shown["peers"][1]["settings"]["HCUBE_DATA_DIR"], cluster.data_dir(1).to_str().unwrap());
    assert!(!shown.to_string().contains(cluster.admin_token().trim()));
    assert!(run(cluster, "metrics").ok().contains("hcube_http_requests_total"));
}

fn default_endpoint(cluster: &LocalCluster) {
    let run = |line: &str| {
        let mut command = program::command(&line.split(' ').collect::<Vec<_>>());
        command.env("XDG_CONFIG_HOME", cluster.dir().join("config"));
        program::run(command)
    };
    let reported_by =
        |options: &str| run(&format!("cluster status -o json{options}")).json()["reported_by"].clone();
    let _ = run(&format!("config set endpoint {}", cluster.endpoint(1))).ok();
    eventually("the saved peer", seconds(30), || (reported_by("") == cluster.label(1)).then_some(()));
    let other = format!(" --endpoint {}", cluster.endpoint(2));
    eventually("the selected peer", seconds(30), || (reported_by(&other) == cluster.label(2)).then_some(()));
    let _ = run("config set token-file /dev/null").ok();
    let changed = run(&format!("config set endpoint {} -o json", cluster.endpoint(0))).json();
    assert!(changed["token_file"].is_null(), "a token belongs to its endpoint");
    assert!(run("config unset -o json").json()["endpoint"].is_null());
}

#[test]
fn everyday_tasks_work() {
    let cluster = LocalCluster::start_with(Shape { slots: 4, ..Shape::of(3) }, |_| {});
    for part in [keys, failed_jobs, peers, default_endpoint] {
        part(&cluster);
    }
}

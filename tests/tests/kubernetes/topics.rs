//! Topics declared as HypercubeTopic resources.

use hcube_tests::kubernetes::{Hypercube, Namespace, condition, holds, is_ready, operator, spec, topic};
use hcube_tests::seconds;
use serde_json::{Value, json};

#[test]
fn declared_topics_are_created_repaired_and_deleted() {
    let namespace = Namespace::shared("hct-topics");
    let other = namespace.sibling("other");
    let mut allowed = spec(3);
    let selector = json!({ "matchLabels": { "kubernetes.io/metadata.name": other.name } });
    allowed["allowedNamespaces"] = json!({ "from": "Selector", "selector": selector });
    let demo = Hypercube::apply(&namespace, "demo", &allowed, 3);
    let here = json!({ "name": "demo" });
    let there = json!({ "name": "demo", "namespace": namespace.name });

    // Its compaction runs during the other checks.
    declare_compacted_topic(&demo, &namespace);

    other.apply(&[topic(
        "earthquakes",
        &there,
        &json!({ "partitions": 4, "deletionPolicy": "DeleteIfEmpty", "groups": [{ "name": "map" }] }),
    )]);
    let ready = other.wait_until("hctopic", "earthquakes", "is Ready", seconds(60), is_ready);
    assert_eq!(ready["status"]["placement"].as_array().map(Vec::len), Some(4), "{ready}");

    let feed = operator::repository("demo/earthquakes.ndjson");
    let lines = std::fs::read_to_string(&feed).expect("the feed is part of the repository").lines().count();
    // Names of topics in other namespaces begin with the namespace.
    let earthquakes = format!("{}.earthquakes", other.name);
    let acked = demo.hcube(&["publish", &earthquakes, "--file", &feed, "--output", "json"]).json_lines();
    assert_eq!(acked.len(), lines);
    let pulled = demo.hcube(&["pull", &earthquakes, "--output", "json"]).json_lines();
    assert_eq!(pulled.len(), lines);
    let counted = move |object: &Value| {
        let status = &object["status"];
        status["messages"] == lines && status["lag"] == lines && status["groups"][0]["name"] == "map"
    };
    let _ = other.wait_until("hctopic", "earthquakes", "counts its messages", seconds(90), counted);

    drift_is_repaired(&demo, &namespace);
    the_topic_is_compacted(&demo, &namespace);

    // `DeleteIfEmpty` deletes only empty topics, `Delete` deletes all, and the default keeps them.
    namespace.apply(&[
        topic("empty", &here, &json!({ "deletionPolicy": "DeleteIfEmpty" })),
        topic("full", &here, &json!({ "deletionPolicy": "Delete" })),
        topic("kept", &here, &json!({})),
    ]);
    for name in ["empty", "full", "kept"] {
        let _ = namespace.wait_until("hctopic", name, "is Ready", seconds(60), is_ready);
    }
    let _ = demo.publish("full", "full", 3);
    let _ = other.kubectl(&["delete", "hctopic", "earthquakes", "--timeout=30s"]).ok();
    let _ = namespace.kubectl(&["delete", "hctopic", "empty", "full", "kept", "--timeout=30s"]).ok();
    for name in ["empty", "full"] {
        hcube_tests::eventually(&format!("{name} is deleted"), seconds(60), || {
            demo.topic(name).is_none().then_some(())
        });
    }
    for name in [earthquakes.as_str(), "kept"] {
        assert!(demo.topic(name).is_some(), "{name} was deleted");
    }
}

#[test]
fn a_topic_in_a_forbidden_namespace_is_stalled() {
    let namespace = Namespace::shared("hct-forbidden");
    let other = namespace.sibling("other");
    let demo = Hypercube::apply(&namespace, "demo", &spec(1), 1);
    let there = json!({ "name": "demo", "namespace": namespace.name });
    other.apply(&[topic("t", &there, &json!({}))]);
    let stalled =
        other.wait_until("hctopic", "t", "is Stalled", seconds(60), |object| holds(object, "Stalled", true));
    let name = format!("{}.t", other.name);
    assert!(demo.topic(&name).is_none(), "{stalled}");
    // The topic is created once the Hypercube allows its namespace.
    let _ = demo.patch(&json!({ "allowedNamespaces": { "from": "All" } })).ok();
    let _ = other.wait_until("hctopic", "t", "is Ready", seconds(60), is_ready);
    assert!(demo.topic(&name).is_some());
}

/// Creates the topic `prices`, with three messages of one key.
fn declare_compacted_topic(demo: &Hypercube<'_>, namespace: &Namespace) {
    let compaction = json!({ "maxLagSeconds": 1, "dirtyPercent": 10, "tombstoneSeconds": 3600 });
    let compacted = json!({ "partitions": 2, "compaction": compaction, "partitioner": "murmur2" });
    namespace.apply(&[topic("prices", &json!({ "name": "demo" }), &compacted)]);
    let _ = namespace.wait_until("hctopic", "prices", "is Ready", seconds(60), is_ready);
    let created = hcube_tests::eventually("the declared compaction", seconds(20), || {
        demo.topic("prices").filter(|topic| topic["compaction"]["mode"] == "on")
    });
    let settings = json!({
        "cleanup.policy": "compact",
        "delete.retention.ms": "3600000",
        "max.compaction.lag.ms": "1000",
        "min.cleanable.dirty.ratio": "0.1",
    });
    assert_eq!((&created["settings"], &created["partitioner"]), (&settings, &"murmur2".into()), "{created}");
    let _ = demo.hcube(&["publish", "prices", "1", "2", "3", "--key", "tea"]).ok();
}

/// The status counts messages and not offsets, and the operator turns the compaction on again.
fn the_topic_is_compacted(demo: &Hypercube<'_>, namespace: &Namespace) {
    hcube_tests::eventually("one message", seconds(90), || {
        (demo.hcube(&["pull", "prices"]).ok() == "3\n").then_some(())
    });
    assert_eq!(demo.hcube(&["get", "prices", "tea"]).ok(), "3\n");
    let _ = demo.hcube(&["topic", "alter", "prices", "--delete-config", "cleanup.policy"]).ok();
    let _ = namespace.kubectl(&["annotate", "hctopic", "prices", "touched=altered"]).ok();
    hcube_tests::eventually("the repaired compaction", seconds(60), || {
        demo.topic("prices").filter(|topic| topic["compaction"]["mode"] == "on")
    });
    let is_counted = |object: &Value| object["status"]["messages"] == 1;
    let _ = namespace.wait_until("hctopic", "prices", "counts one message", seconds(90), is_counted);
}

/// The operator reverts changes of retention and re-creates a deleted topic.
fn drift_is_repaired(demo: &Hypercube<'_>, namespace: &Namespace) {
    let week = json!({ "retention": { "ageSeconds": 604_800 } });
    namespace.apply(&[topic("drifting", &json!({ "name": "demo" }), &week)]);
    let _ = namespace.wait_until("hctopic", "drifting", "is Ready", seconds(60), is_ready);
    // The operator checks topics once a minute. An annotation triggers the check immediately.
    let touch = |mark: &str| {
        let mark = format!("touched={mark}");
        let _ = namespace.kubectl(&["annotate", "hctopic", "drifting", "--overwrite", &mark]).ok();
    };
    let age = || demo.topic("drifting").map(|topic| topic["retention"]["age_ms"].clone());
    let _ = demo.hcube(&["topic", "alter", "drifting", "--retention-age", "1h"]).ok();
    touch("altered");
    let _ = namespace.wait_event("drifting", "Altered", seconds(60));
    hcube_tests::eventually("the declared retention", seconds(20), || {
        (age() == Some(json!(604_800_000))).then_some(())
    });
    let before = demo.topic("drifting").map(|topic| topic["id"].clone());
    let _ = demo.hcube(&["topic", "delete", "drifting"]).ok();
    touch("deleted");
    let after = hcube_tests::eventually("the re-created topic", seconds(60), || demo.topic("drifting"));
    assert_ne!(Some(after["id"].clone()), before);
    let of_now = |object: &Value| is_ready(object) && object["status"]["topicId"] == after["id"];
    let _ = namespace.wait_until("hctopic", "drifting", "shows the id of the new topic", seconds(60), of_now);

    // Partitions can be added, but not removed.
    let patch = |partitions: usize| {
        let patch = json!({ "spec": { "partitions": partitions } }).to_string();
        namespace.kubectl(&["patch", "hctopic", "drifting", "--type=merge", "-p", &patch])
    };
    let _ = patch(7).ok();
    hcube_tests::eventually("seven partitions", seconds(60), || {
        demo.topic("drifting")
            .filter(|topic| topic["partitions"].as_array().is_some_and(|all| all.len() == 7))
    });
    let _ = patch(6).expect_code(1);

    // Contradictions to an existing topic are reported and change nothing.
    let _ = demo.hcube(&["topic", "create", "taken", "--partitions", "2"]).ok();
    namespace.apply(&[topic("taken", &json!({ "name": "demo" }), &json!({ "partitions": 1 }))]);
    let stalled = namespace
        .wait_until("hctopic", "taken", "is Stalled", seconds(60), |object| holds(object, "Stalled", true));
    assert_eq!(condition(&stalled, "Stalled")["reason"], "TooFewPartitions", "{stalled}");
}

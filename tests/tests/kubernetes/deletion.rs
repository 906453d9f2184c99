//! Deletions finish quickly in any order, also without an operator.

use std::time::Instant;

use hcube_tests::kubernetes::{
    Hypercube, Namespace, figures, is_ready, kubectl, operator, resource, spec, topic,
};
use hcube_tests::seconds;
use serde_json::{Value, json};

/// Runs `kubectl delete` and asserts that everything is gone. Kubernetes looks at a deleted namespace in growing intervals, so busy
/// machines need minutes.
pub fn delete(what: &str, arguments: &[&str], is_gone: impl Fn()) {
    let began = Instant::now();
    let _ = kubectl(&[&["delete", "--timeout=300s"], arguments].concat()).ok();
    is_gone();
    let took = began.elapsed();
    figures::record("deletion", what, &figures::seconds(took));
}

/// Waits until the pods and the StatefulSet of a Hypercube are gone.
pub fn wait_terminated(cube: &Hypercube<'_>) {
    for vertex in 0..u16::try_from(cube.endpoints.len()).unwrap_or(u16::MAX) {
        cube.namespace.wait_gone("pod", &cube.pod(vertex), seconds(60));
    }
    cube.namespace.wait_gone("statefulset", &cube.name, seconds(60));
}

/// Creates HypercubeTopics with `deletionPolicy: Delete`.
fn declare(namespace: &Namespace, names: &[&str]) {
    let delete = json!({ "deletionPolicy": "Delete" });
    let topics: Vec<Value> =
        names.iter().map(|name| topic(name, &json!({ "name": "demo" }), &delete)).collect();
    namespace.apply(&topics);
    for name in names {
        let _ = namespace.wait_until("hctopic", name, "is Ready", seconds(60), is_ready);
    }
}

#[test]
fn a_namespace_is_deleted_with_all_its_objects() {
    let namespace = Namespace::shared("hct-gone");
    let demo = Hypercube::apply(&namespace, "demo", &spec(3), 3);
    declare(&namespace, &["t"]);
    drop(demo);
    delete("namespace", &["namespace", &namespace.name], || {});
}

#[test]
fn deletions_need_no_operator() {
    let namespace = Namespace::exclusive("hct-orders");
    let gone_with_it = namespace.sibling("with-operator");
    let left = namespace.sibling("left");
    for namespace in [&namespace, &gone_with_it, &left] {
        namespace.apply(&[resource("demo", &spec(1))]);
    }
    let cube = Hypercube::connect(&namespace, "demo", 1);
    let orphaned = Hypercube::connect(&left, "demo", 1);
    for cube in [&cube, &orphaned, &Hypercube::connect(&gone_with_it, "demo", 1)] {
        let _ = cube.wait_settled();
    }
    declare(&namespace, &["t"]);
    declare(&left, &["adopted", "dropped"]);
    let known = |count: usize| {
        move |object: &Value| object["status"]["managedTopics"].as_array().map_or(0, Vec::len) == count
    };
    let _ = orphaned.wait_until("remembers its declared topics", known(2));
    let acked = orphaned.publish("adopted", "kept", 3);
    orphaned.create_topic("plain", 1);
    let mut plain = orphaned.publish("plain", "plain", 3);

    // First the operator, then topics, Hypercube and namespace.
    delete("operator's namespace", &["namespace", operator::NAMESPACE], || {});
    plain.extend(orphaned.publish("plain", "without-operator", 3));
    delete("topic without an operator", &["-n", &namespace.name, "hctopic", "t"], || {});
    delete("topics without an operator", &["-n", &left.name, "hctopic", "adopted", "dropped"], || {});
    delete("Hypercube without an operator", &["-n", &namespace.name, "hypercube", "demo"], || {
        wait_terminated(&cube);
    });
    delete("namespace without an operator", &["namespace", &gone_with_it.name], || {});

    operator::install();
    operator::wait_rolled_out();
    // A new operator adopts what was left.
    namespace.apply(&[resource("demo", &spec(1))]);
    let object = cube.wait_settled();
    assert_eq!(object["status"]["members"][0]["nodeId"], 1, "{object}");
    orphans_are_adopted_or_dropped(&orphaned);
    let _ = orphaned.check("adopted", 1, &acked, &[0]);

    // Deletes the definitions, and with them every Hypercube, while the operator runs. It has to recover when they
    // return.
    let definitions =
        ["hypercubes", "hypercubetopics", "hypercubegrants"].map(|kind| format!("{kind}.hcube.dev"));
    delete("definitions", &["crd", &definitions[0], &definitions[1], &definitions[2]], || {
        wait_terminated(&cube);
        wait_terminated(&orphaned);
    });
    operator::install();
    left.apply(&[resource("demo", &spec(1))]);
    let began = Instant::now();
    let _ = orphaned.wait_settled();
    let what = "Hypercube settled after the definitions were back";
    figures::record("deletion", what, &figures::seconds(began.elapsed()));
    let _ = orphaned.check("plain", 1, &plain, &[0]);
}

/// Topics whose resources were deleted without an operator are listed as orphans, until they are declared again or
/// dropped by an annotation.
fn orphans_are_adopted_or_dropped(cube: &Hypercube<'_>) {
    let orphans = |object: &Value| -> Vec<(String, String)> {
        let list = object["status"]["orphanedTopics"].as_array().cloned().unwrap_or_default();
        let text = |orphan: &Value, field: &str| orphan[field].as_str().unwrap_or_default().to_owned();
        list.iter().map(|orphan| (text(orphan, "name"), text(orphan, "id"))).collect()
    };
    let object = cube.wait_until("lists its orphans", |object| orphans(object).len() == 2);
    let listed = orphans(&object);
    assert_eq!((listed[0].0.as_str(), listed[1].0.as_str()), ("adopted", "dropped"), "{object}");
    assert!(cube.topic("adopted").is_some() && cube.topic("dropped").is_some());
    declare(cube.namespace, &["adopted"]);
    let drops = format!("hcube.dev/drop-orphans={}", listed[1].1);
    let _ = cube.namespace.kubectl(&["annotate", "hypercube", "demo", &drops]).ok();
    let _ = cube.wait_until("has no orphans", |object| orphans(object).is_empty());
    assert!(cube.topic("dropped").is_none());
    let adopted = cube.topic("adopted");
    assert_eq!(adopted.map(|topic| topic["id"].to_string()), Some(format!("{:?}", listed[0].1)));
}

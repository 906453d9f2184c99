//! Consumer groups of Kafka clients in pods, with the settings that `hcube k8s volume` prints, while the hypercube changes.

use std::collections::BTreeSet;

use hcube_tests::kubernetes::{Hypercube, Namespace, load_test_image, spec};
use hcube_tests::load::{self, LoadProgress};
use hcube_tests::{eventually, program, seconds};
use serde_json::json;

use crate::outages::pause_api_server;

const TOPIC: &str = "orders";
const PARTITIONS: u16 = 4;
/// Each has two members, in a Deployment with this name.
const GROUPS: [&str; 4] = ["librdkafka-classic", "librdkafka-consumer", "java-classic", "java-consumer"];

#[test]
#[ignore = "JVMs take the machine for themselves"]
fn groups_neither_rebalance_nor_repeat_while_peers_change() {
    let namespace = Namespace::exclusive("hct-kafka-groups");
    let image = load_test_image("kafka-clients");
    let demo = Hypercube::apply(&namespace, "demo", &spec(3), 5);
    demo.create_topic(TOPIC, PARTITIONS);
    for group in GROUPS {
        deploy(&demo, group, &image);
    }
    let before = GROUPS.map(|group| {
        eventually(&format!("equal shares in {group}"), seconds(180), || {
            Some(rebalances(&log(&namespace, group))).filter(|changes| has_equal_shares(changes))
        })
    });
    let ((), acked) =
        load::during(&demo.endpoints, TOPIC, PARTITIONS, PARTITIONS, |progress| disturb(&demo, progress));
    let stored: usize = demo.check(TOPIC, PARTITIONS, &acked, &[0]).values().map(Vec::len).sum();
    for (group, before) in GROUPS.into_iter().zip(before) {
        eventually(&format!("all commits of {group}"), seconds(120), || {
            (demo.hcube(&["group", "show", TOPIC, group, "-o", "json"]).json()["lag"] == 0).then_some(())
        });
        let log = log(&namespace, group);
        let (records, others): (Vec<_>, Vec<_>) = log.lines().partition(|line| line.starts_with("record "));
        assert_eq!(rebalances(&log), before, "{group}: {}", others.join("\n"));
        assert_eq!((records.len(), BTreeSet::from_iter(records).len()), (stored, stored), "{group}");
    }
}

fn disturb(demo: &Hypercube<'_>, progress: &LoadProgress) {
    for peers in [5, 3] {
        demo.scale(peers);
        let _ = demo.wait_complete();
    }
    let _ = demo.patch(&json!({ "podTemplate": { "annotations": { "turn": "1" } } })).ok();
    let _ = demo.wait_complete();
    for vertex in 0..3 {
        crate::outages::restart_peer(demo, vertex, &demo.machine(vertex));
        progress.wait_for_progress();
    }
    let paused = pause_api_server();
    std::thread::sleep(seconds(20));
    progress.wait_for_progress();
    drop(paused);
    eventually("an API server", seconds(120), || demo.namespace.get("hypercube", "demo"));
}

fn deploy(demo: &Hypercube<'_>, group: &str, image: &str) {
    let (library, protocol) = group.split_once('-').expect("a name has two parts");
    let printed = program::run(program::command(&[
        "--namespace",
        &demo.namespace.name,
        "k8s",
        "volume",
        "demo",
        "--kafka",
        library,
    ]))
    .ok();
    let settings = format!("{printed}group.id={group}\ngroup.protocol={protocol}\n");
    let command = match library {
        "java" => {
            "java -XX:TieredStopAtLevel=1 -Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=file:///hcube/token Members"
        }
        _ => "python /clients/members.py",
    };
    let mut pod = demo.client_pod(group, &[&["/settings/file", TOPIC, "2"]])["spec"].take();
    pod["restartPolicy"] = "Always".into();
    pod["terminationGracePeriodSeconds"] = 1.into();
    pod["volumes"] = json!([pod["volumes"][0], { "name": "settings", "configMap": { "name": group } }]);
    let container = &mut pod["containers"][0];
    container["image"] = image.into();
    container["command"] = command.split(' ').collect();
    container["volumeMounts"] =
        json!([container["volumeMounts"][0], { "name": "settings", "mountPath": "/settings" }]);
    let labels = json!({ "app": group });
    demo.namespace.apply(&[
        json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": group }, "data": { "file": settings } }),
        json!({
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": { "name": group },
            "spec": { "selector": { "matchLabels": labels }, "template": { "metadata": { "labels": labels }, "spec": pod } },
        }),
    ]);
}

fn log(namespace: &Namespace, group: &str) -> String {
    namespace.kubectl(&["logs", &format!("deployment/{group}")]).stdout
}

/// Members, and how many partitions they have received or lost, in order.
fn rebalances(log: &str) -> Vec<(u8, i32)> {
    let change = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
        ["assigned", member, count, _] => Some((member.parse().ok()?, count.parse().ok()?)),
        ["revoked", member, count, _] => Some((member.parse().ok()?, -count.parse::<i32>().ok()?)),
        _ => None,
    };
    log.lines().filter_map(change).filter(|(_, count)| *count != 0).collect()
}

fn has_equal_shares(changes: &[(u8, i32)]) -> bool {
    let share =
        |member| changes.iter().filter(|change| change.0 == member).map(|change| change.1).sum::<i32>();
    [0, 1].map(share) == [i32::from(PARTITIONS / 2); 2]
}

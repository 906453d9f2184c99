//! The samples of tiering and of an autoscaler, with a real metrics-server.

use hcube_tests::kubernetes::{Hypercube, Namespace, kubectl, load_test_image, operator};
use hcube_tests::{eventually, load, seconds};
use serde_json::json;

use crate::archive::{start_copier, values};
use crate::outages::RevertOnDrop;

const PARTITIONS: u16 = 4;
/// Three peers with an idle copier use about half of it.
const TARGET_MILLICORES: u32 = 100;

#[test]
#[ignore = "it builds metrics-server, and an autoscaler takes minutes"]
fn an_autoscaler_grows_and_shrinks_the_hypercube_under_an_exactly_once_program() {
    let clients = load_test_image("kafka-clients");
    let _ = load_test_image("metrics-server");
    let namespace = Namespace::exclusive("hct-autoscaler");
    let metrics = operator::repository("tests/kind/metrics-server.yaml");
    // No namespace can be deleted while its API is registered and down.
    let _removal = RevertOnDrop(|| drop(kubectl(&["delete", "--ignore-not-found", "-f", &metrics])));
    // Until the nodes know the Service, a connection of the API server to it would leave the cluster.
    let _ = kubectl(&["apply", "-f", &metrics, "--selector=!last"]).ok();
    let _ =
        kubectl(&["rollout", "status", "-n", "kube-system", "deployment/metrics-server", "--timeout=110s"])
            .ok();
    let _ = kubectl(&["apply", "-f", &metrics]).ok();

    let apply = |sample| namespace.kubectl(&["apply", "-f", &operator::repository(sample)]).ok();
    let demo = Hypercube::connect(&namespace, "demo", 3);
    let _ = apply("deploy/samples/tiering.yaml");
    let _ = demo.wait_complete();
    let _ = apply("deploy/samples/peer-autoscaler.yaml");
    // The pods share a small machine, and the test cannot wait for a quarter of an hour.
    let target = json!({"type": "AverageValue", "averageValue": format!("{TARGET_MILLICORES}m")});
    let soon = json!({"stabilizationWindowSeconds": 15, "policies": [{"type": "Pods", "value": 2, "periodSeconds": 15}]});
    let patch = json!({"spec": {
        "maxReplicas": 5,
        "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": target}}],
        "behavior": {"scaleUp": soon, "scaleDown": soon},
    }});
    let _ = namespace.kubectl(&["patch", "hpa", "demo", "--type=merge", "-p", &patch.to_string()]).ok();

    for topic in ["input", "output"] {
        demo.create_topic(topic, PARTITIONS);
    }
    start_copier(&demo, &clients);
    let has_peers =
        |count: usize| (demo.get()["spec"]["replicas"] == count && demo.pods().len() == count).then_some(());
    eventually("an autoscaler that is content with three peers", seconds(300), || {
        let hpa = namespace.kubectl(&["get", "hpa", "demo", "-o", "json"]).json();
        let used = hpa["status"]["currentMetrics"][0]["resource"]["current"]["averageValue"].as_str()?;
        has_peers(3).filter(|()| {
            used.strip_suffix('m')
                .and_then(|used| used.parse().ok())
                .is_some_and(|used: u32| used < TARGET_MILLICORES)
        })
    });
    let _ = load::during(&demo.endpoints, "input", PARTITIONS, PARTITIONS, |_| {
        eventually("five peers", seconds(300), || has_peers(5));
        let _ = demo.wait_complete();
    });
    let mut number = 0;
    eventually("three peers", seconds(600), || {
        number += 1;
        let _ = demo.hcube(&["publish", "input", &format!("quiet-{number}")]).ok();
        std::thread::sleep(seconds(2));
        has_peers(3)
    });

    let inputs = values(&demo, "input");
    eventually("all outputs", seconds(180), || (values(&demo, "output").len() >= inputs.len()).then_some(()));
    assert_eq!(values(&demo, "output"), inputs);
    let copier = namespace.get("pod", "copier").expect("it was started");
    assert_eq!(copier["status"]["containerStatuses"][0]["restartCount"], 0);
    let log = namespace.kubectl(&["logs", "copier"]).ok();
    assert!(!log.contains("aborting after") && !log.contains("repeating after"), "{log}");
}

//! Consumers of both protocols in three zones.

use hcube_tests::kubernetes::{Hypercube, Namespace, kubectl, load_test_image, spec};
use hcube_tests::program;
use serde_json::{Value, json};

const TOPIC: &str = "orders";
const PARTITIONS: u16 = 6;
/// Each partition has this many large messages, and then the message `last`.
const MESSAGES: usize = 100;
const MESSAGE_BYTES: usize = 5_000;
const TOPIC_BYTES: u64 = PARTITIONS as u64 * (MESSAGES * MESSAGE_BYTES) as u64;
/// Handshakes, metadata and the requests of the operator stay far below this. A single partition is above it.
const OVERHEAD_BYTES_MAX: u64 = TOPIC_BYTES / 10;

const ZONE: &str = "topology.kubernetes.io/zone";
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";
const FORWARDED: &str = r#"hcube_cross_zone_bytes_total{traffic="forwarding"}"#;
const REPLICATED: &str = r#"hcube_cross_zone_bytes_total{traffic="replication"}"#;
const PULLS: &str = r#"hcube_http_requests_total{operation="pull","#;

#[test]
#[ignore = "builds the image with Kafka's clients"]
fn consumers_cause_no_traffic_between_zones() {
    let namespace = Namespace::shared("hct-zones");
    let image = load_test_image("kafka-clients");
    // The workers are two zones. The pods of other tests do not tolerate the third one.
    let _ =
        kubectl(&["label", "nodes", "--selector", CONTROL_PLANE, "--overwrite", &format!("{ZONE}=zone-c")])
            .ok();
    let tolerations = json!([{ "key": CONTROL_PLANE, "operator": "Exists" }]);
    let mut spec = spec(3);
    spec["scheduling"] = json!({ "spread": "DoNotSchedule", "tolerations": tolerations });
    let demo = Hypercube::apply(&namespace, "demo", &spec, 3);
    let zones = [0, 1, 2].map(|vertex| demo.member(vertex)["zone"].as_str().unwrap_or_default().to_owned());
    assert!(
        ["zone-a", "zone-b", "zone-c"].iter().all(|zone| zones.iter().any(|own| own == zone)),
        "{zones:?}"
    );
    publish(&demo);
    let sum = |metric: &str| (0..3).map(|vertex| count(&demo, vertex, metric)).sum::<u64>();
    assert!(sum(REPLICATED) >= 2 * TOPIC_BYTES, "each message has crossed into two zones");

    for (vertex, zone) in (0..).zip(&zones) {
        let pulls_elsewhere = || sum(PULLS) - count(&demo, vertex, PULLS);
        let before = (sum(FORWARDED), pulls_elsewhere());
        let mut pod = consumers(&demo, zone, &image);
        pod["spec"]["nodeSelector"] = json!({ ZONE: zone });
        pod["spec"]["tolerations"] = tolerations.clone();
        let logs: Vec<String> = namespace.run_pod(&pod).into_iter().map(|output| output.ok()).collect();
        assert_eq!(
            logs[0].lines().filter(|line| *line == "last").count(),
            usize::from(PARTITIONS),
            "{}",
            logs[0]
        );
        assert_eq!(pulls_elsewhere(), before.1, "pulls outside {zone}");
        let (inside, outside) = received_bytes(&logs[1], vertex);
        assert!(
            inside >= TOPIC_BYTES && outside < OVERHEAD_BYTES_MAX,
            "{zone} is broker {vertex}: {}",
            logs[1]
        );
        let forwarded = sum(FORWARDED) - before.0;
        assert!(forwarded < OVERHEAD_BYTES_MAX, "peers have forwarded {forwarded} bytes for {zone}");
    }
}

fn publish(demo: &Hypercube<'_>) {
    demo.create_topic(TOPIC, PARTITIONS);
    let message = "x".repeat(MESSAGE_BYTES);
    for partition in 0..PARTITIONS {
        let partition = partition.to_string();
        let command = ["publish", TOPIC, "--partition", &partition];
        let _ = demo.hcube(&[&command[..], &[message.as_str(); MESSAGES], &["last"]].concat()).ok();
    }
}

/// A pod that reads the topic twice: with `hcube pull`, and with librdkafka.
fn consumers(demo: &Hypercube<'_>, zone: &str, image: &str) -> Value {
    let volume = ["--namespace", &demo.namespace.name, "k8s", "volume", "demo", "--kafka", "librdkafka"];
    let settings = program::run(program::command(&volume)).ok();
    let partitions = PARTITIONS.to_string();
    let messages = (usize::from(PARTITIONS) * (MESSAGES + 1)).to_string();
    let pull = ["pull", TOPIC, "--zone", zone, "--contains", "last"];
    let mut pod = demo.client_pod(zone, &[&pull, &[&settings, TOPIC, &partitions, &messages, zone]]);
    let kafka = &mut pod["spec"]["containers"][1];
    kafka["image"] = image.into();
    kafka["command"] = json!(["python", "/clients/zone.py"]);
    pod
}

/// The sum of a peer's counters that begin with this text.
fn count(demo: &Hypercube<'_>, vertex: u16, metric: &str) -> u64 {
    let metrics = demo.metrics(vertex);
    let lines = metrics.lines().filter(|line| line.starts_with(metric));
    lines
        .map(|line| line.rsplit(' ').next().and_then(|value| value.parse::<u64>().ok()).expect("a counter"))
        .sum()
}

/// The bytes that the Kafka consumer has received from one broker, and from all others.
fn received_bytes(log: &str, vertex: u16) -> (u64, u64) {
    let mut bytes = (0, 0);
    for (id, count) in log.lines().filter_map(|line| line.strip_prefix("broker ")?.split_once(' ')) {
        let sum = if id == vertex.to_string() { &mut bytes.0 } else { &mut bytes.1 };
        *sum += count.parse::<u64>().expect("a number of bytes");
    }
    bytes
}

//! Producers of librdkafka, Java and franz-go, and Kafka Streams, outside the cluster, while peers pause, restart, join and leave.

use std::process::Command;
use std::thread::sleep;

use hcube_tests::kubernetes::{Hypercube, Namespace, node_address, operator, spec};
use hcube_tests::program::RunningCommand;
use hcube_tests::{eventually, seconds};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::outages::{RevertOnDrop, pause_peer, restart_peer};

/// Runs the producers and their checker, with the directory of the test and the bootstrap address as arguments.
const ORDER: &str =
    r#"exec "$0" order --bootstrap "$2" --ca "$1/ca.crt" --token "$1/token" --rate 40 >"$1/log" 2>&1"#;

/// The same for Streams.
const COUNTS: &str = r#"exec "$0" counts "$2" "$1/ca.crt" "$1/token" >"$1/log" 2>&1"#;

#[test]
fn producers_behind_a_node_port_keep_their_order_during_faults() {
    run_clients("hct-kafka-producers", (ORDER, "all producers publish"), 5, disturb);
}

#[test]
#[ignore = "JVMs take the machine for themselves"]
fn streams_counts_exactly_once_through_scaling() {
    run_clients("hct-kafka-streams", (COUNTS, "Streams counts"), 7, |demo| {
        for peers in [7, 3] {
            demo.scale(peers);
            let _ = demo.wait_complete();
        }
    });
}

/// Runs a script behind a `NodePort`, and makes the faults after it has printed its line.
fn run_clients(
    namespace: &'static str,
    (script, line): (&str, &str),
    peers_max: u16,
    faults: fn(&Hypercube<'_>),
) {
    let namespace = Namespace::exclusive(namespace);
    let node = node_address();
    let mut exposed = spec(3);
    exposed["service"] = json!({ "type": "NodePort" });
    exposed["hosts"] = json!([node]);
    let demo = Hypercube::apply(&namespace, "demo", &exposed, peers_max);
    let service = namespace.get("service", "demo").expect("the Hypercube has a Service");
    let bootstrap = format!("{node}:{}", service["spec"]["ports"][0]["nodePort"]);
    let status = demo.hcube_port_forwarded(&["k8s", "status", "--output", "json"]).json();
    assert_eq!(status["external_addresses"], json!([bootstrap]));

    let dir = tempfile::tempdir().expect("a temporary directory");
    for (name, text) in [("ca.crt", &*demo.ca_certificates()), ("token", demo.token())] {
        std::fs::write(dir.path().join(name), text).expect("a temporary directory takes a file");
    }
    let mut command = Command::new("sh");
    command.args(["-c", script, &operator::repository("tests/kafka/run")]).arg(dir.path()).arg(&bootstrap);
    let mut order = RunningCommand::start(command);
    let log = || std::fs::read_to_string(dir.path().join("log")).unwrap_or_default();
    let pid = Pid::from_raw(order.id().cast_signed()).expect("a child has an ID");
    // The first run downloads and builds the clients.
    eventually("producers that publish", seconds(900), || {
        assert!(order.is_running(), "{}", log());
        log().contains(line).then_some(())
    });
    {
        // The signal ends the time for faults. The checker then reads the topic.
        let _end =
            RevertOnDrop(|| kill_process(pid, Signal::TERM).expect("a child exists until it is awaited"));
        faults(&demo);
    }
    assert_eq!(order.finish(seconds(420)).code, Some(0), "{}", log());
}

/// Kubernetes chooses the peer of each connection. So each of the first three gets a fault.
fn disturb(demo: &Hypercube<'_>) {
    let pause = |vertex| {
        pause_peer(vertex, &demo.machine(vertex), seconds(3));
        sleep(seconds(2));
    };
    (0..3).for_each(pause);
    demo.scale(5);
    let _ = demo.wait_complete();
    pause(0);
    restart_peer(demo, 1, &demo.machine(1));
    let uid = demo.uid(2);
    let _ = demo.namespace.kubectl(&["delete", "pod", &demo.pod(2), "--wait=false"]).ok();
    demo.wait_replaced(2, uid.as_deref());
    demo.scale(3);
    let _ = demo.wait_complete();
}

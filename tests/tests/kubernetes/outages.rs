//! Outages of nodes, the operator and the API server under load.

use std::process::Command;
use std::time::{Duration, Instant};

use hcube_tests::kubernetes::{Hypercube, Namespace, condition, figures, holds, kubectl, operator, spec};
use hcube_tests::{HttpResponse, http, seconds};

/// Reverts a disturbance when the test ends or panics.
pub struct RevertOnDrop<F: Fn()>(pub F);

impl<F: Fn()> Drop for RevertOnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

#[test]
fn a_drain_is_resumed_by_the_next_operator() {
    let namespace = Namespace::exclusive("hct-drain");
    let demo = Hypercube::apply(&namespace, "demo", &spec(5), 5);
    demo.under_load(4, |_| {
        demo.scale(3);
        let _ = demo.wait_until("has begun to drain", |object| {
            holds(object, "Draining", true) || object["status"]["replicas"].as_u64() < Some(5)
        });
        operator::kill();
        let _ = demo.wait_complete();
    });
    operator::wait_rolled_out();
}

#[test]
fn draining_a_node_evicts_one_peer_at_a_time() {
    let namespace = Namespace::exclusive("hct-machine");
    let cube = Hypercube::apply(&namespace, "drained", &spec(3), 3);
    let mut machines: Vec<String> = Vec::new();
    for pod in cube.pods() {
        machines.push(pod["spec"]["nodeName"].as_str().unwrap_or_default().to_owned());
    }
    machines.sort();
    let two = machines.windows(2).find(|pair| pair[0] == pair[1]);
    let machine =
        two.map(|pair| pair[0].clone()).unwrap_or_else(|| panic!("no machine has two: {machines:?}"));
    cube.under_load(3, |progress| {
        let revert = RevertOnDrop(|| drop(kubectl(&["uncordon", &machine])));
        let drained = kubectl(&[
            "drain",
            &machine,
            "--ignore-daemonsets",
            "--delete-emptydir-data",
            "--pod-selector=app.kubernetes.io/instance=drained",
            "--timeout=25s",
        ])
        .expect_code(1);
        assert!(drained.stderr.contains("would violate the pod's disruption budget"), "{drained}");
        let waits = |pod: &serde_json::Value| pod["status"]["phase"] == "Pending";
        assert_eq!(cube.pods().iter().filter(|pod| waits(pod)).count(), 1, "one eviction succeeds");
        let object = cube.wait_until("is Degraded", |object| holds(object, "Degraded", true));
        let message = condition(&object, "Degraded")["message"].as_str().unwrap_or_default().to_owned();
        assert!(message.contains("drained-"), "{message}");
        assert!(holds(&object, "Ready", true) && holds(&object, "Reconciling", true), "{object}");
        progress.wait_for_progress();
        figures::gaps("machine drained", "messages", &progress.latencies());
        drop(revert);
        let _ = cube.wait_complete();
    });
}

#[test]
fn clients_are_served_during_an_api_server_outage() {
    let namespace = Namespace::exclusive("hct-api");
    let demo = Hypercube::apply(&namespace, "demo", &spec(3), 3);
    demo.under_load(3, |progress| {
        let verify = demo.client_pod("verify", &[&["verify", "--duration", "30s"]]);
        namespace.apply(&[verify]);
        let is_running = |pod: &serde_json::Value| pod["status"]["phase"] == "Running";
        let _ = namespace.wait_until("pod", "verify", "is running", seconds(60), is_running);
        let machine = demo.machine(0);
        let revert = pause_api_server();
        let began = Instant::now();
        restart_peer(&demo, 0, &machine);
        std::thread::sleep(seconds(30).saturating_sub(began.elapsed()));
        progress.wait_for_progress();
        drop(revert);
        figures::gaps("API server away for 30 s, a peer killed", "messages", &progress.latencies());
        let began = Instant::now();
        hcube_tests::eventually("an API server", seconds(120), || namespace.get("hypercube", "demo"));
        let _ = demo.wait_settled();
        demo.scale(4);
        let _ = demo.wait_complete();
        let what = "back, and scaled 3 to 4";
        figures::record("API server away for 30 s", what, &figures::seconds(began.elapsed()));
        for output in namespace.outputs_of_pod("verify") {
            let _ = output.ok();
        }
    });
}

/// Pauses the API server until the result is dropped.
pub fn pause_api_server() -> impl Drop {
    let machines =
        kubectl(&["get", "nodes", "-l", "node-role.kubernetes.io/control-plane", "-o", "name"]).ok();
    let machine = machines.trim().trim_start_matches("node/").to_owned();
    // Other parts of the control plane keep running, because pods need its DNS server.
    let signal = move |name: &str| run_on(&machine, &format!("pkill -{name} -x kube-apiserver"));
    signal("STOP");
    RevertOnDrop(move || signal("CONT"))
}

/// Kills a peer. Its successor has to verify tokens with the signing keys that are stored on its disk.
pub fn restart_peer(demo: &Hypercube<'_>, vertex: u16, machine: &str) {
    let client = http::client();
    let response = || {
        let url = format!("{}/v1/topics", demo.endpoints[usize::from(vertex)]);
        HttpResponse::of(&client, client.get(url)).ok().filter(|response| response.status != 503)
    };
    signal_peer(vertex, machine, "KILL");
    hcube_tests::eventually("the end of the peer", seconds(10), || response().is_none().then_some(()));
    let _ = hcube_tests::eventually("the restarted peer", seconds(60), response).expect(200);
}

/// Pauses a peer of the Hypercube `demo` for this time.
pub fn pause_peer(vertex: u16, machine: &str, time: Duration) {
    let _resume = RevertOnDrop(|| signal_peer(vertex, machine, "CONT"));
    signal_peer(vertex, machine, "STOP");
    std::thread::sleep(time);
}

/// Sends a signal to a peer of the Hypercube `demo`. Fails if the node has no such process.
fn signal_peer(vertex: u16, machine: &str, signal: &str) {
    let script = format!(
        "for pid in $(pgrep -x hcube-node); do \
         if grep -qz POD_NAME=demo-{vertex} /proc/$pid/environ; then kill -{signal} $pid; found=1; fi; done; test -n \"$found\""
    );
    run_on(machine, &script);
}

/// Runs a script on a node of the kind cluster.
#[track_caller]
pub fn run_on(machine: &str, script: &str) {
    let output = Command::new("docker").args(["exec", machine, "sh", "-c", script]).output();
    let output = output.expect("docker starts");
    assert!(output.status.success(), "{script} on {machine}: {output:?}");
}

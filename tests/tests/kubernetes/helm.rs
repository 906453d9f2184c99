//! Installs, upgrades and uninstalls the chart with Helm 3 and Helm 4.

use std::process::{Command, Stdio};

use hcube_tests::kubernetes::{
    Hypercube, Namespace, ReadmeShell, file, is_ready, kubectl, operator, resource, spec,
};
use hcube_tests::program::{self, RunningCommand};
use hcube_tests::seconds;
use serde_json::{Value, json};

use crate::deletion::{delete, wait_terminated};
use crate::readme;

/// Release name and namespace in the documentation.
const RELEASE: &str = "hcube";
const DEFINITIONS: [&str; 3] =
    ["crd/hypercubes.hcube.dev", "crd/hypercubetopics.hcube.dev", "crd/hypercubegrants.hcube.dev"];

/// Replaces the chart's operator with that of `deploy/hcube.yaml` when the test ends or panics.
struct Restore;

impl Drop for Restore {
    fn drop(&mut self) {
        for namespace in [RELEASE, operator::NAMESPACE] {
            let uninstall = ["uninstall", RELEASE, "--ignore-not-found", "--wait", "--timeout=60s"];
            let _ = helm("helm", namespace, &uninstall);
        }
        let _ = kubectl(&["delete", "namespace", RELEASE, "--ignore-not-found", "--timeout=120s"]);
        let _ = kubectl(&["apply", "-f", &operator::repository("deploy/hcube.yaml")]);
    }
}

fn helm(program: &str, namespace: &str, arguments: &[&str]) -> program::CommandOutput {
    let mut command = Command::new(program);
    command.args(arguments).args(["--namespace", namespace]).stdin(Stdio::null());
    RunningCommand::start(command).finish(seconds(300))
}

/// The uids of the operator's pods.
fn operators(namespace: &str) -> Vec<Value> {
    let selector = format!("app.kubernetes.io/name=hcube-operator,app.kubernetes.io/instance={RELEASE}");
    let list = kubectl(&["-n", namespace, "get", "pods", "-l", &selector, "-o", "json"]).json();
    let pods = list["items"].as_array().cloned().unwrap_or_default();
    pods.iter().map(|pod| pod["metadata"]["uid"].clone()).collect()
}

#[test]
fn documented_helm_lines_work_and_definitions_outlive_the_release() {
    let namespace = Namespace::exclusive("hct-helm");
    let restore = Restore;
    let kept = Hypercube::apply(&namespace, "kept", &spec(1), 1);
    kept.create_topic("t", 1);
    let acked = kept.publish("t", "kept", 5);

    // Helm has to start without existing definitions.
    wait_for_garbage_collector(&namespace);
    delete("-f deploy/hcube.yaml", &["-f", &operator::repository("deploy/hcube.yaml")], || {
        wait_terminated(&kept);
    });
    assert_eq!(namespace.list("pvc").len(), 1, "the volume is kept");
    let _ = kept.hcube_port_forwarded(&["k8s", "status"]).expect_code(3);

    let shell = ReadmeShell::new(&namespace);
    for line in readme::block_with("helm test") {
        let printed = shell.run(&line).ok();
        assert!(!printed.is_empty(), "{line} printed nothing");
        if line.starts_with("helm test") {
            assert!(printed.contains("Succeeded"), "{printed}");
        }
    }
    namespace.apply(&[resource("kept", &spec(1))]);
    let _ = kept.wait_settled();
    let _ = kept.check("t", 1, &acked, &[0]);

    // Helm 4 upgrades the release of Helm 3.
    let chart = operator::repository("charts/hcube");
    let before = operators(RELEASE);
    assert_eq!(before.len(), 2);
    let upgrade =
        ["upgrade", RELEASE, &chart, "--reuse-values", "--set", "operator.log.level=debug", "--wait"];
    let _ = helm("helm4", RELEASE, &upgrade).ok();
    let after = operators(RELEASE);
    assert!(
        after.iter().any(|pod| !before.contains(pod)),
        "an upgrade that changes the operator replaces it"
    );
    let _ = kept.wait_settled();

    // Peers keep running without the operator. Definitions and Hypercubes are kept.
    let _ = helm("helm4", RELEASE, &["uninstall", RELEASE, "--wait", "--timeout=120s"]).ok();
    let _ = kubectl(&[&["get"], &DEFINITIONS[..]].concat()).ok();
    let _ = kubectl(&["-n", RELEASE, "get", "hypercube", "demo"]).ok();
    let _ = kept.check("t", 1, &acked, &[0]);

    // The README's command installs only the operator, which then serves other namespaces.
    for line in readme::block_with("helm install") {
        let _ = shell.run(&line).ok();
    }
    namespace.apply(&[resource("later", &json!({ "paused": true }))]);
    let is_observed = |object: &Value| object["status"].is_object();
    let _ = namespace.wait_until("hypercube", "later", "has a status", seconds(120), is_observed);
    let _ = helm("helm", RELEASE, &["uninstall", RELEASE, "--wait", "--timeout=120s"]).ok();

    // Another release takes over its namespace and leaves the definitions unchanged.
    let values = file(&[]);
    let settings = json!({
        "crds": { "install": false },
        "watchNamespace": namespace.name,
        "hypercube": { "enabled": true, "name": "own", "spec": spec(1) },
    });
    std::fs::write(values.path(), settings.to_string()).expect("a temporary file takes values");
    let values = values.path().to_string_lossy().into_owned();
    let install = ["install", RELEASE, &chart, "--values", &values, "--wait", "--timeout=120s"];
    let _ = helm("helm4", &namespace.name, &install).ok();
    let _ = namespace.wait_until("hypercube", "own", "is Ready", seconds(120), is_ready);
    let tested = helm("helm4", &namespace.name, &["test", RELEASE, "--timeout=120s"]).ok();
    assert!(tested.contains("Succeeded"), "{tested}");
    wait_owned_by(&kept, &format!("{}/hcube-operator", namespace.name));
    let _ = helm("helm4", &namespace.name, &["uninstall", RELEASE, "--wait", "--timeout=120s"]).ok();

    // `kubectl apply` takes over the definitions that Helm kept. A Hypercube can be applied immediately.
    drop(restore);
    namespace.apply(&[resource("other", &spec(1))]);
    let _ = namespace.wait_until("hypercube", "other", "is Ready", seconds(120), is_ready);
    operator::wait_rolled_out();
    wait_owned_by(&kept, "hcube-system/hcube-operator");

    // Helm takes over what `kubectl apply` has installed. The peers keep running.
    let _restore = Restore;
    let peer = kept.uid(0);
    for line in readme::block_with("helm install hcube charts/hcube --namespace hcube-system") {
        let _ = shell.run(&line).ok();
    }
    operator::wait_rolled_out();
    let _ = kept.wait_settled();
    assert_eq!(kept.uid(0), peer, "a peer was restarted");
    let _ = kept.check("t", 1, &acked, &[0]);
}

/// Kubernetes' garbage collector looks for new definitions every 30 s. If one is deleted before that, what its objects own may stay
/// for ever. A deletion in the foreground ends only when the collector watches Hypercubes.
fn wait_for_garbage_collector(namespace: &Namespace) {
    namespace.apply(&[resource("probe", &json!({ "paused": true }))]);
    let _ =
        namespace.kubectl(&["delete", "hypercube", "probe", "--cascade=foreground", "--timeout=100s"]).ok();
}

/// Waits until an operator owns a Hypercube.
fn wait_owned_by(cube: &Hypercube<'_>, operator: &str) {
    let _ = cube
        .wait_until(&format!("is owned by {operator}"), |object| object["status"]["operator"] == operator);
}

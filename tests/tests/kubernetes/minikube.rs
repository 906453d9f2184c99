//! hcube on the minikube of `tests/minikube/up`. After a restart, its provisioner gives old directories to new claims.

use std::process::{Command, Stdio};

use hcube_tests::kubernetes::{Hypercube, Namespace, condition, holds, kubectl};
use hcube_tests::program::RunningCommand;
use hcube_tests::{eventually, readme, seconds};
use serde_json::{Value, json};

const NAMESPACE: &str = "hct-minikube";

/// One test for all steps, because each needs the directories that the previous ones leave behind.
#[test]
fn hypercube_outlives_a_restart_of_minikube_and_its_old_directories() {
    let context = kubectl(&["config", "current-context"]).ok();
    assert_eq!(context.trim(), "minikube", "run `tests/run --stage minikube`");
    shell("deploy/images/load");
    shell("helm upgrade --install hcube charts/hcube --namespace hcube --create-namespace --wait");
    let namespace = Namespace::shared(NAMESPACE);
    // Without NodePorts: the commands connect through the kubeconfig, like those of a new user.
    let demo = Hypercube::connect(&namespace, "demo", 0);

    missing_dns_is_named(&demo);
    publish_and_subscribe(&demo);
    volume_of_root_is_named(&demo);
    restart_minikube(&demo);
    added_pods_discard_the_data_of_removed_nodes(&demo);
    retained_data_needs_the_user(&demo);
    peers_are_replaced_in_their_directories(&demo);
    user_decides_about_a_deleted_hypercube(&demo);
}

#[track_caller]
fn shell(line: &str) -> String {
    let mut command = Command::new("bash");
    command.args(["-ec", line]).current_dir(readme::root()).stdin(Stdio::null());
    // Build scripts watch the variables that cargo sets for a test, so a build with them would compile much again.
    for (name, _) in std::env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    // The first line may have to build the programs.
    RunningCommand::start(command).finish(seconds(1800)).ok()
}

/// Runs a command on the node, in the directory with the volumes.
#[track_caller]
fn on_node(line: &str) -> String {
    shell(&format!("minikube ssh -- 'cd /tmp/hostpath-provisioner/{NAMESPACE} && {line}'"))
}

#[track_caller]
fn run_kubectl(arguments: &str) {
    shell(&format!("kubectl --namespace {NAMESPACE} {arguments}"));
}

/// Waits for a reason of `Stalled`, and returns the commands in its message.
#[track_caller]
fn suggested_commands(demo: &Hypercube<'_>, reason: &str) -> Vec<String> {
    let message = demo.wait_condition("Stalled", reason);
    message.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

#[track_caller]
fn follow_advice(demo: &Hypercube<'_>, reason: &str) {
    shell(&suggested_commands(demo, reason).join("\n"));
}

#[track_caller]
fn scale(demo: &Hypercube<'_>, peers: u16) {
    demo.scale(peers);
    let _ = demo.wait_complete();
}

#[track_caller]
fn assert_messages_are_kept(demo: &Hypercube<'_>) {
    assert_eq!(demo.hcube_port_forwarded(&["pull", "greetings"]).ok(), "hello\nworld\n");
}

/// Makes the directory of a claim outlive it, without another restart of minikube.
#[track_caller]
fn keep_directory(demo: &Hypercube<'_>, claim: &str) {
    let claim = demo.namespace.get("pvc", claim).expect("the claim exists");
    let volume = &claim["spec"]["volumeName"];
    run_kubectl(&format!(
        r#"patch pv {volume} -p '{{"spec":{{"persistentVolumeReclaimPolicy":"Retain"}}}}'"#
    ));
}

/// Waits until a vertex has another node.
#[track_caller]
fn wait_new_node(demo: &Hypercube<'_>, vertex: usize, old: &Value) {
    let _ = demo.wait_until("has a new node", |object| {
        object["status"]["members"][vertex]["nodeId"].as_u64() > old.as_u64()
    });
    let _ = demo.wait_settled();
    assert_messages_are_kept(demo);
}

fn missing_dns_is_named(demo: &Hypercube<'_>) {
    shell("kubectl --namespace kube-system scale deployment/coredns --replicas=0");
    shell("kubectl --namespace kube-system delete pods --selector k8s-app=kube-dns");
    run_kubectl("apply -f deploy/samples/hypercube.yaml");
    follow_advice(demo, "NameResolutionFailed");
    let object = demo.get();
    for (kind, status) in [("Ready", false), ("Degraded", true), ("Reconciling", true)] {
        assert!(holds(&object, kind, status), "{kind}: {object}");
    }
    let ready = condition(&object, "Ready").to_string();
    assert!(ready.contains(&format!("demo-peers.{NAMESPACE}.svc.cluster.local")), "{ready}");
    shell("kubectl --namespace kube-system scale deployment/coredns --replicas=1");
    let _ = demo.wait_settled();
}

fn publish_and_subscribe(demo: &Hypercube<'_>) {
    let _ = demo.hcube_port_forwarded(&["topic", "create", "greetings"]).ok();
    let subscribe = ["subscribe", "greetings", "--from", "earliest", "--follow", "--limit", "2"];
    let subscriber = RunningCommand::start(demo.port_forward_command(&subscribe));
    let _ = demo.hcube_port_forwarded(&["publish", "greetings", "hello", "world"]).ok();
    assert_eq!(subscriber.finish(seconds(60)).ok(), "hello\nworld\n");
    assert_messages_are_kept(demo);
}

/// Grows to five peers. The last one gets a directory of root, as on every further node of a minikube.
fn volume_of_root_is_named(demo: &Hypercube<'_>) {
    on_node("sudo mkdir -p data-demo-4/hcube");
    demo.scale(5);
    follow_advice(demo, "VolumeNotWritable");
    let _ = demo.wait_settled();
}

fn restart_minikube(demo: &Hypercube<'_>) {
    let container = |pod: &Value| pod["status"]["containerStatuses"][0].clone();
    let before: Vec<Value> = demo.pods().iter().map(|pod| container(pod)["containerID"].clone()).collect();
    shell("minikube stop; minikube start");
    // Until then, the status of the pods and of the Hypercube is that before the stop.
    eventually("restarted peers", seconds(180), || {
        let is_new = |now: &Value| now["ready"] == true && !before.contains(&now["containerID"]);
        (demo.pods().iter().map(container).filter(is_new).count() == before.len()).then_some(())
    });
    let _ = demo.wait_settled();
    assert_messages_are_kept(demo);
}

/// One of the nodes has no record of its removal, like a peer that was down at that time.
fn added_pods_discard_the_data_of_removed_nodes(demo: &Hypercube<'_>) {
    let last = demo.member(4)["nodeId"].clone();
    on_node("sudo cp -a data-demo-4/hcube before-removal");
    scale(demo, 3);
    assert_eq!(demo.namespace.list("pvc").len(), 3);
    on_node("test -e data-demo-3/hcube/identity && sudo rm -r data-demo-4/hcube");
    on_node("sudo mv before-removal data-demo-4/hcube");
    scale(demo, 5);
    wait_new_node(demo, 3, &last);
    let _ = demo.namespace.wait_event("demo", "DataDiscarded", seconds(10));
}

fn retained_data_needs_the_user(demo: &Hypercube<'_>) {
    let _ = demo.patch(&json!({ "storage": { "whenScaled": "Retain" } })).ok();
    scale(demo, 4);
    let files = || on_node("cksum data-demo-4/hcube/identity && test -d data-demo-4/hcube/log");
    let retained = files();
    keep_directory(demo, "data-demo-4");
    run_kubectl("delete pvc data-demo-4");
    demo.scale(5);
    let commands = suggested_commands(demo, "VolumeRetained");
    assert_eq!(files(), retained);
    shell(&commands[0]);
    let _ = demo.wait_settled();
    let _ = demo.patch(&json!({ "storage": { "whenScaled": "Delete" } })).ok();
    scale(demo, 3);
}

/// A running peer, then a damaged one, for which a new claim is no remedy.
fn peers_are_replaced_in_their_directories(demo: &Hypercube<'_>) {
    let cluster = demo.get()["status"]["clusterId"].clone();
    let node = demo.member(1)["nodeId"].clone();
    run_kubectl(&format!(
        "annotate --overwrite hypercube demo hcube.dev/discard-data=demo-1/{cluster}/{node}"
    ));
    wait_new_node(demo, 1, &node);

    let node = demo.member(2)["nodeId"].clone();
    // These directories keep the running peer from writing both files again.
    let temporary = "data-demo-2/hcube/identity.tmp data-demo-2/hcube/metadata.tmp";
    on_node(&format!("sudo mkdir -p {temporary} || (sleep 1 && sudo mkdir -p {temporary})"));
    on_node("sudo truncate --size 10 data-demo-2/hcube/identity data-demo-2/hcube/metadata");
    run_kubectl("delete pvc/data-demo-2 pod/demo-2");
    on_node(&format!("sudo rmdir {temporary}"));
    follow_advice(demo, "VolumeDamaged");
    wait_new_node(demo, 2, &node);
}

fn user_decides_about_a_deleted_hypercube(demo: &Hypercube<'_>) {
    let create_again = |annotation: &str| {
        run_kubectl("delete hypercube demo");
        run_kubectl("delete pvc --all");
        // The provisioner deletes the directories that it has handed out since its restart.
        eventually("released volumes", seconds(60), || {
            (!on_node("ls").contains("data-demo-2")).then_some(())
        });
        run_kubectl("apply -f deploy/samples/hypercube.yaml");
        let commands = suggested_commands(demo, "VolumeNotEmpty");
        shell(commands.iter().find(|command| command.contains(annotation)).expect("both ways are offered"));
        demo.wait_settled()["status"]["clusterId"].clone()
    };
    let cluster = demo.get()["status"]["clusterId"].clone();
    assert_eq!(create_again("adopt-data"), cluster);
    assert_messages_are_kept(demo);
    for claim in ["data-demo-0", "data-demo-1"] {
        keep_directory(demo, claim);
    }
    assert_ne!(create_again("discard-data"), cluster);
    let topics = demo.hcube_port_forwarded(&["topic", "list"]).ok();
    assert!(!topics.contains("greetings"), "{topics}");
    publish_and_subscribe(demo);
}

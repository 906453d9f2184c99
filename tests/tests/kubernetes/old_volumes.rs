//! All volumes of a Hypercube return from snapshots of different ages.

use hcube_tests::kubernetes::{Hypercube, Namespace, api, spec};
use hcube_tests::losses::{OFFSET_JUMP, assert_listed};
use hcube_tests::{CommandOutput, eventually, seconds};
use serde_json::{Value, json};

use crate::outages::run_on;

const LABELS: [&str; 3] = ["00", "01", "10"];

/// A copy of a volume's directory, on the node that has the volume.
struct VolumeSnapshot {
    machine: String,
    volume: String,
    copy: String,
}

impl VolumeSnapshot {
    /// Copies the volume of a running peer. The peer is stopped by a signal meanwhile, so all files are of one instant.
    fn take(demo: &Hypercube<'_>, vertex: u16) -> Self {
        let claim =
            demo.namespace.get("pvc", &format!("data-{}", demo.pod(vertex))).expect("the peer has a claim");
        let name = claim["spec"]["volumeName"].as_str().expect("the claim is bound");
        let object = api::object(&format!("{}/{name}", api::path(None, "pv"))).expect("the volume exists");
        let volume =
            object["spec"]["hostPath"]["path"].as_str().expect("the volume is a directory").to_owned();
        let copy = format!("{volume}.snapshot");
        let machine = demo.machine(vertex);
        let uid = demo.uid(vertex).expect("the peer has a pod");
        // Other tests have peers with the same name. The mounts of a process contain the uid of its pod.
        let script = format!(
            "for pid in $(pgrep -x hcube-node); do if grep -qs {uid} /proc/$pid/mountinfo; then \
             kill -STOP $pid; cp -a --sparse=always {volume} {copy}; status=$?; kill -CONT $pid; exit $status; \
             fi; done; exit 1"
        );
        run_on(&machine, &script);
        Self { machine, volume, copy }
    }

    fn restore(self) {
        let Self { machine, volume, copy } = self;
        run_on(&machine, &format!("rm -r {volume} && mv {copy} {volume}"));
    }
}

/// The paused operator leaves the StatefulSet without pods.
fn stop_all_pods(demo: &Hypercube<'_>) {
    let _ = demo.patch(&json!({ "paused": true })).ok();
    let _ = demo.wait_condition("Stalled", "Paused");
    let _ = demo.namespace.kubectl(&["scale", "statefulset", &demo.name, "--replicas=0"]).ok();
    for vertex in 0..3 {
        demo.namespace.wait_gone("pod", &demo.pod(vertex), seconds(120));
    }
}

fn reports_loss(demo: &Hypercube<'_>) -> bool {
    let output = demo.hcube(&["doctor", "-o", "json"]);
    let diagnosis: Value = serde_json::from_str(&output.stdout).expect("doctor prints JSON");
    let findings = diagnosis["findings"].as_array().expect("a diagnosis has findings");
    findings.iter().any(|finding| finding["cause"] == "data-lost")
}

fn scrub(demo: &Hypercube<'_>, options: &[&str]) -> CommandOutput {
    demo.hcube_port_forwarded(&[&["cluster", "scrub", "-o", "json"], options].concat())
}

#[test]
fn volumes_from_snapshots_of_different_ages_continue_with_the_newest() {
    let namespace = Namespace::shared("hct-old-volumes");
    let demo = Hypercube::apply(&namespace, "demo", &spec(3), 3);
    let members = || [0, 1, 2].map(|vertex| demo.member(vertex)["nodeId"].clone());
    let before = members();
    demo.create_topic("t", 1);
    let mut kept = Vec::new();
    let mut snapshots = Vec::new();
    for vertex in [0, 2, 1] {
        kept.extend(demo.publish("t", &format!("snapshot-{vertex}"), 10));
        let _ = demo.check("t", 1, &kept, &[vertex]);
        // Peers store each other's marks twice a second. Snapshots that are closer than that look like a power cut.
        std::thread::sleep(seconds(2));
        snapshots.push(VolumeSnapshot::take(&demo, vertex));
    }
    let lost = demo.publish("t", "lost", 10);

    stop_all_pods(&demo);
    snapshots.into_iter().for_each(VolumeSnapshot::restore);
    let _ = demo.patch(&json!({ "paused": false })).ok();
    let _ = demo.wait_complete();
    assert_eq!(members(), before);

    let new = demo.publish("t", "new", 10);
    assert!(new[0].offset >= OFFSET_JUMP, "{new:?}");
    kept.extend(new);
    for label in LABELS {
        demo.wait_exactly("t", label, &kept);
    }

    eventually("the finding data-lost", seconds(60), || reports_loss(&demo).then_some(()));
    let status: Value =
        serde_json::from_str(&scrub(&demo, &[]).expect_code(1).stdout).expect("scrub prints JSON");
    assert_listed(&status["losses"], "old-disks", "t", &lost);
    let _ = scrub(&demo, &["--accept-data-loss"]).ok();
    eventually("health without the loss", seconds(60), || (!reports_loss(&demo)).then_some(()));
    let _ = scrub(&demo, &[]).ok();
}

//! A namespace or the volumes are deleted, and `kubectl apply` brings the hypercube back.

use std::process::Command;

use hcube_tests::kubernetes::{
    Hypercube, Namespace, holds, kubectl, load_test_image, resource, restricted_container, restricted_pod,
    spec,
};
use hcube_tests::{eventually, load, program, seconds};
use serde_json::{Value, json};

const NAMESPACE: &str = "hct-archive";
const PARTITIONS: u16 = 4;
const SECRET: &str = "secret-of-the-tests";

#[test]
fn each_restored_input_is_in_the_output_exactly_once() {
    let clients = load_test_image("kafka-clients");
    let namespace = Namespace::exclusive(NAMESPACE);
    let store = namespace.sibling("store");
    let endpoint = start_store(&store);
    let archived = |peers| {
        let mut spec = spec(peers);
        spec["archive"] =
            json!({"url": "s3://archive/demo", "endpoint": endpoint, "secretName": "s3", "interval": "5s"});
        spec
    };

    namespace.apply(&[secret("s3", SECRET)]);
    let old = Hypercube::apply(&namespace, "demo", &archived(3), 3);
    for topic in ["input", "output"] {
        old.create_topic(topic, PARTITIONS);
    }
    start_copier(&old, &clients);
    let _ = old.wait_until("is Archiving", |object| {
        holds(object, "Archiving", true) && object["status"]["archive"]["newestRestorePoint"].is_string()
    });
    assert!(namespace.kubectl(&["get", "hypercubes"]).ok().contains("RESTORE-POINT"));
    let (saved, _) = load::during(&old.endpoints, "input", PARTITIONS, 2, |progress| {
        eventually("copied messages", seconds(180), || (values(&old, "output").len() > 100).then_some(()));
        let saved = values(&old, "input");
        let _ = old.hcube_port_forwarded(&["archive", "checkpoint"]).ok();
        progress.wait_for_progress();
        saved
    });
    // So that the copier has work left, and usually an open transaction, at the last restore point.
    let backlog: Vec<String> = (0..5000).map(|number| format!("late-{number}")).collect();
    let mut publish = old.command(&["publish", "input"]);
    publish.args(backlog);
    let _ = program::run(publish).ok();
    let _ = old.hcube_port_forwarded(&["archive", "checkpoint"]).ok();
    let _ = kubectl(&["delete", "namespace", NAMESPACE, "--timeout=110s"]).ok();
    drop(old);
    drop(namespace);

    let namespace = Namespace::exclusive(NAMESPACE);
    let new = Hypercube::connect(&namespace, "demo", 4);
    let mut spec = archived(4);
    spec["archive"]["secretName"] = "wrong".into();
    namespace.apply(&[secret("s3", SECRET), secret("wrong", &format!("wrong-{SECRET}"))]);
    let stalls = |spec: &Value, reason| {
        namespace.apply(&[resource("demo", spec)]);
        assert!(!new.wait_condition("Stalled", reason).contains(SECRET));
        assert_eq!(new.get()["status"]["bootstrapped"], false);
    };
    stalls(&spec, "StoreRefused");
    spec = archived(4);
    stalls(&spec, "ArchiveInUse");
    spec["restore"] = json!({"at": "2020-01-01T00:00:00Z"});
    stalls(&spec, "NoRestorePoint");
    spec["restore"] = json!({});
    namespace.apply(&[resource("demo", &spec)]);
    let _ = new.wait_complete();

    let inputs = values(&new, "input");
    assert!(
        inputs.len() >= saved.len() + 5000 && saved.iter().all(|value| inputs.binary_search(value).is_ok())
    );
    start_copier(&new, &clients);
    let outputs = eventually("all outputs", seconds(300), || {
        let lag = new.hcube(&["group", "show", "input", "input", "-o", "json"]).json()["lag"].take();
        Some(values(&new, "output")).filter(|outputs| lag == 0 && outputs.len() >= inputs.len())
    });
    assert!(outputs == inputs, "{} outputs differ from {} inputs", outputs.len(), inputs.len());
    let _ = new.hcube_port_forwarded(&["archive", "checkpoint"]).ok();
}

#[test]
fn a_volume_holds_the_archive_and_a_takeover_can_skip_its_wait() {
    let namespace = Namespace::exclusive("hct-archive-claim");
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    namespace.apply(&[json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "archive"}, "spec": claim})]);
    let mut spec = spec(3);
    spec["archive"] = json!({"url": "file:///archive/demo", "claimName": "archive", "interval": "1h"});
    let old = Hypercube::apply(&namespace, "old", &spec, 3);
    old.create_topic("bills", PARTITIONS);
    let _ = old.hcube(&["publish", "bills", "1", "2", "3"]).ok();
    let _ = old.hcube_port_forwarded(&["archive", "checkpoint"]).ok();
    let _ = namespace.kubectl(&["delete", "hypercube", "old", "--cascade=foreground", "--timeout=110s"]).ok();

    let new = Hypercube::connect(&namespace, "new", 3);
    spec["restore"] = json!({});
    namespace.apply(&[resource("new", &spec)]);
    let _ = new.wait_until("shows its wait", |object| object["status"].to_string().contains("min more"));
    spec["restore"] = json!({"skipWait": true});
    namespace.apply(&[resource("new", &spec)]);
    let _ = new.wait_complete();
    assert_eq!(values(&new, "bills"), ["1", "2", "3"]);
    let _ = new.wait_until("is Archiving", |object| holds(object, "Archiving", true));
}

#[test]
fn the_only_copy_cannot_be_removed_and_survives_a_stop() {
    let namespace = Namespace::exclusive("hct-tiering");
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    namespace.apply(&[json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "archive"}, "spec": claim})]);
    let mut spec = spec(3);
    spec["archive"] = json!({"url": "file:///archive/demo", "claimName": "archive", "interval": "1s", "localRetention": "1s"});
    let demo = Hypercube::apply(&namespace, "demo", &spec, 3);
    demo.create_topic("bills", PARTITIONS);
    let _ = demo.hcube(&["publish", "bills", "1", "2", "3"]).ok();
    let _ = demo.wait_until("has the only copy", |object| {
        object["status"]["archive"]["onlyCopyAt"] == "file:///archive/demo"
    });
    for archive in [Value::Null, json!({"url": "file:///archive/other"})] {
        assert!(demo.patch(&json!({"archive": archive})).expect_code(1).stderr.contains("only copy"));
    }

    demo.scale(4);
    let _ = demo.wait_complete();
    demo.scale(0);
    let _ = demo.wait_until("has stopped", |object| {
        holds(object, "Ready", false) && holds(object, "Reconciling", false)
    });
    assert!(demo.pods().is_empty());
    demo.scale(3);
    let _ = demo.wait_complete();
    assert_eq!(values(&demo, "bills"), ["1", "2", "3"]);

    let _ = demo.patch(&json!({"archive": {"localRetention": null}})).ok();
    let _ = demo
        .wait_until("has all messages back", |object| object["status"]["archive"]["onlyCopyAt"].is_null());
    let _ = demo.patch(&json!({"archive": null})).ok();
}

/// The committed messages, sorted.
pub fn values(demo: &Hypercube<'_>, topic: &str) -> Vec<String> {
    let mut values: Vec<String> = demo.hcube(&["pull", topic]).ok().lines().map(str::to_owned).collect();
    values.sort();
    values
}

fn secret(name: &str, key: &str) -> Value {
    let data = json!({"AWS_ACCESS_KEY_ID": "tests", "AWS_SECRET_ACCESS_KEY": key});
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data})
}

/// Runs SeaweedFS with the bucket `archive`, and returns its endpoint. Only its port for S3 can be reached, within the cluster.
fn start_store(namespace: &Namespace) -> String {
    let line = "weed -logtostderr server -dir=/tmp -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=256 \
                -volume.max=40 -volume.preStopSeconds=0 -s3 -s3.ip.bind=0.0.0.0 -s3.port=8333 -s3.port.iceberg=0 -s3.config=/settings/s3.json";
    let mut container = restricted_container("s3", &load_test_image("seaweedfs"), &[]);
    container["command"] = line.split(' ').collect();
    container["env"] =
        json!([{"name": "AWS_EC2_METADATA_DISABLED", "value": "true"}, {"name": "HOME", "value": "/tmp"}]);
    container["volumeMounts"] =
        json!([{"name": "data", "mountPath": "/tmp"}, {"name": "settings", "mountPath": "/settings"}]);
    container["readinessProbe"] = json!({"tcpSocket": {"port": 8333}, "periodSeconds": 1});
    let volumes =
        [json!({"name": "data", "emptyDir": {}}), json!({"name": "settings", "configMap": {"name": "s3"}})];
    let mut pod = restricted_pod("s3", &[container], &volumes);
    pod["metadata"]["labels"] = json!({"app": "s3"});
    let keys = json!([{"accessKey": "tests", "secretKey": SECRET}]);
    let settings =
        json!({"identities": [{"name": "tests", "credentials": keys, "actions": ["Read", "Write", "List"]}]});
    let service = json!({"selector": {"app": "s3"}, "ports": [{"port": 8333}]});
    namespace.apply(&[
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "s3"}, "data": {"s3.json": settings.to_string()}}),
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s3"}, "spec": service}),
        pod,
    ]);
    let _ = namespace.kubectl(&["wait", "pod/s3", "--for=condition=Ready", "--timeout=110s"]).ok();
    let script = r#"echo s3.bucket.create -name archive | kubectl -n "$0" exec -i s3 -- weed shell -master=127.0.0.1:9333 -filer=127.0.0.1:8888"#;
    let mut create = Command::new("sh");
    create.args(["-c", script, &namespace.name]);
    let _ = program::run(create).ok();
    format!("http://s3.{}.svc:8333", namespace.name)
}

/// Runs a pod that copies the topic `input` to `output` exactly once.
pub fn start_copier(demo: &Hypercube<'_>, image: &str) {
    let settings = program::run(program::command(&[
        "--namespace",
        &demo.namespace.name,
        "k8s",
        "volume",
        "demo",
        "--kafka",
        "librdkafka",
    ]))
    .ok();
    let servers = format!("demo.{}.svc:8000", demo.namespace.name);
    let mut arguments = vec![servers.as_str(), "input", "output", "copier"];
    arguments.extend(settings.lines().filter(|line| !line.starts_with('#') && line.contains('=')));
    let mut pod = demo.client_pod("copier", &[&arguments]);
    pod["spec"]["restartPolicy"] = "Always".into();
    pod["spec"]["terminationGracePeriodSeconds"] = 1.into();
    pod["spec"]["containers"][0]["image"] = image.into();
    pod["spec"]["containers"][0]["command"] = json!(["python", "-u", "/clients/copier.py"]);
    demo.namespace.apply(&[pod]);
}

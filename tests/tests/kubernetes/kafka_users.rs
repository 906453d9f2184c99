//! Kafka's users log in at each listener, from a pod and through the NetworkPolicy.

use std::process::Command;

use hcube_tests::kubernetes::{Hypercube, Namespace, load_test_image, spec};
use hcube_tests::program;
use serde_json::json;

#[test]
fn a_client_logs_in_at_each_listener() {
    let namespace = Namespace::shared("hct-kafka-users");
    let image = load_test_image("kafka-clients");
    let dir = tempfile::tempdir().expect("a directory");
    for arguments in [
        "-subj /CN=clients -keyout ca.key -out ca.crt",
        "-subj /CN=bob -keyout user.key -out user.crt -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE",
    ] {
        let mut openssl = Command::new("openssl");
        openssl
            .current_dir(&dir)
            .args(["req", "-x509", "-newkey", "rsa:2048", "-noenc"])
            .args(arguments.split(' '));
        let _ = program::run(openssl).ok();
    }
    let _ = namespace
        .kubectl(&[
            "create",
            "secret",
            "generic",
            "clients",
            &format!("--from-file={}", dir.path().display()),
        ])
        .ok();
    let mut spec = spec(3);
    spec["access"]["kafkaListeners"] =
        json!({"certificates": {"caSecretName": "clients"}, "plaintext": "Anonymous"});
    let demo = Hypercube::apply(&namespace, "demo", &spec, 3);
    demo.create_topic("logins", 6);

    let host = format!("demo.{}.svc", namespace.name);
    let mut pod = demo.client_pod(
        "logins",
        &[&[&host, "8000", "9092", "9093", "/hcube/ca.crt", "/admin/admin-token", "/user"]],
    );
    let secret = |name: &str, secret: &str| json!({"name": name, "secret": {"secretName": secret}});
    pod["spec"]["volumes"] =
        json!([pod["spec"]["volumes"][0], secret("admin", "demo-secrets"), secret("user", "clients")]);
    let container = &mut pod["spec"]["containers"][0];
    container["image"] = image.into();
    container["command"] = json!(["python", "/clients/logins.py"]);
    let mount = |name: &str| json!({"name": name, "mountPath": format!("/{name}")});
    container["volumeMounts"] = json!([container["volumeMounts"][0], mount("admin"), mount("user")]);
    let printed = namespace.run_pod(&pod).remove(0).ok();
    assert_eq!(printed.lines().filter(|line| line.starts_with("published ")).count(), 4, "{printed}");
    assert!(demo.hcube_port_forwarded(&["user", "list"]).ok().contains("User:CN=bob"));
}

//! The programs in `examples/`: no order is lost when one of two workers is killed.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use hcube_tests::program::{self, RunningCommand, run};
use hcube_tests::{LocalCluster, eventually, readme, seconds};
use reqwest::Method;
use serde_json::{Value, json};

/// Removes the types from the TypeScript example, for versions of Node that do not.
const ESBUILD: &str = "esbuild@0.28.2";
const GROUP: &str = "/v1/topics/orders/groups/billing";

/// Copies the examples for a peer at this port, and compiles them. Returns the command line of each.
fn compile(dir: &Path, port: u16) -> [Vec<String>; 4] {
    for name in ["orders.py", "orders.go", "orders.ts"] {
        let source = std::fs::read_to_string(readme::root().join("examples").join(name)).expect(name);
        assert!(source.lines().count() <= 100 && source.contains(":8000\""), "{name}");
        std::fs::write(dir.join(name), source.replace(":8000\"", &format!(":{port}\""))).expect(name);
    }
    let steps = [
        "go build -o orders-go orders.go".to_owned(),
        format!("npx --yes {ESBUILD} orders.ts --outfile=orders.mjs"),
    ];
    for step in steps {
        let mut words = step.split(' ');
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words).current_dir(dir);
        let _ = run(command).ok();
    }
    let path = |name: &str| dir.join(name).display().to_string();
    [
        vec!["python3".to_owned(), "-u".to_owned(), path("orders.py")],
        vec![path("orders-go")],
        vec!["node".to_owned(), path("orders.mjs")],
        vec![program::hcube().with_file_name("orders").display().to_string()],
    ]
}

fn check(cluster: &LocalCluster, program: &[String]) {
    let start = |role: &str| {
        let mut command = Command::new(&program[0]);
        command.args(&program[1..]).arg(role).env("NO_PROXY", "*").env("HCUBE_ENDPOINT", cluster.endpoint(0));
        RunningCommand::start(command)
    };
    let lag_falls_to = |max: u64| {
        eventually("fewer orders", seconds(20), || {
            let group = cluster.get(0, GROUP).expect(200).json();
            (group["lag"].as_u64()? <= max).then_some(group)
        })
    };
    cluster.create_topic("orders", 4);
    // More attempts than the random failures of the examples need.
    let settings = json!({ "lease_ms": 1000, "attempts": 12, "backoff_ms": [20] });
    let _ = cluster.send_json(Method::PUT, 0, GROUP, &settings).expect(201);
    let _ = cluster.post(0, "orders", "text/plain", "two pens, please").expect(200);
    let _ = start("shop").finish(seconds(20)).ok();

    let (killed, other) = (start("worker"), start("worker"));
    let _ = lag_falls_to(15);
    let killed = killed.kill();
    let group = lag_falls_to(0);
    let other = other.kill();
    assert_eq!(group["dead"], 1, "only the text is no order: {group}\n{killed}\n{other}");
    let bills =
        killed.stdout.lines().chain(other.stdout.lines()).filter(|line| line.contains("has paid for"));
    assert_eq!(bills.collect::<BTreeSet<_>>().len(), 20, "{killed}\n{other}");
    let _ = cluster.send_json(Method::DELETE, 0, "/v1/topics/orders", &Value::Null).expect(204);
}

#[test]
fn no_order_is_lost_when_a_worker_is_killed() {
    let cluster = LocalCluster::up(3);
    for program in compile(cluster.dir(), cluster.base_port) {
        check(&cluster, &program);
    }
}

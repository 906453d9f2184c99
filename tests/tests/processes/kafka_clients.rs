//! Kafka's own clients and tools, unchanged, on hypercubes of local peers.

mod backups;

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use hcube_tests::program::{RunningCommand, run};
use hcube_tests::{LocalCluster, eventually, readme, seconds};
use reqwest::Method;
use serde_json::json;

/// Messages that are published while a leader is killed.
const MESSAGES: u32 = 4_000;

fn kcat(cluster: &LocalCluster, vertex: u16, arguments: &[&str]) -> Command {
    let mut kcat = Command::new("kcat");
    let address = cluster.endpoint(vertex).split_once("://").unwrap().1.to_owned();
    kcat.args(["-b", &address]).args(arguments).stdin(Stdio::null());
    kcat
}

/// Publishes lines with `kcat -P`.
fn publish(mut kcat: Command, lines: &str) {
    let mut kcat = kcat.arg("-P").stdin(Stdio::piped()).spawn().unwrap();
    kcat.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
    assert!(kcat.wait().unwrap().success(), "{lines}");
}

#[test]
fn messages_cross_between_kafka_and_http() {
    let cluster = LocalCluster::up(3);
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let options = ["-t", codec, "-z", codec, "-K", ":", "-H", "unit=€", "-X", "enable.idempotence=true"];
        // The topic is created on first use.
        publish(kcat(&cluster, 0, &options), "a:first\nb:second\n");
        let messages = cluster.get(1, &format!("/v1/topics/{codec}/messages")).expect(200).json();
        let first = &messages["messages"][0];
        assert_eq!(first["key"], "a", "{codec}: {messages}");
        assert_eq!(
            (&first["value"], &first["headers"]["unit"]),
            (&"first".into(), &"€".into()),
            "{messages}"
        );
        assert_eq!(messages["messages"][1]["value"], "second", "{codec}");
        // Another Kafka client gets the batch as it was sent, with its own time.
        let read = run(kcat(&cluster, 2, &["-C", "-t", codec, "-o", "1", "-e", "-q", "-J"])).ok();
        assert!(
            read.contains(r#""tstype":"create""#) && read.contains(r#""payload":"second""#),
            "{codec}: {read}"
        );
    }

    cluster.create_topic("web", 1);
    let _ = cluster.post(2, "web", "text/plain", "from curl").expect(200);
    let read = kcat(&cluster, 1, &["-C", "-t", "web", "-o", "beginning", "-e", "-q", "-f", "%o %s\n"]);
    assert_eq!(run(read).ok(), "0 from curl\n");
}

#[test]
fn a_kafka_producer_loses_and_repeats_nothing_when_a_leader_is_killed() {
    let cluster = LocalCluster::up(3);
    cluster.create_topic("t", 1);
    let leader = cluster.leader("t", 0);
    let mut producer = kcat(&cluster, (leader + 1) % 3, &["-P", "-t", "t", "-X", "enable.idempotence=true"]);
    let mut producer = producer.stdin(Stdio::piped()).spawn().unwrap();
    let mut lines = producer.stdin.take().unwrap();
    for number in 0..MESSAGES {
        if number == MESSAGES / 2 {
            lines.flush().unwrap();
            cluster.kill(leader);
        }
        writeln!(lines, "{number}").unwrap();
    }
    drop(lines);
    assert!(producer.wait().unwrap().success());
    let read = kcat(&cluster, (leader + 2) % 3, &["-C", "-t", "t", "-o", "beginning", "-e", "-q"]);
    let read = run(read).ok();
    assert!(read.lines().eq((0..MESSAGES).map(|number| number.to_string())), "{read}");
}

#[test]
fn a_group_continues_where_it_was_when_its_coordinator_is_killed() {
    const PART: u32 = 300;
    let cluster = LocalCluster::up(3);
    cluster.create_topic("t", 2);
    let lines: String = (0..4 * PART).map(|number| format!("{number}:{number}\n")).collect();
    publish(kcat(&cluster, 0, &["-t", "t", "-K", ":"]), &lines);
    let addresses = cluster.endpoints().join(",").replace("http://", "");
    let count = PART.to_string();
    let mut read = BTreeSet::new();
    // Each peer is killed once, so the coordinator is among them.
    for killed in [None, Some(0), Some(1), Some(2)] {
        if let Some(vertex) = killed {
            cluster.kill(vertex);
        }
        let mut consumer = Command::new("kcat");
        consumer.args([
            "-b",
            &addresses,
            "-X",
            "auto.offset.reset=earliest",
            "-q",
            "-c",
            &count,
            "-G",
            "g",
            "t",
        ]);
        let output = run(consumer).ok();
        let values: Vec<String> = output.lines().map(str::to_owned).collect();
        assert_eq!(values.len(), PART as usize, "{killed:?}");
        for value in values {
            assert!(read.insert(value.clone()), "{value} was read again after peer {killed:?} was killed");
        }
        if let Some(vertex) = killed {
            cluster.start(vertex);
        }
    }
    assert_eq!(read.len(), 4 * PART as usize);
}

#[test]
fn a_group_needs_no_rebalance_when_its_coordinator_is_killed() {
    let cluster = LocalCluster::up(3);
    cluster.create_topic("t", 1);
    let options = [
        "-E",
        "-X",
        "auto.offset.reset=earliest",
        "-X",
        "auto.commit.interval.ms=100",
        "-X",
        "heartbeat.interval.ms=100",
    ];
    let consumer = RunningCommand::start(kcat(&cluster, 0, &[&options[..], &["-G", "g", "t"]].concat()));
    let mut published = 0;
    let mut pass_message = |vertex| {
        publish(kcat(&cluster, vertex, &["-t", "t", "-X", "enable.idempotence=true"]), "message\n");
        published += 1;
        eventually("a commit", seconds(60), || {
            let group = cluster.get(vertex, "/v1/topics/t/kafka-groups/g");
            (group.status == 200 && group.json()["partitions"][0]["position"] == published).then_some(())
        });
    };
    pass_message(0);
    for vertex in 0..3 {
        cluster.kill(vertex);
        pass_message((vertex + 1) % 3);
        cluster.start(vertex);
    }
    let output = consumer.kill();
    assert_eq!(output.stderr.matches("rebalanced").count(), 1, "{output}");
}

#[test]
fn people_see_reset_and_delete_the_groups_of_kafka_clients() {
    let cluster = LocalCluster::up(3);
    cluster.create_topic("t", 2);
    let lines: String = (0..10).map(|number| format!("{number}:{number}\n")).collect();
    publish(kcat(&cluster, 0, &["-t", "t", "-K", ":"]), &lines);
    let consumer = |arguments: &[&str]| {
        let settings = ["-X", "auto.offset.reset=earliest", "-X", "session.timeout.ms=6000", "-q"];
        kcat(&cluster, 0, &[&settings[..], arguments, &["-G", "billing", "t"]].concat())
    };
    assert_eq!(run(consumer(&["-c", "1"])).ok().lines().count(), 1);
    // As in Kafka's tools, the lag is that of the partitions with a committed offset: here one of them.
    let first = cluster.get(0, "/v1/kafka-groups").expect(200).json();
    let mut partitions = first["groups"][0]["partitions"].as_array().unwrap().iter();
    let read = partitions.find(|partition| partition["position"] == 1).expect("a partition with a commit");
    let lag = read["high_watermark"].as_u64().unwrap() - 1;
    for vertex in cluster.vertices() {
        let groups = cluster.get(vertex, "/v1/kafka-groups").expect(200).json();
        let group = &groups["groups"][0];
        assert_eq!((&group["group"], &group["lag"]), (&"billing".into(), &lag.into()), "{vertex}: {groups}");
        let of_topic = cluster.get(vertex, "/v1/kafka-groups?topic=t").expect(200).json();
        assert_eq!(of_topic["groups"][0]["group"], "billing", "{of_topic}");
        // Programs for hcube's own groups do not know the others.
        assert_eq!(cluster.get(vertex, "/v1/topics/t/groups").expect(200).json(), json!({"groups": []}));
    }
    let listed = cluster.hcube(&["group", "list", "-o", "json"]).json();
    assert_eq!(listed["kafka_groups"][0]["lag"], lag, "{listed}");
    let refused = cluster.hcube(&["group", "dead", "t", "billing"]).expect_code(1);
    assert!(refused.stderr.contains("Kafka clients"), "{refused}");

    let reset = cluster.hcube(&["group", "reset", "t", "billing", "--to", "earliest", "-o", "json"]).json();
    assert_eq!(reset["lag"], 10, "{reset}");
    let running = RunningCommand::start(consumer(&[]));
    let members = || cluster.get(1, "/v1/topics/t/kafka-groups/billing").expect(200).json();
    eventually("the consumer has both partitions", seconds(30), || {
        let partitions = members()["partitions"].as_array().cloned().unwrap_or_default();
        let all = partitions.iter().filter(|partition| partition["consumer"].is_string()).count();
        (all == 2).then_some(())
    });
    for vertex in cluster.vertices() {
        let path = "/v1/topics/t/kafka-groups/billing";
        let _ = cluster.send_json(Method::DELETE, vertex, path, &json!({})).expect_problem(409, "not-empty");
        let reset =
            cluster.send_json(Method::POST, vertex, &format!("{path}/reset"), &json!({"to": "latest"}));
        let _ = reset.expect_problem(409, "not-empty");
    }
    let _ = running.kill();
    eventually("the session times out", seconds(30), || (members()["members"] == 0).then_some(()));
    let _ = cluster.hcube(&["group", "delete", "t", "billing"]).ok();
    let _ = cluster.get(2, "/v1/topics/t/kafka-groups/billing").expect_problem(404, "unknown-group");
}

/// Changes a setting, resets it, and tries an invalid value. Prints the value after each step.
const ALTER_RETENTION: &str = r#"
import sys
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

admin = AdminClient({"bootstrap.servers": sys.argv[1]})

def alter(name, value, operation):
    entry = ConfigEntry(name, value, incremental_operation=operation)
    topic = ConfigResource(ConfigResource.Type.TOPIC, "t", incremental_configs=[entry])
    try:
        admin.incremental_alter_configs([topic])[topic].result(30)
    except KafkaException as error:
        print(error.args[0].name())
    settings = admin.describe_configs([ConfigResource(ConfigResource.Type.TOPIC, "t")])
    settings = list(settings.values())[0].result(30)
    print(settings["retention.ms"].value, settings["retention.bytes"].value, settings["cleanup.policy"].value)

alter("retention.ms", "3600000", AlterConfigOpType.SET)
alter("retention.bytes", "1000000", AlterConfigOpType.SET)
alter("retention.ms", "soon", AlterConfigOpType.SET)
alter("retention.ms", None, AlterConfigOpType.DELETE)
alter("cleanup.policy", "compact", AlterConfigOpType.APPEND)
"#;

#[test]
fn a_kafka_client_changes_the_retention() {
    let cluster = LocalCluster::up(3);
    cluster.create_topic("t", 1);
    let dir = tempfile::tempdir().unwrap();
    install_python_client(dir.path());
    let mut python = Command::new("python3");
    let address = cluster.endpoint(1).split_once("://").unwrap().1.to_owned();
    python.args(["-c", ALTER_RETENTION, &address]).env("PYTHONPATH", dir.path().join("python"));
    let output = run(python).ok();
    let expected = [
        "3600000 -1 delete",
        "3600000 1000000 delete",
        "INVALID_CONFIG",
        "3600000 1000000 delete",
        "-1 1000000 delete",
        "-1 1000000 delete,compact",
    ]
    .join("\n");
    assert_eq!(output.trim(), expected);
    let retention = &cluster.get(2, "/v1/topics/t").expect(200).json()["retention"];
    assert_eq!(retention["bytes"], 1_000_000, "{retention}");
    assert!(retention["age_ms"].is_null(), "{retention}");
}

/// Two consumers, whose partitions the coordinator assigns, read numbered messages while these are published. Then one of them stops.
const SHARE_PARTITIONS: &str = r#"
import sys, time
from confluent_kafka import Consumer, KafkaException, Producer

servers = {"bootstrap.servers": sys.argv[1]}
settings = {"group.id": "g", "group.protocol": "consumer", "auto.offset.reset": "earliest", "enable.auto.commit": False}
consumers = [Consumer({**servers, **settings}) for _ in range(2)]
for consumer in consumers:
    consumer.subscribe(["^orders-[0-9]+$"])
producer = Producer({**servers, "enable.idempotence": True, "linger.ms": 0})
seen = {}

def read(consumer):
    message = consumer.poll(0.01)
    if message is None or message.error():
        return
    place = (message.partition(), message.offset())
    seen[place] = seen.get(place, 0) + 1
    if len(seen) % 10:
        return
    try:
        consumer.commit(message=message, asynchronous=False)
    except KafkaException as error:
        print("commit:", error.args[0].name(), file=sys.stderr)

def wait(what, condition):
    end = time.time() + 60
    while not condition():
        if time.time() > end:
            sys.exit(f"no {what}: {[consumer.assignment() for consumer in consumers]}, {len(seen)} messages")
        for consumer in consumers:
            read(consumer)

wait("equal parts", lambda: [len(consumer.assignment()) for consumer in consumers] == [2, 2])
print("shared", flush=True)
COUNT = int(sys.argv[2])
for number in range(COUNT):
    producer.produce("orders-1", str(number), partition=number % 4)
    producer.poll(0)
    for consumer in consumers:
        read(consumer)
producer.flush(60)
wait("end", lambda: len(seen) == COUNT)
consumers.pop().close()
wait("takeover", lambda: len(consumers[0].assignment()) == 4)
consumers[0].close()
print(max(seen.values()))
"#;

#[test]
fn consumers_of_the_newer_protocol_share_partitions_while_coordinators_are_killed() {
    const MESSAGES: u32 = 1_000;
    let cluster = LocalCluster::up(3);
    cluster.create_topic("orders-1", 4);
    cluster.create_topic("orders", 4);
    let dir = tempfile::tempdir().unwrap();
    install_python_client(dir.path());
    let addresses = cluster.endpoints().join(",").replace("http://", "");
    let mut python = Command::new("python3");
    python.args(["-c", SHARE_PARTITIONS, &addresses, &MESSAGES.to_string()]);
    python.env("PYTHONPATH", dir.path().join("python"));
    let python = RunningCommand::start(python);
    eventually("a group with two consumers", seconds(60), || {
        let group = cluster.get(0, "/v1/topics/orders-1/kafka-groups/g");
        (group.status == 200 && group.json()["members"] == 2).then_some(())
    });
    // Each peer is killed once, so the coordinator is among them.
    for vertex in 0..3 {
        cluster.kill(vertex);
        std::thread::sleep(seconds(2));
        cluster.start(vertex);
    }
    let output = python.finish(seconds(300)).ok();
    assert!(output.starts_with("shared\n"), "{output}");
}

/// Replaces the consumers of a group one at a time, from one protocol to the other and back. Prints how often a message was read.
const CHANGE_PROTOCOL: &str = r#"
import collections, sys, time
from confluent_kafka import Consumer, Producer

servers = {"bootstrap.servers": sys.argv[1]}
producer = Producer({**servers, "enable.idempotence": True})
consumers, seen, sent = [], collections.Counter(), 0

def wait(condition, publishes):
    global sent
    end = time.time() + 60
    while not condition():
        if time.time() > end:
            sys.exit(f"{[consumer.assignment() for consumer in consumers]}, {len(seen)} of {sent} messages")
        if publishes:
            producer.produce("t", str(sent), partition=sent % 6)
            sent += 1
        for consumer in consumers:
            seen.update(message.value() for message in consumer.consume(100, 0.01) if not message.error())

classic = {"group.protocol": "classic", "heartbeat.interval.ms": 500}
for settings in [classic, classic, {"group.protocol": "consumer"}, {"group.protocol": "consumer"}, classic, classic]:
    if len(consumers) == 2:
        consumers.pop(0).close()
    consumers.append(Consumer({**servers, "group.id": "rolling update", "auto.offset.reset": "earliest", **settings}))
    consumers[-1].subscribe(["t"])
    wait(lambda: all(len(consumer.assignment()) == 6 / len(consumers) for consumer in consumers), True)
producer.flush(60)
wait(lambda: len(seen) == sent, False)
print(max(seen.values()))
"#;

#[test]
fn a_running_group_changes_its_protocol_and_back_without_repeating_a_message() {
    let cluster = LocalCluster::up(3);
    cluster.create_topic("t", 6);
    let dir = tempfile::tempdir().unwrap();
    install_python_client(dir.path());
    let mut python = Command::new("python3");
    python.args(["-c", CHANGE_PROTOCOL, &cluster.endpoint(0).replace("http://", "")]);
    python.env("PYTHONPATH", dir.path().join("python"));
    assert_eq!(RunningCommand::start(python).finish(seconds(300)).ok(), "1\n");
}

#[test]
fn a_token_is_the_password_and_its_rights_apply() {
    let cluster = LocalCluster::up_with_tls(1);
    let _ = cluster.hcube(&["topic", "create", "own"]).ok();
    let _ = cluster.hcube(&["topic", "create", "foreign"]).ok();
    let dir = cluster.dir().display().to_string();
    let create = ["token", "create", "shop", "--can", "publish,subscribe", "--topics", "own", "--dir", &dir];
    let token = cluster.hcube(&create).ok();
    let authority = format!("ssl.ca.location={dir}/ca.crt");
    let kcat = |topic: &str, token: &str| {
        let password = format!("sasl.password={}", token.trim());
        let options = ["security.protocol=SASL_SSL", "sasl.mechanisms=PLAIN", "sasl.username=shop"];
        let mut kcat = kcat(&cluster, 0, &["-t", topic, "-X", "message.timeout.ms=5000", "-m", "5"]);
        for option in options.into_iter().chain([&*authority, &*password]) {
            kcat.args(["-X", option]);
        }
        kcat
    };
    publish(kcat("own", &token), "hello\n");
    let mut read = kcat("own", &token);
    read.args(["-C", "-e", "-q"]);
    assert_eq!(run(read).ok(), "hello\n");
    for (topic, token, reason) in
        [("foreign", &*token, "authorization failed"), ("own", "wrong", "SASL authentication error")]
    {
        let mut list = kcat(topic, token);
        list.arg("-C").arg("-e");
        let output = run(list);
        assert!(output.stderr.contains(reason), "{output}");
    }
}

fn install(dir: &Path, step: &str) {
    let mut words = step.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).current_dir(dir);
    let _ = RunningCommand::start(command).finish(seconds(300)).ok();
}

/// Installs the client into the subdirectory `python`.
fn install_python_client(dir: &Path) {
    install(dir, "python3 -m pip install --quiet --target python confluent-kafka==2.16.2");
}

/// Prepares the examples in a directory, and returns the command for each.
fn compile_examples(dir: &Path, port: u16) -> [Vec<&'static str>; 5] {
    for name in ["kafka.py", "kafka.go", "kafka.mjs", "Kafka.java", "kafka.c"] {
        let source = std::fs::read_to_string(readme::root().join("examples/kafka").join(name)).expect(name);
        assert!(source.contains(":8000\""), "{name}");
        std::fs::write(dir.join(name), source.replace(":8000\"", &format!(":{port}\""))).expect(name);
    }
    install_python_client(dir);
    let steps = [
        "cc -Wall -Werror kafka.c -lrdkafka",
        "go mod init greetings",
        "go get github.com/twmb/franz-go@v1.22.4",
        "go mod tidy",
        "go build -o greetings kafka.go",
        "npm install --silent --no-audit --no-fund kafkajs@2.2.4",
        "mvn --quiet --batch-mode org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy \
         -Dartifact=org.apache.kafka:kafka-clients:4.4.0 -DoutputDirectory=lib",
        "mvn --quiet --batch-mode org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy \
         -Dartifact=org.slf4j:slf4j-api:1.7.36 -DoutputDirectory=lib",
    ];
    steps.into_iter().for_each(|step| install(dir, step));
    [
        vec!["python3", "kafka.py"],
        vec!["./greetings"],
        vec!["./a.out"],
        vec!["node", "kafka.mjs"],
        vec!["java", "-cp", "lib/*", "Kafka.java"],
    ]
}

#[test]
fn the_examples_for_kafka_clients_work() {
    let cluster = LocalCluster::up(3);
    let dir = tempfile::tempdir().unwrap();
    for program in compile_examples(dir.path(), cluster.base_port) {
        let mut command = Command::new(dir.path().join(program[0]));
        if !program[0].starts_with('.') {
            command = Command::new(program[0]);
        }
        command.args(&program[1..]).current_dir(&dir).env("PYTHONPATH", dir.path().join("python"));
        let output = run(command).ok();
        assert!(output.contains("stored at offset 2"), "{program:?}: {output}");
        assert!(output.contains("Hello Edsger"), "{program:?}: {output}");
        let _ = cluster.hcube(&["topic", "delete", "greetings", "--yes"]).ok();
    }
}

#[test]
fn copies_keep_messages_that_only_fit_compressed() {
    let cluster = LocalCluster::up(1);
    let text = "text ".repeat(400_000);
    publish(
        kcat(&cluster, 0, &["-t", "logs", "-z", "zstd", "-X", "message.max.bytes=3000000"]),
        &format!("{text}\n"),
    );
    let _ = cluster.hcube(&["topic", "alter", "logs", "--max-message-bytes", "1500000"]).ok();
    let backup = cluster.dir().join("backup").display().to_string();
    for command in [
        &["topic", "copy", "logs", "copy"][..],
        &["backup", &backup],
        &["topic", "delete", "logs"],
        &["restore", &backup],
    ] {
        let _ = cluster.hcube(command).ok();
    }
    for topic in ["logs", "copy"] {
        assert_eq!(cluster.describe(0, topic)["max_message_bytes"], 1_500_000);
        let messages = cluster.get(0, &format!("/v1/topics/{topic}/messages")).expect(200).json();
        assert!(messages["messages"][0]["value"] == text.as_str(), "{topic}");
    }
}

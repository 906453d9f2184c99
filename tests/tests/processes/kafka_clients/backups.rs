//! Backups and copies keep what Kafka clients can see.

use std::fs;
use std::path::Path;
use std::process::Command;

use hcube_tests::program::{RunningCommand, run};
use hcube_tests::{LocalCluster, eventually, seconds};
use serde_json::{Value, json};

use super::{install_python_client, kcat, publish};

/// `fill` creates the topic `t`. `show` prints all that a client can see of a topic, with the next message in place of an offset.
const CLIENT: &str = r#"
import json, sys
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic

address, task, topic = sys.argv[1:]
peers = {"bootstrap.servers": address}
admin = AdminClient(peers)
GROUPS = ["billing", "odd name/é"]

if task == "fill":
    settings = {"cleanup.policy": "compact,delete", "retention.ms": "86400000", "segment.ms": "7000", "max.message.bytes": "2000000"}
    admin.create_topics([NewTopic(topic, 2, config=settings)])[topic].result(30)
    producer = Producer({**peers, "compression.type": "zstd", "linger.ms": 200, "enable.idempotence": True})
    headers = [("a", b"1"), ("null", None), ("binary", b"\xff"), ("a", b"")]
    for number in range(20):
        value = [None, b"", b"\x00\xff", b"text"][number % 4]
        time = 1_700_000_000_000 - number
        producer.produce(topic, value, str(number), number % 2, timestamp=time, headers=headers[: number % 5])
    assert producer.flush(30) == 0
    for group, offset in zip(GROUPS, [4, 7]):
        commits = [TopicPartition(topic, partition, offset, f"text {partition}") for partition in [0, 1]]
        admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, commits)])[group].result(30)
    [deleted.result(30) for deleted in admin.delete_records([TopicPartition(topic, 0, 3)]).values()]
    sys.exit()

consumer = Consumer({**peers, "group.id": "reader", "enable.partition.eof": True, "enable.auto.commit": False})
consumer.assign([TopicPartition(topic, partition, -2) for partition in [0, 1]])
messages, ends = [{}, {}], 0
while ends < 2:
    message = consumer.poll(30)
    if message.error():
        assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
        ends += 1
    else:
        messages[message.partition()][message.offset()] = repr((message.timestamp()[1], message.key(), message.value(), message.headers()))
groups = {}
for group in GROUPS:
    commits = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result(30).topic_partitions
    groups[group] = sorted([messages[at.partition][at.offset], at.metadata] for at in commits if at.topic == topic)
settings, = admin.describe_configs([ConfigResource(ConfigResource.Type.TOPIC, topic)]).values()
settings = {name: entry.value for name, entry in settings.result(30).items() if not entry.is_default}
print(json.dumps({"messages": [list(all.values()) for all in messages], "groups": groups, "settings": settings}))
"#;

fn client(dir: &Path, cluster: &LocalCluster, task: &str, topic: &str) -> String {
    let mut python = Command::new("python3");
    let address = cluster.endpoint(0).split_once("://").unwrap().1.to_owned();
    python.args(["-c", CLIENT, &address, task, topic]).env("PYTHONPATH", dir.join("python"));
    run(python).ok()
}

#[test]
fn a_restore_elsewhere_and_a_copy_look_like_the_original() {
    let dir = tempfile::tempdir().unwrap();
    install_python_client(dir.path());
    let show =
        |cluster, topic| serde_json::from_str::<Value>(&client(dir.path(), cluster, "show", topic)).unwrap();
    let (original, other) = (LocalCluster::up(3), LocalCluster::up(1));
    client(dir.path(), &original, "fill", "t");
    let _ = original.hcube(&["publish", "t", "from hcube", "--key", "n", "--partition", "1"]).ok();
    let expected = show(&original, "t");
    let lengths = [0, 1].map(|partition| expected["messages"][partition].as_array().unwrap().len());
    assert_eq!((lengths, expected["settings"].as_object().unwrap().len()), ([7, 11], 4), "{expected}");
    assert_eq!(expected["groups"]["billing"][1][1].as_str().map(str::len), Some(6), "{expected}");

    let _ = original.hcube(&["topic", "copy", "t", "copy"]).ok();
    assert_eq!(show(&original, "copy"), expected);
    let backup = dir.path().join("backup").display().to_string();
    let _ = original.hcube(&["backup", &backup, "--topics", "t"]).ok();
    for _ in 0..2 {
        let _ = other.hcube(&["restore", &backup]).ok();
        assert_eq!(show(&other, "t"), expected);
    }
    let first =
        other.get(0, "/v1/topics/t/messages?partition=1&limit=1&producer_time=true").expect(200).json();
    assert_eq!(first["messages"][0]["headers"], json!({"a": "1", "hcube-producer-time-ms": "1699999999999"}));
    let first = other.get(0, "/v1/topics/t/messages?partition=0&limit=1&from=1").expect(200).json();
    let first = &first["messages"][0];
    assert_eq!(
        (&first["value"], &first["headers"]["hcube-null-value"]),
        (&"".into(), &"true".into()),
        "{first}"
    );
    other.create_topic("published", 1);
    let _ = other.hcube(&["publish", "published", "--file", &format!("{backup}/topics/t.ndjson")]).ok();
    assert_eq!(other.hcube(&["pull", "published", "-o", "json"]).json_lines().len(), 18);
}

#[test]
fn a_kafka_group_continues_with_its_next_message() {
    let (cluster, dir) = (LocalCluster::up(1), tempfile::tempdir().unwrap());
    cluster.create_topic("t", 1);
    let _ = cluster.hcube(&["publish", "t", "1", "2", "3", "4"]).ok();
    let consumer = |options: &[&str]| {
        kcat(&cluster, 0, &[options, &["-q", "-X", "session.timeout.ms=6000", "-G", "g", "t"]].concat())
    };
    assert_eq!(run(consumer(&["-X", "auto.offset.reset=earliest", "-c", "2"])).ok(), "1\n2\n");
    let backup = dir.path().join("backup").display().to_string();
    let _ = cluster.hcube(&["backup", &backup]).ok();
    let _ = cluster.hcube(&["topic", "delete", "t"]).ok();

    cluster.create_topic("t", 1);
    let early = RunningCommand::start(consumer(&[
        "-X",
        "enable.auto.commit=false",
        "-X",
        "enable.auto.offset.store=false",
    ]));
    let members = || {
        cluster.get(0, "/v1/kafka-groups").expect(200).json()["groups"][0]["members"].as_u64().unwrap_or(0)
    };
    eventually("the consumer has joined", seconds(30), || (members() == 1).then_some(()));
    let _ = cluster.hcube(&["restore", &backup]).expect_code(1);
    let _ = early.kill();
    eventually("its session times out", seconds(30), || (members() == 0).then_some(()));
    let _ = cluster.hcube(&["restore", &backup]).ok();
    assert_eq!(run(consumer(&["-e"])).ok(), "3\n4\n");
}

#[test]
fn a_backup_of_feature_level_1_or_2_is_restored_with_its_times() {
    let lag = json!({"lag": 1, "lag_seconds": 0, "in_flight": 0, "retrying": 0, "dead": 0, "expired": 0});
    let with_lag = |mut object: Value| {
        object.as_object_mut().unwrap().extend(lag.as_object().unwrap().clone());
        object
    };
    let group = with_lag(json!({
        "topic": "t", "group": "g", "order": "partition", "lease_ms": 30_000, "attempts": 5, "backoff_ms": [1000],
        "partitions": [with_lag(json!({"partition": 0, "position": 8, "high_watermark": 9}))],
    }));
    let topic = json!({
        "name": "t", "file": "topics/t.ndjson", "owner": "", "retention": {"age_ms": null, "bytes": null}, "read_replicas": 0,
        "partitions": [{"partition": 0, "first_offset": 7, "messages": 2}], "groups": [group],
    });
    let manifest = json!({"format": 1, "hcube_version": "0.1.0", "time": "2026-12-17T08:00:00Z", "messages": 2, "topics": [topic]});
    let line = |offset, value| json!({"partition": 0, "offset": offset, "timestamp_ms": offset, "headers": {}, "value": value});
    let (cluster, dir) = (LocalCluster::up(1), tempfile::tempdir().unwrap());
    fs::create_dir(dir.path().join("topics")).unwrap();
    fs::write(dir.path().join("manifest.json"), manifest.to_string()).unwrap();
    fs::write(dir.path().join("topics/t.ndjson"), format!("{}\n{}\n", line(7, "a"), line(8, "b"))).unwrap();
    let mut sums = Command::new("sha256sum");
    sums.args(["manifest.json", "topics/t.ndjson"]).current_dir(dir.path());
    fs::write(dir.path().join("SHA256SUMS"), run(sums).ok()).unwrap();
    let _ = cluster.hcube(&["restore", &dir.path().display().to_string()]).ok();
    let read = kcat(&cluster, 0, &["-C", "-t", "t", "-o", "beginning", "-e", "-q", "-f", "%T %s\n"]);
    assert_eq!(run(read).ok(), "7 a\n8 b\n");
    assert_eq!(cluster.hcube(&["subscribe", "t", "--group", "g", "--limit", "1"]).ok(), "b\n");
}

#[test]
fn the_command_changes_the_settings_of_kafka() {
    let cluster = LocalCluster::up(1);
    let create =
        |setting| cluster.hcube(&["topic", "create", "t", "-c", setting, "--retention", "1d", "-o", "json"]);
    assert_eq!(create("segment.ms=7").json()["settings"], json!({"segment.ms": "7"}));
    let _ = create("segment.ms=7").ok();
    let _ = create("segment.ms=8").expect_code(1);
    let alter = |options: &[&str]| cluster.hcube(&[&["topic", "alter", "t", "-o", "json"], options].concat());
    let altered = alter(&[
        "--config",
        "retention.ms=5000",
        "--config",
        "preallocate=TRUE",
        "--delete-config",
        "segment.ms",
    ])
    .json();
    assert_eq!(
        (&altered["settings"], &altered["retention"]["age_ms"]),
        (&json!({"preallocate": "true"}), &5000.into())
    );
    let _ = alter(&["--config", "colour=red"]).expect_code(1);
}

#[test]
fn the_size_limit_makes_room_for_messages_that_were_compressed() {
    let (cluster, dir) = (LocalCluster::up(1), tempfile::tempdir().unwrap());
    for (topic, codec, limit) in [("packed", "zstd", "500000"), ("plain", "none", "1100000")] {
        let _ = cluster.hcube(&["topic", "create", topic, "--retention-bytes", limit]).ok();
        publish(
            kcat(&cluster, 0, &["-t", topic, "-z", codec]),
            &format!("{}\n", "x".repeat(5_000)).repeat(200),
        );
    }
    let backup = dir.path().join("backup").display().to_string();
    let _ = cluster.hcube(&["backup", &backup]).ok();
    let _ = cluster.hcube(&["topic", "copy", "packed", "copy"]).ok();
    let _ = cluster.hcube(&["topic", "delete", "packed", "plain"]).ok();
    let _ = cluster.hcube(&["restore", &backup]).ok();
    let limit = |topic| {
        cluster.hcube(&["topic", "describe", topic, "-o", "json"]).json()["retention"]["bytes"]
            .as_u64()
            .unwrap()
    };
    assert!(limit("packed") > 1_500_000 && limit("copy") > 1_500_000, "{}", limit("packed"));
    assert_eq!(limit("plain"), 1_100_000);
}

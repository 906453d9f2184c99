//! Compacted topics on hypercubes of local peers, with the command and with kcat.
//!
//! A leader decides about compaction every ten seconds, so each test shares its wait among several checks.

use std::collections::BTreeMap;
use std::io::{Seek as _, Write as _};
use std::process::Command;

use hcube_tests::program::{RunningCommand, parse_lines, run};
use hcube_tests::{CommandOutput, LocalCluster, eventually, seconds};
use serde_json::{Value, json};

const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
/// Without this setting, a small topic is not compacted for ten minutes.
const COMPACT_SOON: &str = "max.compaction.lag.ms=1";
/// Messages that a group of Kafka clients and one of hcube have read before the compaction. The next one is removed in both cases.
const KAFKA_POSITION: usize = 5;
const OWN_POSITION: usize = 10;

/// The current value of each key.
type Table = BTreeMap<String, String>;

/// Runs `hcube` with the words of a line.
#[track_caller]
fn hcube(cluster: &LocalCluster, line: &str) -> CommandOutput {
    cluster.hcube(&line.split(' ').collect::<Vec<_>>())
}

/// Runs a command with this input, and returns its output.
#[track_caller]
fn feed(mut command: Command, input: &str) -> String {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input.as_bytes()).unwrap();
    file.rewind().unwrap();
    command.stdin(file);
    run(command).ok()
}

/// Runs `kcat` with the words of a line.
#[track_caller]
fn kcat(cluster: &LocalCluster, line: &str, input: &str) -> String {
    let mut kcat = Command::new("kcat");
    kcat.args(["-q", "-b", &cluster.endpoints().join(",").replace("http://", "")]).args(line.split(' '));
    feed(kcat, input)
}

#[track_caller]
fn set(cluster: &LocalCluster, topic: &str, values: &Table) {
    let lines: String =
        values.iter().map(|(key, value)| format!("{}\n", json!({"key": key, "value": value}))).collect();
    feed(cluster.command(&["publish", topic, "--format", "ndjson"]), &lines);
}

fn values(keys: std::ops::Range<u32>, value: &str) -> Table {
    keys.map(|key| (format!("k{key}"), format!("{value}{key}"))).collect()
}

/// Applies messages in their order.
fn table(messages: &[Value]) -> Table {
    let mut table = Table::new();
    for message in messages {
        let key = message["key"].as_str().unwrap().to_owned();
        if message["headers"]["hcube-null-value"].is_null() {
            table.insert(key, message["value"].as_str().unwrap().to_owned());
        } else {
            table.remove(&key);
        }
    }
    table
}

#[track_caller]
fn listed(cluster: &LocalCluster, topic: &str) -> Table {
    table(&hcube(cluster, &format!("get {topic} -o json")).json_lines())
}

/// The entry with this name in a list of topics.
fn named<'v>(list: &'v Value, topic: &str) -> &'v Value {
    list["topics"].as_array().unwrap().iter().find(|it| it["name"] == topic).unwrap_or(&Value::Null)
}

#[track_caller]
fn wait_for_count(cluster: &LocalCluster, topic: &str, messages: usize) {
    eventually(&format!("{topic} has {messages} messages"), seconds(180), || {
        // Each attempt starts a process.
        std::thread::sleep(seconds(1) / 5);
        (named(&hcube(cluster, "topic list -o json").json(), topic)["messages"] == messages).then_some(())
    });
}

/// The keys and values of a partition, by offset. Every third key is never written again, so batches keep some of their messages. An
/// empty value is a tombstone.
fn log() -> Vec<(String, String)> {
    let message = |offset: usize| match offset {
        _ if offset.is_multiple_of(3) => (format!("once{offset}"), format!("{offset:.<100}")),
        56.. => (format!("k{}", offset % 5), String::new()),
        _ => (format!("k{}", offset % 5), format!("{offset:.<100}")),
    };
    (0..60).map(message).collect()
}

/// The messages of [`log`] from an offset on that a compaction keeps.
fn kept(from: usize) -> Vec<(usize, String, String)> {
    let log = log();
    let is_latest = |offset: &usize| log[offset + 1..].iter().all(|(key, _)| *key != log[*offset].0);
    (from..log.len()).filter(is_latest).map(|at| (at, log[at].0.clone(), log[at].1.clone())).collect()
}

fn kept_keys(from: usize) -> Vec<String> {
    kept(from).into_iter().map(|(_, key, _)| key).collect()
}

fn keys(messages: &[Value]) -> Vec<&str> {
    messages.iter().map(|message| message["key"].as_str().unwrap()).collect()
}

#[test]
fn compacted_topics_serve_the_command_kcat_groups_and_backups() {
    let cluster = LocalCluster::up(3);
    let prices = set_and_delete_keys(&cluster);
    let lines: String = log().iter().map(|(key, value)| format!("{key}:{value}\n")).collect();
    for codec in CODECS {
        let _ = hcube(&cluster, &format!("topic create {codec} --compact")).ok();
        kcat(&cluster, &format!("-P -t {codec} -z {codec} -K : -Z -X batch.num.messages=16"), &lines);
    }
    kcat(&cluster, &format!("-X auto.offset.reset=earliest -c {KAFKA_POSITION} -G kafka zstd"), "");
    let _ = hcube(&cluster, "group create zstd own --from earliest").ok();
    let _ = hcube(&cluster, &format!("subscribe zstd --group own --limit {OWN_POSITION}")).ok();

    for topic in CODECS.into_iter().chain(["prices"]) {
        let _ = hcube(&cluster, &format!("topic alter {topic} --config {COMPACT_SOON}")).ok();
    }
    for codec in CODECS {
        wait_for_count(&cluster, codec, kept(0).len());
        kcat_reads_what_is_kept(&cluster, codec);
    }
    counts_are_those_of_messages(&cluster, &prices);
    pulls_start_at_any_offset(&cluster, "lz4");
    groups_continue_in_a_restore_and_a_copy(&cluster, &prices);
    groups_continue(&cluster, "zstd");
    let _ = hcube(&cluster, "topic purge snappy --partition 0 --before 31").ok();
    assert_eq!(keys(&hcube(&cluster, "pull snappy -o json").json_lines()), kept_keys(31));
    let purged = hcube(&cluster, "topic purge gzip").expect_code(0);
    let deleted = kept(0).len().to_string();
    assert!(purged.stderr.split_whitespace().any(|word| word == deleted), "{purged}");
    wait_for_count(&cluster, "gzip", 0);
}

/// Leaves 18 values and 2 tombstones as the latest messages in the topic `prices`.
fn set_and_delete_keys(cluster: &LocalCluster) -> Table {
    let created = hcube(cluster, "topic create prices --partitions 3 --compact -o json").json();
    assert_eq!(created["compaction"]["mode"], "on", "{created}");
    let _ = hcube(cluster, "topic create prices --partitions 3 --compact").ok();
    let _ = hcube(cluster, "publish prices without-key").expect_code(4);
    set(cluster, "prices", &values(0..20, "old"));
    let mut prices = values(0..20, "new");
    set(cluster, "prices", &prices);
    assert_eq!(hcube(cluster, "get prices k7").ok(), "new7\n");
    let _ = hcube(cluster, "unset prices k7 k12").ok();
    prices.retain(|key, _| key != "k7" && key != "k12");
    let missing = hcube(cluster, "topic describe missing").code.unwrap();
    for line in ["get prices k7", "get prices never", "get missing k1", "unset missing k1"] {
        let _ = hcube(cluster, line).expect_code(missing);
    }
    assert_eq!(listed(cluster, "prices"), prices);
    assert_eq!(hcube(cluster, "get prices --prefix k2").ok(), "k2\tnew2\n");
    prices
}

fn kcat_reads_what_is_kept(cluster: &LocalCluster, topic: &str) {
    // Offset 13 is removed, within a batch.
    for from in [0, 13] {
        let read = kcat(cluster, &format!("-C -t {topic} -o {from} -e -X check.crcs=true -J"), "");
        let fields = |it: &Value| json!([it["offset"], it["key"], it["payload"]]);
        let read: Vec<Value> = parse_lines("kcat", &read).iter().map(fields).collect();
        let fields =
            |(at, key, value): (_, _, String)| json!([at, key, Some(value).filter(|it| !it.is_empty())]);
        assert_eq!(read, kept(from).into_iter().map(fields).collect::<Vec<_>>(), "{topic} from {from}");
    }
}

fn counts_are_those_of_messages(cluster: &LocalCluster, prices: &Table) {
    wait_for_count(cluster, "prices", 20);
    assert_eq!(&listed(cluster, "prices"), prices);
    let pulled = hcube(cluster, "pull prices -o json").json_lines();
    assert_eq!((pulled.len(), &table(&pulled)), (20, prices));
    assert_eq!(hcube(cluster, "pull prices --from -15").ok().lines().count(), 15);
    assert_eq!(
        hcube(cluster, "subscribe prices --from earliest --follow --limit 20").ok().lines().count(),
        20
    );
    let described = hcube(cluster, "topic describe prices").ok();
    let count = |row: &str| row.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
    assert_eq!(described.lines().skip(1).map(count).sum::<u64>(), 20, "{described}");
    eventually("the count in hcube top", seconds(60), || {
        (named(&hcube(cluster, "top --limit 1 -o json").json(), "prices")["messages"] == 20).then_some(())
    });
    for group in ["kafka", "own"] {
        let shown = hcube(cluster, &format!("group show zstd {group} -o json")).json();
        // Peers estimate the lag of a group that is in the middle of compacted messages.
        assert!((10..=kept(0).len() as u64).contains(&shown["lag"].as_u64().unwrap()), "{shown}");
    }
}

fn pulls_start_at_any_offset(cluster: &LocalCluster, topic: &str) {
    for from in [1, 13, 16, 31, 46, 59] {
        let pulled =
            hcube(cluster, &format!("pull {topic} --partition 0 --from {from} -o json")).json_lines();
        assert_eq!(keys(&pulled), kept_keys(from), "from {from}");
    }
    let last = hcube(cluster, &format!("pull {topic} --from -12 -o json")).json_lines();
    assert_eq!(keys(&last), kept_keys(0)[kept(0).len() - 12..]);
}

fn groups_continue_in_a_restore_and_a_copy(cluster: &LocalCluster, prices: &Table) {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup").display().to_string();
    let saved = cluster.hcube(&["backup", &backup, "--topics", "prices,zstd", "-o", "json"]).json();
    assert_eq!(saved["messages"], 20 + kept(0).len());
    let other = LocalCluster::up(1);
    for _ in 0..2 {
        let _ = other.hcube(&["restore", &backup]).ok();
    }
    assert_eq!(&listed(&other, "prices"), prices);
    let _ = hcube(cluster, "topic copy zstd copy").ok();
    for (target, topic) in [(&other, "zstd"), (cluster, "copy")] {
        assert_eq!(target.describe(0, topic)["compaction"]["mode"], "on");
        assert_eq!(listed(target, topic), listed(cluster, "zstd"));
        groups_continue(target, topic);
    }
}

/// Both groups read the rest of [`log`], and have no lag then.
fn groups_continue(cluster: &LocalCluster, topic: &str) {
    let read = kcat(cluster, &format!("-e -f %k\n -G kafka {topic}"), "");
    assert_eq!(read.lines().collect::<Vec<_>>(), kept_keys(KAFKA_POSITION), "{topic}");
    let read = hcube(cluster, &format!("subscribe {topic} --group own -o json")).json_lines();
    assert_eq!(keys(&read), kept_keys(OWN_POSITION), "{topic}");
    for group in ["kafka", "own"] {
        eventually(&format!("{group} has no lag in {topic}"), seconds(30), || {
            (hcube(cluster, &format!("group show {topic} {group} -o json")).json()["lag"] == 0).then_some(())
        });
    }
}

#[test]
fn a_deleted_key_stays_deleted_on_a_peer_that_missed_its_tombstone_and_in_a_restore() {
    let cluster = LocalCluster::up(3);
    let settings = format!("--config {COMPACT_SOON} --config delete.retention.ms=1");
    let _ = hcube(&cluster, &format!("topic create t --compact {settings}")).ok();
    set(&cluster, "t", &values(0..10, "old"));
    let replica = |vertex| {
        let messages = cluster.read_raw(vertex, "t", 0, Some(vertex));
        table(&parse_lines("a replica", &String::from_utf8(messages).unwrap()))
    };
    let absent = (cluster.leader("t", 0) + 1) % 3;
    eventually("the values on the peer", seconds(60), || (replica(absent).len() == 10).then_some(()));
    cluster.stop(absent);
    let _ = hcube(&cluster, "unset t k0 k1 k2").ok();
    // The last message of a partition is never removed, so it must not be a tombstone.
    set(&cluster, "t", &values(6..10, "new"));
    let expected: Table = values(3..6, "old").into_iter().chain(values(6..10, "new")).collect();
    wait_for_count(&cluster, "t", expected.len());

    cluster.start(absent);
    for key in ["k0", "k1", "k2"] {
        let _ = cluster.get(absent, &format!("/v1/topics/t/keys/{key}")).expect(404);
    }
    for vertex in cluster.vertices() {
        eventually("the table of each replica", seconds(60), || (replica(vertex) == expected).then_some(()));
    }
    assert_eq!(listed(&cluster, "t"), expected);

    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup").display().to_string();
    let _ = cluster.hcube(&["backup", &backup]).ok();
    let _ = hcube(&cluster, "topic delete t").ok();
    let _ = cluster.hcube(&["restore", &backup]).ok();
    assert_eq!(listed(&cluster, "t"), expected);
}

#[test]
fn kcat_and_hcube_send_a_key_to_the_same_partition() {
    let cluster = LocalCluster::up(1);
    let lines: String = values(0..40, "kcat").iter().map(|(key, value)| format!("{key}:{value}\n")).collect();
    for (topic, theirs) in [("murmur2", "murmur2_random"), ("crc32", "consistent_random"), ("fnv1a", "fnv1a")]
    {
        let _ =
            hcube(&cluster, &format!("topic create {topic} --partitions 7 --compact --partitioner {topic}"))
                .ok();
        kcat(&cluster, &format!("-P -t {topic} -K : -X partitioner={theirs}"), &lines);
        assert_eq!(hcube(&cluster, &format!("get {topic} k33")).ok(), "kcat33\n");
        set(&cluster, topic, &values(0..40, "hcube"));
        let stored = hcube(&cluster, &format!("pull {topic} -o json")).json_lines();
        let places = stored.iter().map(|message| (message["key"].as_str(), message["partition"].as_u64()));
        assert_eq!(places.collect::<std::collections::BTreeSet<_>>().len(), 40, "{topic}");
        let all = hcube(&cluster, &format!("get {topic} -o json")).json_lines();
        assert_eq!((all.len(), table(&all)), (40, values(0..40, "hcube")), "{topic}");
    }
    let problems = || -> Vec<Value> {
        let diagnosis: Value = serde_json::from_str(&hcube(&cluster, "doctor -o json").stdout).unwrap();
        let findings = diagnosis["findings"].as_array().unwrap().iter();
        findings.filter(|it| it["check"] == "topics" && it["ok"] == false).cloned().collect()
    };
    assert_eq!(problems(), [] as [Value; 0]);

    let _ = hcube(&cluster, "topic create t --partitions 7 --compact").ok();
    kcat(&cluster, "-P -t t -K :", &lines);
    let [problem] = &problems()[..] else { panic!("one problem: {:?}", problems()) };
    let _ = hcube(&cluster, problem["next_step"].as_str().unwrap().strip_prefix("hcube ").unwrap()).ok();
    assert_eq!(hcube(&cluster, "get t k33").ok(), "kcat33\n");
    assert_eq!(problems(), [] as [Value; 0]);
}

#[test]
fn keys_in_several_partitions_keep_their_newest_values_in_copies_and_backups() {
    let cluster = LocalCluster::up(1);
    let ok = |line: &str| hcube(&cluster, line).ok();
    ok("topic create t --partitions 2 --compact");
    // More than one pull returns.
    set(&cluster, "t", &values(0..300, &"old".repeat(12_000)));
    let mut expected = values(0..150, "kcat");
    let lines: String = expected.iter().map(|(key, value)| format!("{key}:{value}\n")).collect();
    kcat(&cluster, "-P -t t -K :", &lines);
    (0..8).for_each(|key| assert!(ok(&format!("get t k{key}")) == format!("kcat{key}\n")));
    ok("topic alter t --partitions 3");
    kcat(&cluster, "-P -t t -K : -Z", &(150..300).map(|key| format!("k{key}:\n")).collect::<String>());
    for key in 0..8 {
        ok(&format!("unset t k{key}"));
        expected.remove(&format!("k{key}"));
        ok(&format!("set t k2{key} set2{key}"));
    }
    expected.extend(values(20..28, "set"));
    let check = |topic: &str| {
        let all = hcube(&cluster, &format!("get {topic} -o json")).json_lines();
        assert!(all.len() == expected.len() && table(&all) == expected, "{topic} has {} keys", all.len());
    };
    check("t");
    ok("topic create wider --partitions 6 --compact");
    for target in ["wider", "alike"] {
        ok(&format!("topic copy t {target}"));
        check(target);
    }
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup").display().to_string();
    let _ = cluster.hcube(&["backup", &backup, "--topics", "t"]).ok();
    ok("topic delete t");
    let _ = cluster.hcube(&["restore", &backup]).ok();
    check("t");
}

#[test]
fn a_watch_prints_the_stored_values_and_then_the_changes() {
    let (cluster, dir) = (LocalCluster::up(1), tempfile::tempdir().unwrap());
    let _ = hcube(&cluster, "topic create t --partitions 2 --compact").ok();
    set(&cluster, "t", &values(8..12, "v"));
    let path = dir.path().join("events");
    let mut watch = Command::new("sh");
    watch.args(["-c", r#"exec "$0" get t --prefix k1 --watch -o json --endpoint "$1" >"$2""#]);
    watch.arg(hcube_tests::hcube()).arg(cluster.endpoint(0)).arg(&path).env("XDG_CONFIG_HOME", dir.path());
    let watch = RunningCommand::start(watch);
    let events = |count: usize| {
        eventually(&format!("{count} events"), seconds(60), || {
            let text = std::fs::read_to_string(&path).ok()?;
            (text.matches('\n').count() >= count).then(|| parse_lines("the watch", &text))
        })
    };
    let stored = events(3);
    assert_eq!((table(&stored[..2]), &stored[2]["event"]), (values(10..12, "v"), &"caught-up".into()));
    let _ = hcube(&cluster, "unset t k8 k10").ok();
    assert_eq!(table(&[&stored[..2], &events(4)[3..]].concat()), values(11..12, "v"));
    let _ = watch.kill();
}

#[test]
fn a_restore_and_a_copy_keep_the_messages_from_before_the_compaction() {
    let (cluster, dir) = (LocalCluster::up(1), tempfile::tempdir().unwrap());
    let _ = hcube(&cluster, "topic create t --retention-age 7d").ok();
    let _ = hcube(&cluster, "publish t without-key").ok();
    let altered = hcube(&cluster, "topic alter t --compact -o json").json();
    assert_eq!(altered["settings"]["cleanup.policy"], "compact,delete", "{altered}");
    let backup = dir.path().join("backup").display().to_string();
    let _ = cluster.hcube(&["backup", &backup]).ok();
    let _ = hcube(&cluster, "topic copy t copy").ok();
    let _ = hcube(&cluster, "topic delete t").ok();
    let _ = cluster.hcube(&["restore", &backup]).ok();
    for topic in ["t", "copy"] {
        assert_eq!(hcube(&cluster, &format!("pull {topic}")).ok(), "without-key\n");
        let described = cluster.describe(0, topic);
        for field in ["settings", "retention"] {
            assert_eq!(described[field], altered[field], "{described}");
        }
    }
}

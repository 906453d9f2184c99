//! Transactions on hypercubes of local peers, with the command and with kcat.

use std::collections::BTreeSet;
use std::io::{Seek as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use hcube_tests::program::run;
use hcube_tests::{CommandOutput, LocalCluster, eventually, seconds};
use serde_json::{Value, json};

/// Runs `hcube` with the words of a line.
#[track_caller]
fn hcube(cluster: &LocalCluster, line: &str) -> CommandOutput {
    cluster.hcube(&line.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn feed(mut command: Command, input: &str) -> CommandOutput {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input.as_bytes()).unwrap();
    file.rewind().unwrap();
    command.stdin(file);
    run(command)
}

/// Publishes NDJSON atomically, with the default topic `a`.
#[track_caller]
fn publish(cluster: &LocalCluster, options: &str, lines: &[Value]) -> CommandOutput {
    let line = format!("publish a --atomic --format ndjson -o json {options}");
    let input: String = lines.iter().map(|line| format!("{line}\n")).collect();
    feed(cluster.command(&line.split_whitespace().collect::<Vec<_>>()), &input)
}

/// Waits until `hcube consume` prints these values. Partitions learn of a commit after its producer.
#[track_caller]
fn expect_values(cluster: &LocalCluster, topic: &str, values: &[&str]) {
    eventually(&format!("{topic} has {values:?}"), seconds(20), || {
        hcube(cluster, &format!("consume {topic}")).ok().lines().eq(values.iter().copied()).then_some(())
    });
    let list = hcube(cluster, "topic list -o json").json();
    let listed = list["topics"].as_array().unwrap().iter().find(|it| it["name"] == topic).unwrap();
    assert_eq!((&listed["messages"], listed["compacted"] == true), (&json!(values.len()), false), "{listed}");
}

fn kcat(cluster: &LocalCluster, line: &str) -> Command {
    let mut kcat = Command::new("kcat");
    kcat.args(["-q", "-b", &cluster.endpoints().join(",").replace("http://", "")]).args(line.split(' '));
    kcat
}

/// A kcat whose transaction in the topic `t` stays open, because its input does not end.
struct OpenTransaction(Child);

impl OpenTransaction {
    fn begin(cluster: &LocalCluster, id: &str) -> Self {
        let mut command = kcat(cluster, &format!("-P -t t -X transactional.id={id}"));
        let mut open = Self(command.stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
        // kcat reads its input in blocks.
        open.0.stdin.as_mut().unwrap().write_all("uncommitted\n".repeat(1000).as_bytes()).unwrap();
        eventually("the uncommitted messages", seconds(20), || {
            let read = feed(kcat(cluster, "-C -t t -e -X isolation.level=read_uncommitted"), "");
            read.ok().contains("uncommitted").then_some(())
        });
        open
    }
}

impl Drop for OpenTransaction {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn an_atomic_publish_stores_all_messages_once_or_none() {
    let cluster = LocalCluster::up(3);
    for topic in ["a", "b", "copy"] {
        let _ = hcube(&cluster, &format!("topic create {topic}")).ok();
    }
    let sale = [json!({"value": "a1"}), json!({"topic": "b", "key": "k", "value": "b1"})];
    let ack = publish(&cluster, "--publisher shop --sequence 7", &sale).json();
    assert_eq!((&ack["duplicate"], ack["acks"].as_array().unwrap().len()), (&json!(false), 2), "{ack}");
    for sequence in [7, 6] {
        let again = publish(&cluster, &format!("--publisher shop --sequence {sequence}"), &sale).json();
        assert_eq!(again["duplicate"], true);
    }

    for (wrong, code) in [
        (json!({"topic": "missing", "value": 1}), 3),
        (json!({"topic": "no name", "value": 1}), 1),
        (json!({"topic": 5, "value": 1}), 1),
        (json!({"topic": "b"}), 1),
        (json!({"topic": "b", "value": "x".repeat(2 << 20)}), 1),
    ] {
        let _ =
            publish(&cluster, "--publisher shop --sequence 8", &[sale[0].clone(), wrong]).expect_code(code);
    }
    let _ = publish(&cluster, "", &vec![json!({"value": "x".repeat(1_000_000)}); 9]).expect_code(1);
    for options in [
        "--atomic --producer p",
        "--atomic --publisher p",
        "--atomic --sequence 1",
        "--publisher p --sequence 1",
    ] {
        let _ = hcube(&cluster, &format!("publish a refused {options}")).expect_code(2);
    }

    let _ = hcube(&cluster, "publish a a2 --atomic --publisher shop --sequence 8").ok();
    for _ in 0..2 {
        let _ = hcube(&cluster, "publish b b2 --atomic").ok();
    }
    expect_values(&cluster, "a", &["a1", "a2"]);
    expect_values(&cluster, "b", &["b1", "b2", "b2"]);

    let pulled = hcube(&cluster, "pull b -o json").ok();
    let _ = feed(cluster.command(&["publish", "copy", "--atomic"]), &pulled).ok();
    expect_values(&cluster, "copy", &["b1", "b2", "b2"]);
}

#[test]
fn readers_groups_and_backups_see_the_committed_messages_of_kcat() {
    let cluster = LocalCluster::up(1);
    let _ = hcube(&cluster, "topic create t").ok();
    let commit = |id: &str, lines: &str| {
        let _ = feed(kcat(&cluster, &format!("-P -t t -X transactional.id={id}")), lines).ok();
    };
    commit("first", "1\n2\n");
    let open = OpenTransaction::begin(&cluster, "second");
    expect_values(&cluster, "t", &["1", "2"]);
    let _ = hcube(&cluster, "publish t 3").ok();
    assert_eq!(hcube(&cluster, "consume t").ok(), "1\n2\n", "later messages wait too");
    the_open_transaction_is_shown(&cluster, "second");
    let _ = hcube(&cluster, "topic copy t early").ok();
    expect_values(&cluster, "early", &["1", "2", "3"]);

    // The next producer with this id aborts the transaction.
    drop(open);
    commit("second", "4\n5\n");
    let all = ["1", "2", "3", "4", "5"];
    expect_values(&cluster, "t", &all);
    assert_eq!(hcube(&cluster, "pull t --from -4").ok(), "2\n3\n4\n5\n");
    assert_eq!(cluster.describe(0, "t")["compaction"]["mode"], "never");
    assert_eq!(hcube(&cluster, "subscribe t --group own --limit 3").ok(), "1\n2\n3\n");

    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup").display().to_string();
    assert_eq!(
        cluster.hcube(&["backup", &backup, "--topics", "t", "-o", "json"]).json()["messages"],
        all.len()
    );
    let _ = hcube(&cluster, "topic copy t copy").ok();
    the_group_continues(&cluster, "t");
    let purged = hcube(&cluster, "topic purge t").expect_code(0);
    assert!(purged.stderr.split_whitespace().any(|word| word == "5"), "{purged}");
    expect_values(&cluster, "t", &[]);
    let _ = hcube(&cluster, "topic delete t").ok();
    let _ = cluster.hcube(&["restore", &backup]).ok();
    for topic in ["t", "copy"] {
        expect_values(&cluster, topic, &all);
        assert_eq!(cluster.describe(0, topic)["compaction"], Value::Null);
        the_group_continues(&cluster, topic);
    }
}

#[test]
fn messages_behind_an_open_transaction_are_lag_and_can_be_purged() {
    let cluster = LocalCluster::up(1);
    for line in ["topic create t", "group create t own", "publish t --atomic 1 2", "subscribe t --group own"]
    {
        let _ = hcube(&cluster, line).ok();
    }
    let group = || hcube(&cluster, "group show t own -o json").json();
    let cursor = hcube(&cluster, "pull t").stderr.split_whitespace().last().unwrap().to_owned();
    let _ = hcube(&cluster, "topic purge t").ok();
    assert_eq!(json!([group()["lag"], group()["lag_seconds"], group()["expired"]]), json!([0, 0, 0]));
    let continued = hcube(&cluster, &format!("pull t --from {cursor}")).expect_code(0);
    assert_eq!(continued.stderr.lines().count(), 1, "a deleted marker is no loss: {continued}");

    let _open = OpenTransaction::begin(&cluster, "stuck");
    let _ = hcube(&cluster, "publish t 3 4 5").ok();
    eventually("the lag has the open and the waiting messages", seconds(20), || {
        let counts = &cluster.describe(0, "t")["compaction"]["partitions"][0];
        (counts["waiting"] == 3 && group()["lag"] == 3 + counts["open"].as_u64()?).then_some(())
    });
    eventually("a pull names the transaction", seconds(20), || {
        hcube(&cluster, "pull t").stderr.contains("stuck").then_some(())
    });
    for line in ["topic purge t", "publish t 6", "transaction abort stuck"] {
        let _ = hcube(&cluster, line).ok();
    }
    expect_values(&cluster, "t", &["6"]);
    let _ = hcube(&cluster, "transaction abort stuck").expect_code(3);
}

#[test]
fn backups_have_whole_transactions_while_publishers_run() {
    let cluster = &LocalCluster::up(3);
    for topic in ["a", "t"] {
        let _ = hcube(cluster, &format!("topic create {topic} --partitions 4")).ok();
    }
    let _open = OpenTransaction::begin(cluster, "stuck");
    let commit = |value: String| {
        publish(cluster, "", &["a", "t"].map(|topic| json!({"topic": topic, "key": value, "value": value})))
            .ok()
    };
    let _ = commit("first".to_owned());
    let dir = tempfile::tempdir().unwrap();
    let backups = [0, 1, 2].map(|number| (number, dir.path().join(number.to_string()).display().to_string()));
    let is_done = &AtomicBool::new(false);
    let results = std::thread::scope(|scope| {
        for publisher in 0..3 {
            let numbers = (0..1_000).take_while(|_| !is_done.load(Ordering::Relaxed));
            scope.spawn(move || numbers.for_each(|number| _ = commit(format!("{publisher}-{number}"))));
        }
        let results = backups.each_ref().map(|(_, path)| cluster.hcube(&["backup", path]));
        is_done.store(true, Ordering::Relaxed);
        results
    });
    for ((number, path), result) in backups.into_iter().zip(results) {
        let _ = result.ok();
        let [a, t] = ["a", "t"].map(|topic| {
            let name = format!("{topic}{number}");
            let _ = cluster.hcube(&["restore", &path, "--topics", topic, "--as", &name]).ok();
            hcube(cluster, &format!("pull {name}")).ok().lines().map(str::to_owned).collect::<BTreeSet<_>>()
        });
        assert!(a == t && a.contains("first"), "{a:?} and {t:?}");
    }
}

/// A young transaction is no problem for `hcube doctor`.
fn the_open_transaction_is_shown(cluster: &LocalCluster, id: &str) {
    let list = hcube(cluster, "transaction list -o json").json();
    let [open] = &list["transactions"].as_array().unwrap()[..] else { panic!("one transaction: {list}") };
    assert_eq!(json!([open["id"], open["phase"], open["topics"][0]["topic"]]), json!([id, "open", "t"]));
    let diagnosis: Value = serde_json::from_str(&hcube(cluster, "doctor -o json").stdout).unwrap();
    let findings = diagnosis["findings"].as_array().unwrap();
    let results: Vec<_> =
        findings.iter().filter(|it| it["check"] == "transactions").map(|it| &it["ok"]).collect();
    assert_eq!(results, [true], "{diagnosis}");
}

fn the_group_continues(cluster: &LocalCluster, topic: &str) {
    assert_eq!(hcube(cluster, &format!("subscribe {topic} --group own")).ok(), "4\n5\n", "{topic}");
    eventually(&format!("the group has no lag in {topic}"), seconds(20), || {
        (hcube(cluster, &format!("group show {topic} own -o json")).json()["lag"] == 0).then_some(())
    });
}

//! Runs each command of `hcube` and checks its text output, JSON output and exit code.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test; clippy only excuses functions marked as such"
)]

use std::fs;
use std::io::Write as _;
use std::process::Stdio;

use hcube_tests::program::{self, CommandOutput, RunningCommand};
use hcube_tests::{LocalCluster, seconds};
use serde_json::{Value, json};

fn as_json<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    [arguments, &["--output", "json"]].concat()
}

fn with_stdin(cluster: &LocalCluster, arguments: &[&str], text: &str) -> CommandOutput {
    let mut command = cluster.command(arguments);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    let line = format!("{command:?} < stdin");
    CommandOutput {
        line,
        code: output.status.code(),
        stdout: text(output.stdout),
        stderr: text(output.stderr),
    }
}

/// Asserts a header line with these columns and the number of rows.
#[track_caller]
fn assert_table(text: &str, columns: &[&str], rows: usize) {
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    let header = lines.iter().position(|line| columns.iter().all(|column| line.contains(column)));
    let header = header.unwrap_or_else(|| panic!("no header with {columns:?} in\n{text}"));
    assert_eq!(lines.len() - header - 1, rows, "{text}");
    assert!(!text.contains('\u{1b}'), "colours without a terminal");
}

/// Whether a message contains this line number.
fn names_line(message: &str, number: &str) -> bool {
    message.split(|c: char| !c.is_ascii_digit()).any(|digits| digits == number)
}

fn topics(cluster: &LocalCluster) {
    let created = cluster.hcube(&as_json(&["topic", "create", "walk", "--partitions", "2"])).json();
    assert_eq!((&created["name"], created["partitions"].as_array().unwrap().len()), (&json!("walk"), 2));
    // Creating a topic again is idempotent. Other settings are refused.
    assert_table(
        &cluster.hcube(&["topic", "create", "walk", "--partitions", "2"]).ok(),
        &["partition", "leader"],
        2,
    );
    let refused = cluster.hcube(&["topic", "create", "walk", "--partitions", "3"]).expect_code(1);
    assert!(refused.stderr.contains("topic-exists"), "{refused}");
    let _ = cluster.hcube(&["topic", "create", "a/b"]).expect_code(2);

    let kept = ["--retention-age", "7d", "--retention-bytes", "1MiB"];
    let _ = cluster.hcube(&[&["topic", "create", "kept"], &kept[..]].concat()).ok();
    let list = cluster.hcube(&as_json(&["topic", "list"])).json();
    let names: Vec<&str> =
        list["topics"].as_array().unwrap().iter().map(|t| t["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["kept", "walk"]);
    assert_table(&cluster.hcube(&["topic", "list"]).ok(), &["topic", "partitions", "messages"], 2);

    let retention = |topic: &Value| topic["retention"].clone();
    let described = cluster.hcube(&as_json(&["topic", "describe", "kept"])).json();
    assert_eq!(retention(&described), json!({ "age_ms": 604_800_000, "bytes": 1_048_576 }));
    let altered = cluster.hcube(&as_json(&["topic", "alter", "kept", "--retention-age", "none"])).json();
    assert_eq!(retention(&altered), json!({ "age_ms": null, "bytes": 1_048_576 }));
    assert_table(
        &cluster.hcube(&["topic", "describe", "walk"]).ok(),
        &["partition", "replicas", "in sync"],
        2,
    );

    // Partitions are added, and never removed.
    let altered = cluster.hcube(&as_json(&["topic", "alter", "kept", "--partitions", "2"])).json();
    assert_eq!(altered["partitions"].as_array().unwrap().len(), 2);
    let _ = cluster.hcube(&["topic", "alter", "kept", "--partitions", "1"]).expect_code(1);
    let _ = cluster.hcube(&["publish", "kept", "--partition", "1", "one", "two", "three"]).ok();
    let purged = cluster.hcube(&as_json(&["topic", "purge", "kept", "--before", "-1"])).json();
    let starts = |topic: &Value, at: usize| topic["partitions"][at]["start_offset"].clone();
    assert_eq!((starts(&purged, 0), starts(&purged, 1)), (json!(0), json!(2)), "all but the last message");
    let purged = cluster.hcube(&as_json(&["topic", "purge", "kept"])).json();
    assert_eq!(starts(&purged, 1), json!(3));

    // A pattern only deletes with --yes.
    let _ = cluster.hcube(&["topic", "create", "kept.too"]).ok();
    let listed = cluster.hcube(&["topic", "delete", "kept.*"]).expect_code(1);
    assert_table(&listed.stdout, &["topic", "messages"], 1);
    let _ = cluster.hcube(&["topic", "delete", "kept.*", "--yes"]).ok();
    let _ = cluster.hcube(&["topic", "delete", "kept.*", "--yes"]).expect_code(3);
    let _ = cluster.hcube(&["topic", "delete", "kept"]).ok();
    for arguments in [&["topic", "describe", "kept"], &["topic", "delete", "kept"]] {
        let gone = cluster.hcube(arguments).expect_code(3);
        assert!(gone.stderr.contains("unknown-topic") && gone.stdout.is_empty(), "{gone}");
    }
}

fn messages(cluster: &LocalCluster) {
    // Messages from arguments, with key and header.
    let publish = ["publish", "walk", "one", "two", "--key", "k", "--header", "colour=red"];
    let acks = cluster.hcube(&as_json(&publish)).json_lines();
    let offsets: Vec<_> = acks.iter().map(|ack| (ack["line"].as_u64(), ack["offset"].as_u64())).collect();
    assert_eq!(offsets, [(Some(1), Some(0)), (Some(2), Some(1))]);
    let partition = acks[0]["partition"].as_u64().unwrap().to_string();
    // Messages from stdin and from a file.
    let silent = with_stdin(cluster, &["publish", "walk", "--key", "k"], "three\n\nfive");
    assert_eq!(silent.clone().ok(), "", "acknowledgements go to stderr");
    assert!(silent.stderr.contains('3'), "{silent}");
    let file = cluster.dir().join("feed.ndjson");
    fs::write(&file, "{\"key\":\"k\",\"value\":{\"n\": 6},\"headers\":{\"h\":\"1\"}}\n").unwrap();
    let file = file.to_str().unwrap();
    let _ = cluster.hcube(&["publish", "walk", "--file", file]).ok();

    let pull = |more: &[&str]| cluster.hcube(&[&["pull", "walk", "--partition", &partition], more].concat());
    assert_eq!(pull(&[]).ok(), "one\ntwo\nthree\n\nfive\n{\"n\":6}\n");
    assert_eq!(pull(&["--from", "1", "--limit", "2"]).ok(), "two\nthree\n");
    assert_eq!(pull(&["--from", "latest"]).ok(), "");
    let all = pull(&["--output", "json"]).json_lines();
    let first = &all[0];
    assert_eq!((&first["key"], &first["value"], &first["offset"]), (&json!("k"), &json!("one"), &json!(0)));
    assert_eq!(first["headers"]["colour"], "red");
    assert_eq!(all[5]["headers"]["h"], "1");
    let timestamp = first["timestamp_ms"].as_u64().expect("a message has a timestamp");
    let since = pull(&["--from", &format!("timestamp:{timestamp}"), "--limit", "1"]).ok();
    assert_eq!(since, "one\n");
    assert_eq!(pull(&["--from", "-2"]).ok(), "five\n{\"n\":6}\n");
    assert_eq!(pull(&["--from", "1", "--until", "3"]).ok(), "two\nthree\n");
    assert_eq!(pull(&["--from", "10m", "--until", "-5"]).ok(), "one\n");
    let beyond = pull(&["--from", "1000"]).expect_code(1);
    assert!(beyond.stderr.contains("offset-out-of-range"), "{beyond}");
    let _ = cluster.hcube(&["pull", "none"]).expect_code(3);

    // Without --follow, a subscription ends at the end of the topic; with --limit, after that many messages.
    let subscribed =
        cluster.hcube(&["subscribe", "walk", "--partition", &partition, "--from", "earliest"]).ok();
    assert_eq!(subscribed, pull(&[]).ok());
    let follow = ["subscribe", "walk", "--partition", &partition, "--follow", "--from", "2", "--limit", "2"];
    assert_eq!(cluster.hcube(&follow).ok(), "three\n\n");
    copy(cluster);
    // A closed pipe ends the command with exit code 0.
    let head = format!(
        "{} pull walk --partition {partition} --endpoint {} | head -n 1",
        program::hcube().display(),
        cluster.endpoint(0)
    );
    let mut bash = std::process::Command::new("bash");
    let output = program::run({
        bash.args(["-euo", "pipefail", "-c", &head]);
        bash
    });
    assert_eq!((output.code, output.stdout.as_str()), (Some(0), "one\n"), "{output}");

    // All replicas return the same messages. Other peers have none.
    let describe = cluster.hcube(&as_json(&["topic", "describe", "walk"])).json();
    let described = &describe["partitions"][partition.parse::<usize>().unwrap()];
    let labels: Vec<&str> =
        described["replicas"].as_array().unwrap().iter().map(|r| r["label"].as_str().unwrap()).collect();
    assert_eq!(labels.len(), 3);
    for label in cluster.vertices().map(|vertex| cluster.label(vertex)) {
        let fetch = ["replica", "fetch", "walk", "--partition", &partition, "--replica", &label];
        if labels.contains(&label.as_str()) {
            hcube_tests::eventually("a follower to have everything", seconds(20), || {
                (cluster.hcube(&fetch).ok() == pull(&[]).ok()).then_some(())
            });
        } else {
            let none = cluster.hcube(&fetch).expect_code(3);
            assert!(none.stderr.contains("replica-not-here"), "{none}");
        }
    }

    // A copy has the same messages in the same partitions. A second copy would store them twice.
    let copied = cluster.hcube(&as_json(&["topic", "copy", "walk", "copied"])).json();
    assert_eq!(copied["messages"], all.len());
    let copy = ["pull", "copied", "--partition", &partition];
    assert_eq!(cluster.hcube(&copy).ok(), pull(&[]).ok());
    let _ = cluster.hcube(&["topic", "copy", "walk", "copied"]).expect_code(1);
    let listed = cluster.hcube(&as_json(&["topics"])).json();
    assert_eq!(
        (&listed["topics"][0]["name"], &listed["topics"][0]["messages"]),
        (&json!("copied"), &copied["messages"])
    );
    let _ = cluster.hcube(&["topic", "delete", "copied"]).ok();

    // Invalid lines are reported by number.
    let wrong = cluster.dir().join("wrong.ndjson");
    fs::write(&wrong, "{\"key\":\"k\",\"value\":7}\n{\"value\":\n").unwrap();
    let refused = cluster.hcube(&["publish", "walk", "--file", wrong.to_str().unwrap()]).expect_code(1);
    assert!(names_line(&refused.stderr, "2"), "{refused}");
    let _ = cluster.hcube(&["publish", "none", "x"]).expect_code(3);
    let _ = cluster.hcube(&["publish", "walk", "x", "--file", file]).expect_code(2);
}

/// Pulled messages can be published again, also binary ones. A subscription finds new topics.
fn copy(cluster: &LocalCluster) {
    let file = cluster.dir().join("picture.png");
    fs::write(&file, b"\x89PNG\r\n\x1a\n\0").unwrap();
    let file = file.to_str().unwrap();
    let _ = cluster.hcube(&["topic", "create", "pictures", "--partitions", "2"]).ok();
    let _ = cluster.hcube(&["topic", "create", "copy"]).ok();
    // More than a pipe holds at once.
    let long = "two".repeat(30_000);
    let _ = cluster.hcube(&["publish", "pictures", "one", &long, "--key", "k"]).ok();
    let _ = cluster.hcube(&["publish", "pictures", "--whole", file, file, "--header", "h=1"]).ok();

    let pull = |topic: &str, from: &str| cluster.hcube(&["pull", topic, "--from", from, "-o", "json"]);
    let last = pull("pictures", "-3").ok();
    let _ = with_stdin(cluster, &["publish", "copy"], &last).ok();
    let records = |topic: &str| {
        let mut messages = pull(topic, "-3").json_lines();
        for message in &mut messages {
            assert_eq!(message["topic"], topic);
            let fields = message.as_object_mut().unwrap();
            fields
                .retain(|name, _| !["topic", "partition", "offset", "timestamp_ms"].contains(&name.as_str()));
        }
        messages
    };
    let copied = records("copy");
    assert_eq!(copied, records("pictures"));
    assert_eq!(
        (copied.len(), &copied[0]["value"], &copied[2]["headers"]["h"]),
        (3, &json!(long), &json!("1"))
    );
    assert!(copied[2]["value_base64"].is_string());
    let follow = ["subscribe", "copy", "pictures", "--follow", "--limit", "7", "-o", "json"];
    let messages = cluster.hcube(&follow).json_lines();
    let times = messages.iter().map(|message| message["timestamp_ms"].as_u64());
    assert!(messages.len() == 7 && times.is_sorted(), "{messages:?}");

    let mut command = cluster.command(&["subscribe", "later*", "--follow", "--limit", "1"]);
    let child = command.stdout(Stdio::piped()).spawn().unwrap();
    let _ = cluster.hcube(&["topic", "create", "later.1"]).ok();
    let _ = cluster.hcube(&["publish", "later.1", "found"]).ok();
    let output = child.wait_with_output().unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "later.1\tfound\n");
}

fn names(cluster: &LocalCluster) {
    let register = |name: &str| cluster.hcube(&as_json(&["publisher", "register", name])).json();
    let (first, second) = (register("shop"), register("shop"));
    assert_eq!(first["producer_id"], second["producer_id"]);
    assert!(second["epoch"].as_u64() > first["epoch"].as_u64());
    let anonymous = cluster.hcube(&as_json(&["publisher", "register"])).json();
    assert_ne!(anonymous["producer_id"], first["producer_id"]);
    let acks = cluster
        .hcube(&as_json(&["publish", "walk", "named", "--key", "k", "--producer", "shop"]))
        .json_lines();
    assert_eq!(acks.len(), 1);
}

fn groups(cluster: &LocalCluster) {
    let json = |arguments: &[&str]| cluster.hcube(&as_json(&[&["group"], arguments].concat())).json();
    let _ = cluster.hcube(&["topic", "create", "jobs"]).ok();
    let created = json(&["create", "jobs", "mail", "--order", "none", "--attempts", "2", "--backoff", "0ms"]);
    assert_eq!((&created["order"], &created["attempts"]), (&"none".into(), &2.into()));
    assert_table(&cluster.hcube(&["group", "list", "jobs"]).ok(), &["topic", "group", "lag"], 1);
    let _ =
        cluster.hcube(&["publish", "jobs", "one", "bad", "three", "--key", "k", "--header", "a-b=c"]).ok();

    // The output of the programs, and a message that always fails.
    let script = "v=$(cat); test $v != bad && echo $v $HCUBE_OFFSET $HCUBE_KEY $HCUBE_HEADER_A_B";
    let work = ["work", "jobs", "--group", "mail", "--stop-when-empty", "--", "sh", "-c", script];
    let worked = cluster.hcube(&work).expect_code(1);
    assert!(worked.stderr.contains("attempt 2 of 2: exit status: 1"), "{worked}");
    // A loop that ends early has only read its own messages.
    let shell_loop = format!(
        "{} subscribe jobs --group loop --endpoint {} | (read -r job; echo done $job)",
        program::hcube().display(),
        cluster.endpoint(0)
    );
    let mut bash = std::process::Command::new("bash");
    bash.args(["-c", &shell_loop]);
    assert_eq!(program::run(bash).ok(), "done one\n");
    assert_eq!(json(&["show", "jobs", "loop"])["lag"], 2);
    let dead = json(&["dead", "jobs", "mail"]);
    assert_eq!((&dead["total"], &dead["messages"][0]["value"]), (&1.into(), &"bad".into()));
    let _ = json(&["retry", "jobs", "mail", "0:1"]);
    let subscribe = ["subscribe", "jobs", "--group", "mail"];
    assert_eq!(cluster.hcube(&subscribe).ok(), "bad\n");
    assert_eq!(cluster.hcube(&subscribe).ok(), "", "all messages are finished");
    assert_eq!(json(&["reset", "jobs", "mail", "--to", "earliest"])["lag"], 3);
    // Without the program, no message counts as failed.
    let _ = cluster.hcube(&[&work[..6], &["./no-such-program"]].concat()).expect_code(1);
    let worked = cluster.hcube(&[&work[..6], &["cat"]].concat());
    assert_eq!(worked.stdout, "onebadthree", "{worked}");
    // Programs that run at the same time do not mix their lines.
    let _ = json(&["reset", "jobs", "mail", "--to", "earliest"]);
    let slow = ["--parallel", "3", "--", "sh", "-c", "printf 'begin '; sleep 0.2; echo end"];
    assert_eq!(cluster.hcube(&[&work[..5], &slow].concat()).ok(), "begin end\n".repeat(3));

    // A message is delivered again unless it is acknowledged. A restored group continues with the same message.
    let _ = json(&["reset", "jobs", "mail", "--to", "earliest"]);
    let lease = || cluster.hcube(&as_json(&[&subscribe[..], &["--no-ack"]].concat())).json();
    let ack = |message: &Value, option: &[&str]| {
        let lease = message["lease"].as_str().unwrap();
        cluster.hcube(&[&["ack", "jobs", "mail", lease], option].concat())
    };
    let _ = ack(&lease(), &["--release"]).ok();
    let first = lease();
    assert_eq!((&first["value"], ack(&first, &[]).code), (&"one".into(), Some(0)));
    let _ = ack(&first, &["--retry"]).expect_code(1);
    let backup = cluster.dir().join("backup");
    let backup = backup.to_str().unwrap();
    let _ = cluster.hcube(&["backup", backup, "--topics", "jobs"]).ok();
    let _ = cluster.hcube(&["restore", backup]).ok();
    let _ = cluster.hcube(&["topic", "delete", "jobs"]).ok();
    let _ = cluster.hcube(&["restore", backup]).ok();
    assert_eq!(json(&["show", "jobs", "mail"])["lag"], 2);
    assert_eq!(cluster.hcube(&subscribe).ok(), "bad\nthree\n");
    let _ = cluster.hcube(&["group", "delete", "jobs", "mail"]).ok();
    let _ = cluster.hcube(&["group", "show", "jobs", "mail"]).expect_code(3);
    let _ = cluster.hcube(&["group", "retry", "jobs", "mail"]).expect_code(2);
}

fn cluster_status(cluster: &LocalCluster) {
    let status = cluster.hcube(&as_json(&["cluster", "status"])).json();
    assert_eq!((&status["peers"], status["members"].as_array().unwrap().len()), (&json!(5), 5));
    let text = cluster.hcube(&["cluster", "status"]).ok();
    assert!(cluster.vertices().all(|vertex| text.contains(&cluster.label(vertex))), "{text}");
    let route = cluster.hcube(&as_json(&["route", "walk", "--partition", "1"])).json();
    let path = route["path"].as_array().unwrap();
    assert_eq!(path.last(), Some(&route["leader"]), "{route}");
    let text = cluster.hcube(&["route", "walk", "--partition", "1"]).ok();
    assert!(text.contains(route["leader"].as_str().unwrap()), "{text}");
    let _ = cluster.hcube(&["route", "none"]).expect_code(3);
    let top = cluster.hcube(&as_json(&["top", "--limit", "1"])).json();
    assert_eq!((top["members"].as_array().unwrap().len(), &top["slots_without_leader"]), (5, &json!([])));
    assert!(top["topics"][0]["messages_per_second"].is_number(), "{top}");
    let refused = cluster.hcube(&["top"]).expect_code(1);
    assert!(refused.stderr.contains("-o json"), "{refused}");
}

fn local_peers(cluster: &LocalCluster) {
    let status = cluster.local(&as_json(&["status"])).json();
    let states: Vec<&str> =
        status["peers"].as_array().unwrap().iter().map(|peer| peer["state"].as_str().unwrap()).collect();
    assert_eq!(states, ["ready"; 5]);
    assert_table(&cluster.local(&["status"]).ok(), &["peer", "state", "pid", "endpoint"], 5);
    // Without --endpoint, commands find all peers of the local hypercube.
    let default = |arguments: &[&str]| {
        let mut command = program::command(arguments);
        command.env("HCUBE_LOCAL_DIR", cluster.dir());
        program::run(command)
    };
    // Peers are selected by label or by number, and stopped with SIGTERM or SIGKILL.
    for (peer, kill) in [("000", true), ("4", false)] {
        let arguments = if kill { vec!["stop", peer, "--kill"] } else { vec!["stop", peer] };
        let _ = cluster.local(&arguments).ok();
        let _ = cluster.local(&arguments).ok();
        assert!(default(&["topics"]).ok().contains("walk"));
        let diagnosis = default(&as_json(&["doctor"])).expect_code(1);
        let diagnosis: Value = serde_json::from_str(&diagnosis.stdout).unwrap();
        let label = if kill { "000" } else { "100" };
        let start = json!(format!("hcube local start {label}"));
        assert!(
            diagnosis["findings"].as_array().unwrap().iter().any(|finding| finding["next_step"] == start),
            "{diagnosis:#}"
        );
        let _ = cluster.local(&["start", peer]).ok();
    }
    let log = cluster.local(&["logs", "000", "--tail", "1"]).ok();
    assert_eq!(log.lines().count(), 1, "{log}");
    // The shell gets topics, groups and peers.
    let complete = |words: &[&str]| {
        let mut command = program::command(&[&["--", "hcube"], words].concat());
        command.env("HCUBE_LOCAL_DIR", cluster.dir()).env("HCUBE_COMPLETE", "fish");
        program::run(command).ok()
    };
    assert!(complete(&["topic", "describe", "w"]).contains("walk"));
    assert!(complete(&["local", "stop", ""]).contains("011"));
    let _ = cluster.local(&["stop", "8"]).expect_code(3);
    let taken = cluster.base_port.to_string();
    let other = cluster.dir().join("other");
    let up = ["local", "up", "--peers", "1", "--base-port", &taken, "--dir", other.to_str().unwrap()];
    let refused = cluster.hcube(&up).expect_code(1);
    assert!(refused.stderr.contains(&taken), "{refused}");
    // The number of peers is fixed by the existing data, and running peers are not cleaned up.
    for arguments in [&["up", "--peers", "3"][..], &["clean"]] {
        let _ = cluster.local(arguments).expect_code(1);
    }
}

fn exit_codes(cluster: &LocalCluster) {
    for shell in ["bash", "zsh", "fish"] {
        let script = cluster.hcube(&["completions", shell]).ok();
        assert!(script.contains("HCUBE_COMPLETE"), "{shell}: {script}");
    }
    let help = cluster.hcube(&["--help"]).ok();
    assert!(help.contains("subscribe"), "{help}");
    let _ = cluster.hcube(&["nonsense"]).expect_code(2);
    assert!(cluster.hcube(&["explain", "no-leader"]).ok().contains("503"));
    let unreachable = ["topic", "list", "--endpoint", "http://127.0.0.1:9"];
    let unreachable = cluster.hcube(&unreachable).expect_code(5);
    assert!(unreachable.stdout.is_empty() && !unreachable.stderr.is_empty(), "{unreachable}");

    // Lines that were not acknowledged in time are reported by number.
    let _ = cluster.hcube(&["topic", "create", "orphan"]).ok();
    let reader = ["publish", "orphan", "--file", "-", "--timeout", "3s"];
    let mut command = cluster.command(&reader);
    command.stdin(Stdio::piped());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(b"before\n").unwrap();
    hcube_tests::eventually("the first message", seconds(20), || {
        (cluster.hcube(&["pull", "orphan"]).ok() == "before\n").then_some(())
    });
    cluster.stop_all(true);
    stdin.write_all(b"after\n").unwrap();
    drop(stdin);
    let output = child.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(4), "{stderr}");
    assert!(names_line(&stderr, "2"), "{stderr}");

    // `down` keeps the data, `clean` deletes it.
    cluster.start_all();
    assert_eq!(cluster.hcube(&["pull", "orphan", "--limit", "1"]).ok(), "before\n");
    cluster.stop_all(false);
    let _ = cluster.local(&["clean"]).ok();
    assert!(!cluster.data_dir(0).exists());
    let _ = cluster.local(&["status"]).expect_code(3);
}

#[test]
fn commands_print_their_result_and_set_the_exit_code() {
    let cluster = LocalCluster::up(5);
    for part in [topics, messages, names, groups, cluster_status, local_peers, exit_codes] {
        part(&cluster);
    }
}

#[test]
fn foreground_peers_end_with_the_command() {
    let dir = tempfile::tempdir().unwrap();
    let base = 11_000 + u16::try_from(std::process::id() % 500).unwrap();
    let mut command = program::command(&["local", "up", "--foreground", "--peers", "2"]);
    command.args(["--base-port", &base.to_string(), "--dir"]).arg(dir.path());
    let running = RunningCommand::start(command);
    let state = || fs::read(dir.path().join("state.json")).unwrap_or_default();
    let peers = hcube_tests::eventually("two ready peers", seconds(60), || {
        let state: Value = serde_json::from_slice(&state()).ok()?;
        let peers: Vec<_> =
            state["peers"].as_array()?.iter().filter_map(hcube_tests::PeerPid::of_state).collect();
        let ready = |port: u16| {
            let request = hcube_tests::http::client().get(format!("http://127.0.0.1:{port}/readyz"));
            request.send().is_ok_and(|response| response.status().is_success())
        };
        (peers.len() == 2 && ready(base) && ready(base + 1)).then_some(peers)
    });
    // SIGKILL gives the command no chance to stop its peers.
    let _ = running.kill();
    hcube_tests::eventually("the peers to end", seconds(30), || {
        (!peers.iter().any(hcube_tests::PeerPid::runs)).then_some(())
    });
}

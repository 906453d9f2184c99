//! Damaged files: repairs, `hcube cluster scrub`, and messages without a copy.
#![allow(clippy::unwrap_used, reason = "a test; clippy only excuses functions marked as such")]

mod logs;

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::process::Command;

use hcube_tests::program::{CommandOutput, RunningCommand};
use hcube_tests::{LocalCluster, Shape, eventually, seconds};

use crate::recovery::{publish, start_unready};

const MESSAGES: usize = 30;

fn value(offset: usize) -> String {
    format!("message-{offset:02}")
}

pub fn cluster_with_messages(peers: u16) -> LocalCluster {
    let cluster = LocalCluster::start_with(Shape { peers, slots: 4, replication: 3 }, |_| {});
    cluster.create_topic("t", 1);
    for offset in 0..MESSAGES {
        let _ = cluster.post(0, "t", "text/plain", value(offset)).expect(200);
    }
    cluster.wait_replicas_equal("t", 1);
    cluster
}

fn position(file: &File, text: &[u8]) -> Option<usize> {
    let mut start = vec![0; 256 << 10];
    let count = file.read_at(&mut start, 0).unwrap();
    start[..count].windows(text.len()).rposition(|window| window == text)
}

/// Overwrites the first byte of a message, and this many before it, in a directory of a peer.
pub fn damage(cluster: &LocalCluster, vertex: u16, dir: &str, offset: usize, before: usize) {
    let text = value(offset).into_bytes();
    let mut hits = 0;
    for entry in fs::read_dir(cluster.data_dir(vertex).join(dir)).unwrap().flatten() {
        let Ok(file) = File::options().read(true).write(true).open(entry.path()) else { continue };
        if let Some(at) = position(&file, &text) {
            file.write_all_at(&vec![0; before + 1], (at - before) as u64).unwrap();
            hits += 1;
        }
    }
    assert!(hits > 0, "{dir} of peer {vertex} lacks message {offset}");
}

pub fn administer(cluster: &LocalCluster, arguments: &[&str]) -> CommandOutput {
    let mut command = cluster.command(arguments);
    command.arg("--dir").arg(cluster.dir()).args(["--output", "json"]);
    RunningCommand::start(command).finish(seconds(120))
}

pub fn start(cluster: &LocalCluster, vertex: u16) -> RunningCommand {
    let mut command = cluster.command(&["local", "start", &cluster.label(vertex)]);
    command.arg("--dir").arg(cluster.dir());
    RunningCommand::start(command)
}

pub fn failed_scrub(cluster: &LocalCluster) -> serde_json::Value {
    serde_json::from_str(&administer(cluster, &["cluster", "scrub"]).expect_code(1).stdout).unwrap()
}

fn kcat(cluster: &LocalCluster) -> CommandOutput {
    let mut kcat = Command::new("kcat");
    kcat.args(["-b", cluster.endpoint(0).trim_start_matches("http://"), "-C", "-t", "t", "-e", "-q"]);
    RunningCommand::start(kcat).finish(seconds(60))
}

fn assert_all_read(cluster: &LocalCluster, offsets: impl Iterator<Item = usize>) {
    let expected: Vec<_> = offsets.map(value).collect();
    assert_eq!(kcat(cluster).ok().lines().collect::<Vec<_>>(), expected);
    assert_eq!(
        cluster.hcube(&["pull", "t", "--from", "earliest"]).ok().lines().collect::<Vec<_>>(),
        expected
    );
}

#[test]
fn three_damaged_replicas_repair_each_other_and_lost_messages_can_be_skipped() {
    let cluster = cluster_with_messages(3);
    let _ = administer(&cluster, &["cluster", "scrub"]).ok();
    let nodes = || cluster.vertices().map(|vertex| cluster.node_id(vertex)).collect::<Vec<_>>();
    let before = nodes();
    cluster.stop_all(false);
    for vertex in cluster.vertices() {
        damage(&cluster, vertex, "log", 5 + 8 * usize::from(vertex), 200);
        fs::write(cluster.data_dir(vertex).join("identity"), "damaged").unwrap();
    }
    cluster.start_all();
    assert_all_read(&cluster, 0..MESSAGES);
    // The repair of a log moves its messages to sorted files.
    let _ = administer(&cluster, &["cluster", "scrub"]).ok();
    assert_eq!(nodes(), before);

    cluster.vertices().for_each(|vertex| damage(&cluster, vertex, "sorted", 1 + usize::from(vertex), 0));
    assert_all_read(&cluster, 0..MESSAGES);
    let _ = administer(&cluster, &["cluster", "scrub"]).ok();

    cluster.vertices().for_each(|vertex| damage(&cluster, vertex, "sorted", 0, 0));
    let lost = &failed_scrub(&cluster)["lost"];
    assert_eq!(
        *lost,
        serde_json::json!([{ "topic": "t", "partition": 0, "first_offset": 0, "end_offset": 1 }])
    );
    let problem =
        cluster.get(0, "/v1/topics/t/messages?partition=0&from=0").expect_problem(410, "damaged").json();
    assert_eq!((&problem["first_offset"], &problem["end_offset"]), (&0.into(), &1.into()));
    let _ = kcat(&cluster).expect_code(1);
    let _ = administer(&cluster, &["topic", "skip-lost", "t"]).expect_code(1);
    let _ = administer(&cluster, &["topic", "skip-lost", "t", "--yes"]).ok();
    assert_all_read(&cluster, 1..MESSAGES);
}

#[test]
fn a_log_without_a_copy_continues_only_when_the_loss_is_accepted() {
    let cluster = cluster_with_messages(1);
    cluster.stop_all(false);
    damage(&cluster, 0, "log", 20, 0);
    cluster.start_all();
    let status = failed_scrub(&cluster);
    assert_eq!(status["peers"][0]["stuck_replicas"], 1);
    let _ = administer(&cluster, &["cluster", "scrub", "--accept-data-loss"]).ok();
    eventually("a leader", seconds(30), || cluster.leader_seen_by(0, "t", 0));
    assert_all_read(&cluster, (0..20).chain(21..MESSAGES));
}

#[test]
fn a_lost_disk_beside_two_cut_logs_fails_reads_until_the_loss_is_accepted() {
    let cluster = cluster_with_messages(3);
    let _ = administer(&cluster, &["cluster", "scrub"]).ok();
    cluster.stop_all(false);
    cluster.wipe(2);
    for vertex in [0, 1] {
        for entry in fs::read_dir(cluster.data_dir(vertex).join("log")).unwrap().flatten() {
            let text = value(20).into_bytes();
            let Ok(file) = File::options().read(true).write(true).open(entry.path()) else { continue };
            if let Some(at) = position(&file, &text) {
                file.set_len(at as u64).unwrap();
            }
        }
        start_unready(&cluster, vertex);
    }
    eventually("the advice", seconds(90), || {
        cluster.hcube(&["doctor"]).stdout.contains("--metadata").then_some(())
    });
    assert_ne!(cluster.hcube(&["pull", "t", "--from", "earliest"]).code, Some(0), "the end is unknown");
    let lost = cluster.label(2);
    let _ = administer(
        &cluster,
        &["cluster", "unsafe-recover", "--metadata", "--lost", &lost, "--accept-data-loss"],
    )
    .ok();
    // The new peer becomes ready only when the slots have leaders.
    let replacing = start(&cluster, 2);
    eventually("a scrub of all peers", seconds(120), || {
        (administer(&cluster, &["cluster", "scrub", "--accept-data-loss"]).code == Some(0)).then_some(())
    });
    let _ = replacing.finish(seconds(120)).ok();
    eventually("a leader", seconds(30), || cluster.leader_seen_by(0, "t", 0));
    assert_all_read(&cluster, 0..20);
    let next = publish(&cluster, 0, "t", 0, "next");
    assert!(next.offset >= MESSAGES as u64, "a lost offset was assigned again: {next:?}");
}

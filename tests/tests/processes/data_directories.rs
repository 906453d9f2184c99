//! Data directories that a peer refuses to open: locked, of another hypercube, deleted.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test; clippy only excuses functions marked as such"
)]

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use hcube_tests::program::{self, CommandOutput};
use hcube_tests::{LocalCluster, PeerPid, Shape, eventually, load, seconds};

/// Runs `hcube node run` with a peer's data directory and unused ports.
fn node_run(cluster: &LocalCluster, vertex: u16, data_dir: &Path) -> CommandOutput {
    let mut command = program::command(&["node", "run"]);
    let free = |kind: u16| format!("127.0.0.1:{}", cluster.base_port + 100 * kind + 64 + vertex);
    command.arg("--data-dir").arg(data_dir);
    command.args(["--client-listen", &free(0), "--peer-listen", &free(1), "--admin-listen", &free(2)]);
    command.arg("--secret-file").arg(cluster.dir().join("cluster.secret"));
    command.arg("--token-file").arg(cluster.dir().join("token"));
    // The segment size of `hcube local`. Another size would replace the preallocated segment.
    command.args(["--segment-bytes", "16777216"]);
    program::RunningCommand::start(command).finish(seconds(20))
}

/// Content of all files below a directory.
fn content(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut left = vec![dir.to_owned()];
    while let Some(next) = left.pop() {
        for entry in fs::read_dir(&next).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                left.push(path);
            } else {
                let name = path.strip_prefix(dir).unwrap().display().to_string();
                files.insert(name, fs::read(&path).unwrap());
            }
        }
    }
    files
}

#[test]
fn a_second_process_on_the_same_directory_is_refused() {
    let cluster = LocalCluster::up(1);
    cluster.create_topic("t", 1);
    let process = cluster.process(0);
    let second = node_run(&cluster, 0, &cluster.data_dir(0)).expect_code(1);
    assert!(second.stderr.contains(&*cluster.data_dir(0).to_string_lossy()), "{second}");
    assert!(process.runs());
    let _ = cluster.post(0, "t", "text/plain", "still here").expect(200);
    // `hcube local up` leaves running peers alone.
    cluster.start_all();
    assert_eq!(cluster.process(0), process);
}

#[test]
fn a_data_directory_of_another_cluster_is_refused() {
    let (ours, theirs) =
        (LocalCluster::up(3), LocalCluster::start_with(Shape { peers: 1, slots: 4, replication: 1 }, |_| {}));
    theirs.create_topic("t", 1);
    let _ = theirs.post(0, "t", "text/plain", "theirs#0").expect(200);
    for cluster in [&ours, &theirs] {
        cluster.stop_all(false);
    }
    let (data_dir, backup) = (ours.data_dir(1), ours.dir().join("backup"));
    fs::rename(&data_dir, &backup).unwrap();
    fs::rename(theirs.data_dir(0), &data_dir).unwrap();
    let before = content(&data_dir);

    let _ = ours.local(&["up"]).expect_code(1);
    assert!(ours.processes().iter().all(Option::is_none), "peers were left running");
    // The peer had opened its own log before the bootstrap check. Its identity must be unchanged.
    let after = content(&data_dir);
    assert_eq!(before["identity"], after["identity"]);

    fs::rename(&data_dir, theirs.data_dir(0)).unwrap();
    fs::rename(&backup, &data_dir).unwrap();
    for cluster in [&ours, &theirs] {
        cluster.start_all();
    }
    assert_eq!(theirs.read(0, "t", 1)[&0][0].value, "theirs#0");
    ours.create_topic("t", 1);
}

#[test]
fn a_peer_whose_data_was_deleted_stops_and_is_restored() {
    let cluster = LocalCluster::up(3);
    cluster.create_topic("t", 1);
    let (_, acked) =
        load::during(&cluster.endpoints(), "t", 1, 2, |progress| progress.wait_for_acks(50, seconds(60)));
    let label = cluster.label(1);
    cluster.wipe(1);
    let status = eventually("the end of the peer", seconds(10), || {
        let status = cluster.local(&["status", "--output", "json"]).json();
        (status["peers"][1]["state"] == "stopped").then_some(status)
    });
    assert_eq!(status["peers"][1]["data_deleted"], true);
    assert_eq!(status["peers"][0].get("data_deleted"), None);
    let _ = cluster.local(&["start", &label]).ok();
    let _ = cluster.check("t", 1, &acked, &[0, 1, 2]);
}

#[test]
fn nothing_is_acknowledged_after_all_data_was_deleted() {
    let cluster = LocalCluster::up(3);
    cluster.create_topic("t", 1);
    let processes = cluster.processes();
    fs::remove_dir_all(cluster.dir()).unwrap();
    let publish = || {
        let request = cluster.request(reqwest::Method::POST, 0, "/v1/topics/t/messages").body("lost#0");
        request.send().map(|response| response.status().as_u16())
    };
    while processes.iter().flatten().any(PeerPid::runs) {
        assert_ne!(publish().ok(), Some(200));
    }
    // The same ports are free for a new hypercube.
    let _ = cluster.local(&["up", "--peers", "3", "--base-port", &cluster.base_port.to_string()]).ok();
    cluster.create_topic("t", 1);
}

//! A local retention, with a directory as the store.

use std::fs;

use hcube_tests::tmpfs::Tmpfs;
use hcube_tests::{LocalCluster, Shape, eventually, seconds};

use super::{all, directory, hcube, started, up, wait_for_fault};

/// Together they fill several segments of the log.
const MESSAGES: usize = 800;
const MESSAGE_BYTES: usize = 100_000;

fn archive_only_bytes(cluster: &LocalCluster) -> u64 {
    let described = hcube(cluster, "topic describe t").json();
    described["archive_only_bytes"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(serde_json::Value::as_u64)
        .sum()
}

#[track_caller]
fn assert_whole(cluster: &LocalCluster, lines: &str) {
    let read = cluster.hcube(&["pull", "t"]).ok();
    assert!(read == lines, "{} bytes differ from the {} published ones", read.len(), lines.len());
}

#[test]
fn history_leaves_the_disks_survives_scaling_and_a_restore_and_returns() {
    let (dir, path) = directory();
    let mut old = started(3, &format!("--slots 4 --archive {path} --interval 1s --local-retention 1s"));
    let lines: String =
        (0..MESSAGES).map(|number| format!("{number:05}").repeat(MESSAGE_BYTES / 5) + "\n").collect();
    let file = dir.path().join("lines.txt");
    fs::write(&file, &lines).unwrap();
    all(&old, &["topic create t --partitions 1", &format!("publish t --file {}", file.display())]);
    eventually("an eviction", seconds(120), || (archive_only_bytes(&old) > 0).then_some(()));
    assert_whole(&old, &lines);
    assert!(hcube(&old, "archive disable").expect_code(1).stderr.contains("only copy"));

    // As a volume that is not mounted.
    let away = dir.path().join("away");
    fs::rename(&path, &away).unwrap();
    let _ = hcube(&old, &format!("archive enable {path} --interval 1s --no-wait")).expect_code(1);
    fs::create_dir(&path).unwrap();
    wait_for_fault(&old, "fenced");
    assert!(hcube(&old, "archive resume").expect_code(1).stderr.contains("bring the objects back"));
    fs::rename(&path, dir.path().join("empty")).unwrap();
    fs::rename(&away, &path).unwrap();
    all(&old, &["archive resume", "archive checkpoint"]);

    old.add_peers(2);
    assert_whole(&old, &lines);
    old.remove_peers(2);
    all(&old, &["archive checkpoint"]);
    drop(old);

    let new = LocalCluster::unstarted(Shape::of(1), false);
    let _ = up(&new, &format!("--archive {path} --restore --skip-wait")).ok();
    assert!(archive_only_bytes(&new) >= (MESSAGES * MESSAGE_BYTES) as u64);
    assert_whole(&new, &lines);

    all(&new, &[&format!("archive enable {path} --local-retention off")]);
    eventually("the return", seconds(120), || (hcube(&new, "archive disable").code == Some(0)).then_some(()));
    fs::rename(&path, dir.path().join("gone")).unwrap();
    new.stop_all(true);
    new.start_all();
    assert_whole(&new, &lines);
}

#[test]
fn transactions_of_five_times_the_disk_read_back_whole() {
    const DISK_MIB: u32 = 128;
    let (dir, path) = directory();
    let cluster = LocalCluster::unstarted(Shape { peers: 1, slots: 4, replication: 1 }, false);
    let Some(disk) = Tmpfs::mount(&cluster.dir().join("peer-0"), DISK_MIB) else { return };
    // Only the lack of space evicts.
    let _ = up(&cluster, &format!("--slots 4 --archive {path} --interval 1s --local-retention 24h")).ok();
    all(&cluster, &["topic create t --partitions 1"]);
    let file = dir.path().join("lines.txt");
    let mut lines = String::new();
    while lines.len() < 5 * ((DISK_MIB as usize) << 20) {
        let sequence = lines.len();
        let line = |number: usize| format!("{:010}", sequence + number).repeat(MESSAGE_BYTES / 10) + "\n";
        lines.extend((0..70).map(line));
        fs::write(&file, &lines[sequence..]).unwrap();
        let publish =
            format!("publish t --file {} --atomic --publisher p --sequence {sequence}", file.display());
        eventually("room for a transaction", seconds(60), || {
            (hcube(&cluster, &publish).code == Some(0)).then_some(())
        });
    }
    assert_whole(&cluster, &lines);
    // The process has to end before the tmpfs is unmounted.
    drop(cluster);
    drop(disk);
}

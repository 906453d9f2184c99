//! Damage in a directory and on the disks.

use std::fs;
use std::path::{Path, PathBuf};

use hcube_tests::{LocalCluster, Shape, eventually, seconds};

use super::{all, directory, files_with, hcube, messages, refused, started, up, wait_for_fault};

/// Flips a bit in each file with a text, and returns the first of them.
fn flip(dir: &Path, text: &str) -> PathBuf {
    let mut found = files_with(dir, text);
    for (file, position) in &found {
        let file = fs::OpenOptions::new().write(true).open(file).unwrap();
        std::os::unix::fs::FileExt::write_at(&file, &[text.as_bytes()[0] ^ 1], *position as u64).unwrap();
    }
    found.remove(0).0
}

#[test]
fn a_failed_restore_names_the_damage_and_leaves_the_archive_to_the_old_hypercube() {
    let (_dir, path) = directory();
    let old = started(1, &format!("--slots 4 --archive {path}"));
    all(
        &old,
        &[
            "topic create t",
            "publish t first",
            "publish t precious",
            "publish t last",
            "archive checkpoint",
            "local down",
        ],
    );
    let object = flip(Path::new(&path), "precious");

    let new = LocalCluster::unstarted(Shape::of(2), false);
    let error = refused(&new, &format!("--archive {path} --restore --skip-wait"));
    for part in [
        object.file_name().unwrap().to_str().unwrap(),
        "offsets 1 to 1 of partition 0 of topic t",
        "--accept-data-loss",
    ] {
        assert!(error.contains(part), "{error}");
    }
    let copy = LocalCluster::unstarted(Shape::of(2), false);
    let restored =
        up(&copy, &format!("--archive {path} --restore --read-only --accept-data-loss")).expect_code(0);
    assert!(restored.stderr.contains("offsets 1 to 1"), "{restored}");
    assert_eq!(messages(&copy, "t", 2).iter().map(|message| &message["offset"]).collect::<Vec<_>>(), [0, 2]);

    all(&copy, &["topic copy t moved"]);
    messages(&copy, "moved", 2);

    old.start_all();
    let _ = hcube(&old, &format!("archive verify {path}")).expect_code(1);
    all(&old, &["archive checkpoint", &format!("archive verify {path}")]);
    wait_for_fault(&old, "damaged");
    all(&old, &["archive resume", "archive checkpoint", "archive status", "archive disable"]);
    let _ = up(&new, &format!("--archive {path} --restore")).ok();
    assert_eq!(messages(&new, "t", 3), messages(&old, "t", 3));
}

#[test]
fn earlier_states_take_the_place_of_lost_ones_and_no_offset_is_assigned_again() {
    let (_dir, path) = directory();
    let old = started(1, &format!("--slots 1 --archive {path}"));
    all(
        &old,
        &["topic create t", "topic create gone", "publish gone a", "publish t early", "archive checkpoint"],
    );
    all(&old, &["topic delete gone", "publish t late-one", "archive checkpoint", "archive disable"]);
    let newest = |shard| {
        fs::read_dir(format!("{path}/shards/{shard}"))
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .max()
            .unwrap()
    };
    for (lost, kept) in [(newest(0), 2), (files_with(Path::new(&path), "late-one").remove(0).0, 1)] {
        fs::remove_file(lost).unwrap();
        let new = started(1, &format!("--archive {path} --restore --read-only --accept-data-loss"));
        all(&new, &["publish t new"]);
        assert!(messages(&new, "t", kept + 1)[kept]["offset"].as_u64() >= Some(2));
    }
}

#[test]
fn a_requested_checkpoint_replaces_a_missing_object_and_nothing_else() {
    let (_dir, path) = directory();
    let old = started(1, &format!("--slots 4 --archive {path}"));
    all(&old, &["topic create t"]);
    let values = ["early-one", "middle-one", "late-one"];
    values.iter().for_each(|value| all(&old, &[&format!("publish t {value}"), "archive checkpoint"]));
    for value in &values[1..] {
        fs::remove_file(files_with(Path::new(&path), value).remove(0).0).unwrap();
        all(&old, &["archive checkpoint", &format!("archive verify {path}")]);
        assert_eq!(values.map(|value| files_with(Path::new(&path), value).len()), [1; 3]);
    }
    wait_for_fault(&old, "damaged");
}

#[test]
fn a_batch_that_is_damaged_on_all_replicas_returns_from_the_archive() {
    let (_dir, path) = directory();
    let cluster = started(3, &format!("--slots 4 --archive {path}"));
    all(
        &cluster,
        &["topic create t", "publish t first", "publish t precious", "publish t last", "archive checkpoint"],
    );
    let expected = messages(&cluster, "t", 3);
    all(&cluster, &["local down"]);
    cluster.vertices().for_each(|vertex| drop(flip(&cluster.data_dir(vertex), "precious")));
    cluster.start_all();
    assert_eq!(messages(&cluster, "t", 3), expected);
}

#[test]
fn an_empty_mount_point_needs_no_administrator() {
    let (dir, path) = directory();
    let cluster = started(1, &format!("--slots 4 --archive {path} --interval 1s"));
    let away = dir.path().join("away");
    fs::rename(&path, &away).unwrap();
    fs::create_dir(&path).unwrap();
    wait_for_fault(&cluster, "fenced");
    fs::remove_dir_all(&path).unwrap();
    fs::rename(&away, &path).unwrap();
    eventually("restore points", seconds(60), || {
        (hcube(&cluster, "archive checkpoint").code == Some(0)).then_some(())
    });
    all(&cluster, &["archive status"]);
}

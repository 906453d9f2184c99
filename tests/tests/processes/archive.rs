//! The continuous backup and the restore, with a directory and with real object stores.

mod damage;
mod stores;
mod tiering;

use std::fs;
use std::path::{Path, PathBuf};

use hcube_tests::cluster::free_base_port;
use hcube_tests::program::{self, CommandOutput};
use hcube_tests::{LocalCluster, Shape, eventually, seconds};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::one_machine;

fn hcube(cluster: &LocalCluster, line: &str) -> CommandOutput {
    let mut command = cluster.command(&["--output", "json"]);
    command.args(line.split(' ')).env("HCUBE_LOCAL_DIR", cluster.dir());
    program::run(command)
}

fn all(cluster: &LocalCluster, lines: &[&str]) {
    lines.iter().for_each(|line| drop(hcube(cluster, line).ok()));
}

fn up(cluster: &LocalCluster, options: &str) -> CommandOutput {
    cluster.try_up(&options.split(' ').collect::<Vec<_>>())
}

fn started(peers: u16, options: &str) -> LocalCluster {
    let cluster = LocalCluster::unstarted(Shape::of(peers), false);
    let _ = up(&cluster, options).ok();
    cluster
}

/// Returns stderr, after checking that no hypercube was created.
fn refused(cluster: &LocalCluster, options: &str) -> String {
    let output = up(cluster, options).expect_code(1);
    assert!(cluster.vertices().all(|vertex| !cluster.data_dir(vertex).join("genesis").exists()), "{output}");
    output.stderr
}

fn directory() -> (TempDir, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = format!("{}/archive", dir.path().display());
    (dir, path)
}

/// Waits until a topic has this many messages, and returns them with their offsets and times.
fn messages(cluster: &LocalCluster, topic: &str, count: usize) -> Vec<Value> {
    eventually(&format!("{count} messages in {topic}"), seconds(60), || {
        let mut found = hcube(cluster, &format!("pull {topic}")).json_lines();
        found.sort_by_key(|message| (message["partition"].as_u64(), message["offset"].as_u64()));
        (found.len() == count).then_some(found)
    })
}

fn wait_for_fault(cluster: &LocalCluster, reason: &str) -> CommandOutput {
    eventually(reason, seconds(180), || {
        let output = hcube(cluster, "archive status");
        (serde_json::from_str::<Value>(&output.stdout).ok()?["fault"]["reason"] == reason)
            .then(|| output.expect_code(1))
    })
}

/// The files below a directory that contain a text, with its position. Links are not followed.
fn files_with(dir: &Path, text: &str) -> Vec<(PathBuf, usize)> {
    let mut found = Vec::new();
    for path in
        fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).filter(|path| !path.is_symlink())
    {
        if path.is_dir() {
            found.extend(files_with(&path, text));
        } else {
            let position =
                fs::read(&path).unwrap().windows(text.len()).position(|bytes| bytes == text.as_bytes());
            found.extend(position.map(|position| (path, position)));
        }
    }
    found
}

#[test]
fn a_lost_hypercube_returns_with_offsets_keys_groups_and_rights() {
    let (dir, path) = directory();
    let old = LocalCluster::up_with_tls(3);
    all(
        &old,
        &["topic create t --partitions 1", "publish t a b c", "work t --group g --stop-when-empty -- true"],
    );
    all(
        &old,
        &[
            &format!("archive enable {path} --interval 1s --window 90d"),
            "publish t d e --atomic",
            "publish t f",
        ],
    );
    all(&old, &["topic create table --compact", "set table k 1", "set table k 2"]);
    let token = dir.path().join("token");
    let created = hcube(&old, "token create reader --can subscribe --topics t").json();
    fs::write(&token, created["token"].as_str().unwrap()).unwrap();
    let expected = messages(&old, "t", 6);
    all(&old, &["archive checkpoint"]);
    drop(old);

    let new = LocalCluster::unstarted(Shape::of(4), true);
    assert!(refused(&new, &format!("--archive {path}")).contains("--restore"));
    let restore = format!("--archive {path} --restore");
    let _ = up(&new, &restore).ok();
    let schedule = json!({"interval_ms": 1000, "window_ms": 90 * 86_400_000_u64});
    assert_eq!(hcube(&new, "archive checkpoint").json()["schedule"], schedule);
    assert_eq!(messages(&new, "t", 6), expected);
    assert_eq!(new.hcube(&["get", "table", "k"]).ok().trim(), "2");
    assert_eq!(hcube(&new, "group show t g").json()["lag"], 3);
    for (line, code) in [("pull t", 0), ("publish t no", 1)] {
        let output = hcube(&new, &format!("{line} --token-file {}", token.display()));
        assert_eq!(output.code.map(i32::signum), Some(code), "{output}");
    }
    let request =
        new.request(reqwest::Method::GET, 0, "/v1/archive").bearer_auth(created["token"].as_str().unwrap());
    let seen = new.send(request).expect(200).json();
    assert!(seen["enabled"] == true && seen["store"].is_null(), "{seen}");

    let _ = up(&new, &restore).expect_code(1);
    new.stop_all(true);
    new.start_all();
    all(&new, &["publish t g", "archive checkpoint", &format!("archive verify {path}")]);
    let copy = started(1, &format!("--archive {path} --restore --read-only"));
    assert_eq!(messages(&copy, "t", 7), messages(&new, "t", 7));
    all(&new, &["archive disable"]);
    assert_eq!(hcube(&new, &format!("archive enable {path}")).json()["schedule"], schedule);
}

#[test]
fn an_earlier_time_is_restored_beside_the_hypercube_or_in_its_place() {
    let (_dir, path) = directory();
    let old = started(1, &format!("--slots 4 --archive {path} --interval 5s"));
    all(&old, &["topic create t", "topic create other", "publish t a b"]);
    let expected = messages(&old, "t", 2);
    let shown = hcube(&old, "archive checkpoint --output table").ok();
    let at = shown.split_once("newest restore point").unwrap().1.split(',').next().unwrap().trim();
    all(&old, &["topic delete t", "archive checkpoint"]);

    let new = LocalCluster::unstarted(Shape::of(1), false);
    for wrong in ["--at 2020-01-01 --read-only", "--topics t", "--interval 2s"] {
        refused(&new, &format!("--archive {path} --restore {wrong}"));
    }
    for empty in ["none", "shards"] {
        refused(&new, &format!("--archive {path}/{empty} --restore"));
    }
    assert!(refused(&new, "--host any").contains("a restore has not finished"));
    let copy = started(1, &format!("--archive {path} --restore --at {at} --topics t"));
    assert_eq!(messages(&copy, "t", 2), expected);
    let _ = hcube(&copy, "topic describe other").expect_code(3);
    let _ = hcube(&copy, &format!("archive enable {path}")).expect_code(1);
    all(&old, &["archive checkpoint", "local down"]);

    let _ = up(&new, &format!("--archive {path} --restore --at {at} --interval 1s --skip-wait")).ok();
    assert_eq!(messages(&new, "t", 2), expected);
    assert_eq!(hcube(&new, "archive checkpoint").json()["retention_paused"], true);
    assert_eq!(hcube(&new, "archive resume").json()["retention_paused"], false);
    old.start_all();
    wait_for_fault(&old, "fenced");
    let _ = hcube(&old, "archive resume").expect_code(1);
    all(&old, &["publish other still", "archive disable"]);
    let listed = hcube(&new, &format!("archive list {path} --last 1000")).json();
    assert_eq!(
        listed["restore_points"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|it| it["restored_from_ms"].is_u64())
            .count(),
        1
    );
}

#[test]
fn a_server_is_restored() {
    let (dir, path) = directory();
    let init = |name: &str, more: &str| {
        let place = format!(
            "--address 127.0.0.1 --base-port {} --config-dir {name} --data-dir {name}-data",
            free_base_port(1)
        );
        one_machine::start(
            &format!("hcube server init --foreground {place} --archive {path} --interval 1s {more}"),
            dir.path(),
        )
    };
    let run = |name: &str, line: &str| {
        program::run(one_machine::command(&format!("HCUBE_CONFIG_DIR={name} hcube {line}"), dir.path())).ok()
    };
    let _old = init("old", "");
    for line in ["topic create t", "publish t kept", "archive checkpoint", "archive disable"] {
        run("old", line);
    }
    let _new = init("new", "--restore");
    assert_eq!(run("new", "pull t"), "kept\n");
    run("new", "archive checkpoint");
}

//! A single peer whose clock is wrong for a while: times recover, and no record is deleted too early.

use std::path::Path;

use hcube_core::topic::Retention;
use hcube_protocol::request::StartPosition;
use hcube_protocol::{Answer, Request};

use crate::harness::{START_MS, SinglePeer};
use crate::{create, publish, pull, topic};

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// A peer with a topic that keeps records for an hour.
fn peer(dir: &Path) -> SinglePeer {
    let mut peer = SinglePeer::bootstrap(dir);
    create(&mut peer);
    let retention = Retention { age_ms: Some(HOUR_MS), bytes: None };
    let request = Request::AlterTopic { name: topic().name, id: topic().id, retention, partitions: 0 };
    peer.request(request).expect("the topic is changed");
    peer
}

/// Publishes two records and returns their timestamp.
fn publish_at(peer: &mut SinglePeer, sequence: u64) -> u64 {
    match publish(peer, sequence) {
        Ok(Answer::Published { timestamp_ms, .. }) => timestamp_ms,
        other => panic!("unexpected response: {other:?}"),
    }
}

/// The first stored offset, and the timestamps of the batches.
fn stored(peer: &mut SinglePeer) -> (u64, Vec<u64>) {
    let Ok(Answer::Pulled { log_start, batches, .. }) = pull(peer, StartPosition::Earliest) else {
        panic!("cannot read the records")
    };
    (log_start, batches.iter().map(|stored| stored.timestamp_ms).collect())
}

#[test]
fn times_recover_after_the_clock_was_ahead() {
    for flushes in [false, true] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut peer = peer(dir.path());
        peer.set_clock(START_MS + 3 * DAY_MS);
        assert!(publish_at(&mut peer, 0) >= START_MS + 3 * DAY_MS);
        if flushes {
            peer.flush();
        }
        drop(peer);
        let mut peer = SinglePeer::open(dir.path());
        let timestamp_ms = publish_at(&mut peer, 2);
        assert!((START_MS..=peer.clock_ms()).contains(&timestamp_ms), "{timestamp_ms}");
        let (start, timestamps_ms) = stored(&mut peer);
        assert!(start == 0 && timestamps_ms.iter().all(|at| *at <= timestamp_ms), "{timestamps_ms:?}");
        peer.wait(HOUR_MS / 2);
        assert_eq!(stored(&mut peer).0, 0);
        peer.wait(HOUR_MS);
        assert_eq!(stored(&mut peer), (4, Vec::new()), "retention by age works again");
    }
}

#[test]
fn a_clock_that_is_ahead_deletes_nothing() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut running = peer(dir.path());
    publish_at(&mut running, 0);
    running.set_clock(START_MS + 3 * DAY_MS);
    publish_at(&mut running, 2);
    running.wait(0);
    assert_eq!(stored(&mut running).0, 0, "after a jump");
    drop(running);
    // The peer cannot know whether it was off for three days.
    for sequence in [4, 6] {
        let mut peer = SinglePeer::open_at(dir.path(), START_MS + 3 * DAY_MS + HOUR_MS / 10);
        publish_at(&mut peer, sequence);
        peer.wait(60_000);
        assert_eq!(stored(&mut peer).0, 0, "after a restart");
    }
    let mut peer = SinglePeer::open_at(dir.path(), START_MS + HOUR_MS / 5);
    peer.wait(60_000);
    assert_eq!(stored(&mut peer).0, 0, "after the clock is right again");
}

#[test]
fn a_clock_that_is_behind_deletes_nothing() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut peer = peer(dir.path());
    publish_at(&mut peer, 0);
    drop(peer);
    // A machine without a battery starts with an old time.
    let mut peer = SinglePeer::open_at(dir.path(), START_MS - 8 * HOUR_MS);
    assert!(publish_at(&mut peer, 2) < START_MS - 7 * HOUR_MS);
    peer.set_clock(START_MS + HOUR_MS / 2);
    publish_at(&mut peer, 4);
    peer.wait(0);
    assert_eq!(stored(&mut peer).0, 0);
    peer.wait(DAY_MS);
    assert_eq!(stored(&mut peer).0, 6);
}

//! Tests of a single peer on a real disk: responses, restarts, and compatibility with existing data directories.

mod clocks;
mod erasure;
mod harness;
mod retries;

use std::path::{Path, PathBuf};

use hcube_core::ids::{Incarnation, ProducerId, TopicId, Vertex};
use hcube_core::meta::LossCause;
use hcube_core::meta::change::NewMember;
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::topic::Retention;
use hcube_metadata::{Change, LostRange};
use hcube_protocol::command::LostEntries;
use hcube_protocol::request::{Pull, StartPosition, StoredBatch, TopicRef};
use hcube_protocol::{Answer, Error, Request};

use harness::SinglePeer;

fn topic() -> TopicRef {
    TopicRef { name: "golden".parse().expect("a valid name"), id: TopicId(3), version: 2 }
}

fn create(peer: &mut SinglePeer) {
    let TopicRef { name, id, .. } = topic();
    let request = Request::CreateTopic {
        name,
        id,
        partitions: 1,
        retention: Retention::default(),
        owner: String::new(),
    };
    peer.request(request).expect("the topic is created");
}

fn batch(sequence: u64) -> Batch {
    let producer = BatchProducer { id: ProducerId(5), epoch: 0, sequence };
    let record = |number: u64| Record {
        key: Some("key".into()),
        headers: vec![("number".to_owned(), number.to_string().into())],
        value: vec![b'a' + u8::try_from(number % 26).expect("below 26"); 200].into(),
    };
    Batch::build(producer, &[record(sequence), record(sequence + 1)]).expect("a valid batch")
}

fn publish(peer: &mut SinglePeer, sequence: u64) -> Result<Answer, Error> {
    peer.request(Request::Publish { topic: topic(), partition: 0, batch: batch(sequence) })
}

fn pull(peer: &mut SinglePeer, from: StartPosition) -> Result<Answer, Error> {
    peer.request(Request::Pull(Pull {
        topic: topic(),
        partition: 0,
        from,
        max_records: 1000,
        max_bytes: 1 << 20,
        wait_ms: 0,
        replica: None,
        leader: false,
        isolation: Default::default(),
        may_lag: false,
    }))
}

/// Publishes batches of two records at offsets 0, 2, 4 and so on.
fn publish_all(peer: &mut SinglePeer, sequences: impl Iterator<Item = u64>) {
    for sequence in sequences {
        let Ok(Answer::Published { base_offset, duplicate, .. }) = publish(peer, sequence) else {
            panic!("batch {sequence} was refused")
        };
        assert_eq!((base_offset, duplicate), (sequence, false));
    }
}

fn assert_content(peer: &mut SinglePeer, from: u64, end: u64) {
    let Ok(Answer::Pulled { batches, high_watermark, .. }) = pull(peer, StartPosition::Offset(from)) else {
        panic!("cannot read the records")
    };
    assert_eq!(high_watermark, end);
    let expected: Vec<_> = (from..end).step_by(2).map(|sequence| (sequence, batch(sequence))).collect();
    let found: Vec<_> = batches
        .into_iter()
        .map(|StoredBatch { base_offset, batch, .. }| {
            (base_offset, Batch::parse(batch).expect("a valid batch"))
        })
        .collect();
    assert_eq!(found, expected);
}

#[test]
fn a_retry_gets_the_original_offset_also_after_a_restart_and_a_flush() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut peer = SinglePeer::bootstrap(dir.path());
    create(&mut peer);
    publish_all(&mut peer, (0..20).step_by(2));
    let retry = |peer: &mut SinglePeer| match publish(peer, 18) {
        Ok(Answer::Published { base_offset, duplicate, .. }) => (base_offset, duplicate),
        other => panic!("unexpected response to a retry: {other:?}"),
    };
    assert_eq!(retry(&mut peer), (18, true));
    peer.flush();
    assert_eq!(retry(&mut peer), (18, true));
    drop(peer);
    let mut peer = SinglePeer::open(dir.path());
    assert_eq!(retry(&mut peer), (18, true));
    assert_eq!(publish(&mut peer, 24), Err(Error::SequenceGap { expected: 20 }));
    assert_eq!(publish(&mut peer, 2), Err(Error::SequenceTooOld));
    assert_content(&mut peer, 0, 20);
}

#[test]
fn reads_cover_sorted_files_and_the_log_and_reject_offsets_out_of_range() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut peer = SinglePeer::bootstrap(dir.path());
    create(&mut peer);
    publish_all(&mut peer, (0..10).step_by(2));
    peer.flush();
    publish_all(&mut peer, (10..20).step_by(2));
    for from in [0, 4, 8, 10, 18] {
        assert_content(&mut peer, from, 20);
    }
    let error = Error::OutOfRange { wanted: 21, log_start: 0, high_watermark: 20 };
    assert_eq!(pull(&mut peer, StartPosition::Offset(21)), Err(error));
    let error = Error::OutOfRange { wanted: u64::MAX, log_start: 0, high_watermark: 20 };
    assert_eq!(pull(&mut peer, StartPosition::Offset(u64::MAX)), Err(error));
}

/// A data directory that was written at a feature level.
fn golden(level: u32) -> PathBuf {
    PathBuf::from(format!("tests/golden/level_{level}"))
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("write to disk");
    for entry in std::fs::read_dir(from).expect("read the directory").flatten() {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("write to disk");
        }
    }
}

fn open_golden(level: u32) -> (SinglePeer, tempfile::TempDir) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    copy(&golden(level), dir.path());
    (SinglePeer::open(dir.path()), dir)
}

/// Opens a data directory from the repository, to detect incompatible changes of the formats.
#[test]
fn the_golden_data_directory_opens() {
    let (mut peer, _dir) = open_golden(1);
    assert_content(&mut peer, 0, 30);
    publish_all(&mut peer, std::iter::once(30));
    assert_content(&mut peer, 28, 32);
}

/// Reports that offsets up to `end` were assigned in another history.
fn lose(peer: &mut SinglePeer, id: u64, first: u64, end: u64) {
    let ranges = vec![LostRange { partition: (topic().id, 0), first, end, is_exact: true }];
    let lost = Box::new(LostEntries {
        id,
        cause: LossCause::Fork,
        topics_version: topic().version,
        offsets: 0,
        ranges,
    });
    let slot = hcube_core::topic::slot_of(&topic().name, 0, peer.meta().0.slots);
    peer.request(Request::ReportLoss { slot, lost }).expect("the loss is committed");
    peer.wait(2_000);
}

/// It has a note, histories and losses, both in bases and in entries. `HCUBE_BLESS=1` writes it again, which is only allowed until
/// that level is released.
#[test]
fn the_golden_data_directory_with_losses_opens() {
    let level = hcube_core::feature::LOSSES;
    if std::env::var_os("HCUBE_BLESS").is_some() {
        let _absent = std::fs::remove_dir_all(golden(level));
        std::fs::create_dir_all(golden(level)).expect("write to disk");
        let mut peer = SinglePeer::bootstrap(&golden(level));
        create(&mut peer);
        publish_all(&mut peer, (0..20).step_by(2));
        lose(&mut peer, 1, 10, 100);
        peer.flush();
        lose(&mut peer, 2, 100, 1_000);
    }
    let (mut peer, _dir) = open_golden(level);
    assert_content(&mut peer, 0, 20);
    assert!(matches!(publish(&mut peer, 20), Ok(Answer::Published { base_offset: 1_000, .. })));
    let (meta, _) = peer.meta();
    assert_eq!(meta.loss_records.iter().map(|record| record.ranges[0].end).collect::<Vec<_>>(), [100, 1_000]);
    assert!(!meta.history.is_empty());
}

/// The empty entry carries the commit index of the change to every possible leader.
#[test]
fn a_configuration_change_is_reported_after_an_empty_entry() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut peer = SinglePeer::bootstrap(dir.path());
    // No other changes of the metadata interfere while moves are paused.
    peer.request(Request::Change(Change::SetPaused { paused: true })).expect("moves can be paused");
    let before = peer.meta().1;
    let new = NewMember {
        incarnation: Incarnation(12),
        vertex: Vertex(1),
        zone: String::new(),
        peer_address: "peer:2".into(),
        client_address: "client:2".into(),
        replaces: None,
    };
    peer.request(Request::Change(Change::AddMember(new))).expect("a peer can join");
    assert!(!peer.meta().0.metadata.settled, "the new member must get a replica of the metadata shard");
    for _ in 0..100 {
        peer.tick();
    }
    let (meta, applied) = peer.meta();
    assert!(meta.metadata.settled && meta.metadata.learners.len() == 1);
    // The new member, the new configuration, the empty entry, and the report.
    assert_eq!(applied - before, 4);
}

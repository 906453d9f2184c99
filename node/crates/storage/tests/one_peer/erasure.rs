//! With `max.compaction.lag.ms`, a deleted value leaves all files in the time that the manual states.

use std::path::{Path, PathBuf};

use hcube_core::ids::NodeId;
use hcube_core::record::{Batch, BatchProducer, ExactRecord};
use hcube_core::setting_names::{CLEANUP_POLICY, COMPACTED, LAG_MAX};
use hcube_core::topic::Retention;
use hcube_protocol::request::{CompactionStatus, StartPosition, TopicInfo, TopicRef};
use hcube_protocol::{Answer, Request};

use crate::harness::SinglePeer;
use crate::{pull, topic};

const SECRET: &str = "12 St James's Square";

fn set(peer: &mut SinglePeer, partition: u16, key: &str, value: Option<&str>) {
    let value = value.map(|value| value.to_owned().into());
    let record =
        ExactRecord { timestamp_ms: 0, key: Some(key.to_owned().into()), value, headers: Vec::new() };
    let batch = Batch::build(BatchProducer::default(), &[record.to_record()]).expect("a valid batch");
    peer.request(Request::Publish { topic: topic(), partition, batch }).expect("the batch is stored");
}

fn files_with_secret(dir: &Path) -> Vec<PathBuf> {
    let files =
        ["log", "sorted"].into_iter().flat_map(|name| dir.join(name).read_dir().expect("a directory"));
    let has_secret =
        |path: &PathBuf| String::from_utf8_lossy(&std::fs::read(path).expect("a file")).contains(SECRET);
    files.map(|file| file.expect("a file").path()).filter(has_secret).collect()
}

/// The secret is in a small part of a sorted file, and in a segment that the other slot pins.
fn peer_with_secret(dir: &Path) -> SinglePeer {
    let mut peer = SinglePeer::bootstrap(dir);
    let TopicRef { name, id, version } = topic();
    let retention = Retention::default();
    let info =
        TopicInfo { id, name, partitions: 2, retention, version, owner: String::new(), groups: Vec::new() };
    let annotations = [(CLEANUP_POLICY, "compact"), (COMPACTED, "true"), (LAG_MAX, "1000")];
    let annotations = annotations.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    peer.request(Request::PutTopic { topic: Box::new(info), is_new: true, annotations })
        .expect("a new topic");
    peer.wait(0);
    set(&mut peer, 0, "ada", Some(SECRET));
    set(&mut peer, 1, "large", Some(&"x".repeat(4_500)));
    (0..100).for_each(|key| set(&mut peer, 0, &key.to_string(), Some(&"x".repeat(1_000))));
    peer.flush();
    peer
}

#[test]
fn a_deleted_value_leaves_all_files_also_if_the_peer_restarts_after_the_compaction() {
    for restarts in [false, true] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut peer = peer_with_secret(dir.path());
        set(&mut peer, 0, "ada", None);
        peer.wait(0);
        let before = files_with_secret(dir.path());
        for kind in ["sorted", "pinned"] {
            assert!(before.iter().any(|path| path.extension() == Some(kind.as_ref())), "{before:?}");
        }
        if restarts {
            let wall_ms = peer.clock_ms();
            drop(peer);
            peer = SinglePeer::open_at(dir.path(), wall_ms);
        }
        peer.wait(40_000);
        assert_eq!(files_with_secret(dir.path()), Vec::<PathBuf>::new());
        let read = pull(&mut peer, StartPosition::Offset(0));
        assert!(matches!(read, Ok(Answer::Pulled { batches, .. }) if batches.len() == 101));
    }
}

#[test]
fn a_peer_reports_a_compaction_for_as_long_as_it_fails() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut peer = peer_with_secret(dir.path());
    let is_sorted = |path: &PathBuf| path.extension() == Some("sorted".as_ref());
    let file = files_with_secret(dir.path()).into_iter().find(is_sorted).expect("a sorted file");
    let intact = std::fs::read(&file).expect("a file");
    for (content, expected) in [(vec![0; intact.len()], 1), (intact, 0)] {
        std::fs::write(&file, content).expect("write to disk");
        (0..2).for_each(|_| peer.wait(0));
        let status = peer.request(Request::NodeCompaction { node: NodeId(1) });
        assert!(
            matches!(status, Ok(Answer::NodeCompaction(CompactionStatus { failing, .. })) if failing == expected),
            "{status:?}"
        );
    }
}

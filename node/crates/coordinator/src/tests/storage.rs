//! Entries, snapshots and failed appends.

use super::*;
use crate::entry::UNUSED_MS;

fn entry(key: &str, value: &str) -> Record {
    Record { key: Some(key.to_owned().into()), value: value.to_owned().into(), ..Record::default() }
}

#[test]
fn commits_that_arrive_together_share_an_append() {
    let mut peer = peer();
    let inputs = (0..200).map(|offset| peer.input(MemberRef::default(), commit(offset))).collect();
    peer.run(inputs);
    assert_eq!((peer.appends, peer.responses.len(), peer.offset()), (1, 200, Some(199)));
}

#[test]
fn a_snapshot_replaces_old_entries() {
    let mut peer = TestPeer::new(Config { snapshot_entries: 10, ..Config::default() }).with_member();
    (0..100).rev().for_each(|offset| peer.commit(member("a", 1), offset - 2).unwrap());
    assert!(peer.log.len() < 20, "{}", peer.log.len());
    peer.elect();
    assert_eq!((peer.offset(), peer.heartbeat("a", 1)), (Some(-2), Ok(())));
}

#[test]
fn on_a_full_disk_members_continue_and_changes_are_refused() {
    let mut peer = peer().with_member();
    peer.is_full = true;
    assert_eq!(peer.commit(member("a", 1), 7), Err(GroupError::DiskFull));
    assert_eq!(peer.join("b", true, peer.classic(&[])), Err(GroupError::DiskFull));
    assert_eq!((peer.heartbeat("a", 1), peer.offset()), (Ok(()), None));
    peer.is_full = false;
    assert_eq!(peer.commit(member("a", 1), 7), Ok(()));
}

#[test]
fn an_entry_of_a_later_version_is_never_skipped() {
    for value in [r#"{"version":3}"#, r#"{"pending":[]}"#, r#"{"members":{"a":{"share":{}}}}"#] {
        let mut peer = peer();
        peer.commit(MemberRef::default(), 7).unwrap();
        let committed = peer.append(&[entry("g", value)]);
        peer.run(vec![committed]);
        for _ in 0..2 {
            let warnings = peer.coordinator.take_warnings();
            assert!(
                matches!(warnings[..], [CoordinatorWarning::Unreadable { offset: 1, .. }]),
                "{warnings:?}"
            );
            assert_eq!(peer.commit(MemberRef::default(), 8), Err(GroupError::Unreadable));
            peer.elect();
        }
        assert_eq!(peer.log.len(), 2);
    }
}

#[test]
fn unused_groups_expire_under_any_coordinator() {
    let mut peer = peer();
    peer.commit(MemberRef::default(), 7).unwrap();
    let hour = Duration::from_secs(3600);
    peer.pass(hour);
    peer.now_ms += UNUSED_MS - 90 * 60_000;
    peer.elect();
    peer.pass(hour);
    assert_eq!(peer.offset(), Some(7));
    peer.pass(hour);
    assert_eq!(
        (peer.offset(), peer.coordinator.take_warnings()),
        (None, vec![CoordinatorWarning::Expired("g".into())])
    );
}

/// The file has partition, key and value of the messages that a peer of the second release has stored.
#[test]
fn groups_of_the_second_release_keep_their_offsets_and_members() {
    let mut peer = peer();
    for line in include_str!("level-2.txt").lines() {
        let [partition, key, value] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else { panic!("{line}") };
        assert_eq!(GroupId::parse(key).partition().to_string(), partition);
        let value = value.replace("f7fbcaff0d88bd372a21b93418f82b6d", &TOPIC.to_string());
        peer.append(&[entry(key, &value), Record::default(), entry(key, "published by a client")]);
    }
    peer.elect();
    for (scope, name, id, generation) in [
        ("shop", "old", "rdkafka-78f8f127d64e77bc93088d840176a05b", 1),
        ("", "new", "Kz6jRFEJS6+XeG0fwb5R3A", 2),
    ] {
        peer.group = GroupId { scope: scope.to_owned(), name: name.to_owned() };
        let group = peer.describe();
        assert_eq!(group.offsets, [(TOPIC, 0, 7), (TOPIC, 1, 3)]);
        assert_eq!(group.members[0].assigned, partitions(&[0, 1]));
        assert_eq!(peer.commit(member(id, generation), 8), Ok(()));
    }
}

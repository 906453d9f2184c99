//! Rebalances of the classic protocol.

use super::*;

const SESSION: Duration = Duration::from_secs(10);

fn member(protocols: &[&'static str]) -> JoiningMember {
    let protocols = protocols.iter().map(|name| ((*name).to_owned(), Bytes::from_static(b"topics")));
    JoiningMember {
        instance: None,
        session: SESSION,
        rebalance: 3 * SESSION,
        protocols: protocols.collect(),
        client: "test".into(),
        host: "127.0.0.1".into(),
    }
}

/// A stable group of these members.
fn stable(now: Instant, ids: &[&str]) -> GroupMembers {
    let mut group = GroupMembers::default();
    for id in ids {
        group.join(now, id, "consumer", member(&["range"])).unwrap();
    }
    let now = now + FIRST_DELAY;
    assert_eq!(group.joined(now, ids[0]), Ok(true));
    let assignments = ids.iter().map(|id| ((*id).to_owned(), Bytes::from((*id).to_owned())));
    group.assign(now, &group.leader.clone(), assignments.collect());
    assert_eq!(group.state, GroupPhase::Stable);
    group
}

#[test]
fn members_that_start_together_need_one_rebalance() {
    let now = Instant::now();
    let mut group = stable(now, &["a", "b", "c"]);
    assert_eq!(group.generation, 1);
    assert_eq!(group.assignment(now, "b", 1), Ok(Some("b".into())));
    assert_eq!(group.assignment(now, "x", 1), Err(ErrorCode::UnknownMemberId));
}

#[test]
fn a_new_member_waits_until_all_others_have_joined_again() {
    let now = Instant::now() + FIRST_DELAY;
    let mut group = stable(now, &["a", "b"]);
    let now = now + FIRST_DELAY;
    group.join(now, "c", "consumer", member(&["range"])).unwrap();
    assert_eq!(group.joined(now, "c"), Ok(false));
    assert_eq!(group.assignment(now, "a", 1), Err(ErrorCode::RebalanceInProgress));
    group.join(now, "a", "consumer", member(&["range"])).unwrap();
    assert_eq!(group.joined(now, "c"), Ok(false));
    group.join(now, "b", "consumer", member(&["range"])).unwrap();
    assert_eq!((group.joined(now, "c"), group.generation), (Ok(true), 2));
    assert_eq!(group.check(now, "a", 1), Err(ErrorCode::IllegalGeneration), "an old assignment");
}

#[test]
fn silent_members_are_removed() {
    let now = Instant::now();
    let mut group = stable(now, &["a", "b"]);
    let later = now + SESSION;
    group.check(later, "a", 1).unwrap();
    let later = later + SESSION / 2 + FIRST_DELAY;
    assert_eq!(group.assignment(later, "a", 1), Err(ErrorCode::RebalanceInProgress));
    group.join(later, "a", "consumer", member(&["range"])).unwrap();
    assert_eq!(group.joined(later, "a"), Ok(true));
    assert_eq!(group.members.len(), 1);
}

#[test]
fn a_rebalance_ends_without_members_that_do_not_join() {
    let now = Instant::now();
    let mut group = stable(now, &["a", "b"]);
    group.join(now + SESSION / 2, "c", "consumer", member(&["range"])).unwrap();
    let end = now + SESSION / 2 + 3 * SESSION;
    assert_eq!(group.joined(end, "c"), Ok(true));
    assert_eq!(group.members.len(), 1);
    assert_eq!(group.leader, "c");
}

#[test]
fn the_last_member_leaves_an_empty_group() {
    let now = Instant::now();
    let mut group = stable(now, &["a"]);
    group.leave(now, "a", None).unwrap();
    assert_eq!(group.state, GroupPhase::Empty);
    assert_eq!(group.leave(now, "a", None), Err(ErrorCode::UnknownMemberId));
}

#[test]
fn members_agree_on_a_protocol() {
    let now = Instant::now();
    let mut group = GroupMembers::default();
    group.join(now, "a", "consumer", member(&["sticky", "range"])).unwrap();
    group.join(now, "b", "consumer", member(&["range"])).unwrap();
    let refused = group.join(now, "c", "consumer", member(&["sticky"]));
    assert_eq!(refused, Err(ErrorCode::InconsistentGroupProtocol));
    assert_eq!(group.joined(now + FIRST_DELAY, "a"), Ok(true));
    assert_eq!(group.protocol, "range");
}

#[test]
fn an_instance_that_restarts_keeps_its_assignment_and_fences_its_predecessor() {
    let instance = |topic: u8, user_data: u8| JoiningMember {
        instance: Some("one".into()),
        protocols: vec![("range".into(), vec![0, 0, 0, 0, 0, 1, 0, 1, topic, 0, 0, 0, 1, user_data].into())],
        ..member(&[])
    };
    let mut group = GroupMembers::default();
    let now = Instant::now();
    group.join(now, "a", CONSUMERS, instance(b't', 0)).unwrap();
    let now = now + FIRST_DELAY;
    assert_eq!(group.joined(now, "a"), Ok(true));
    group.assign(now, "a", vec![("a".into(), "all".into())]);
    group.join(now, "b", CONSUMERS, instance(b't', 1)).unwrap();
    assert_eq!(group.assignment(now, "b", 1), Ok(Some("all".into())));
    assert_eq!(group.check_instance("a", Some("one")), Err(ErrorCode::FencedInstanceId));
    assert_eq!(group.check_instance("b", Some("one")), Ok(()));
    group.join(now, "c", CONSUMERS, instance(b'u', 1)).unwrap();
    assert_eq!(group.generation, 2, "it reads another topic");
}

#[test]
fn a_generation_that_was_stored_in_part_is_not_continued() {
    let now = Instant::now();
    let group = stable(now, &["a", "b"]);
    let restored = |generation| {
        let members = ["a", "b"].map(|id| (id.to_owned(), group.stored_member(id).unwrap()));
        GroupMembers::restore(now, generation, group.stored(), members.into()).state
    };
    assert_eq!(restored(1), GroupPhase::Stable);
    assert!(matches!(restored(0), GroupPhase::Joining { .. }));
}

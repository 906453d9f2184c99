//! Rebalances of classic groups, and changes of the protocol.

use super::*;
use crate::consumer::{Heartbeat, HeartbeatResult};

impl TestPeer {
    fn consumer_heartbeat(
        &mut self,
        id: &str,
        epoch: i32,
        owned: &[u16],
    ) -> Result<HeartbeatResult, GroupError> {
        let heartbeat = Heartbeat {
            epoch,
            names: Some(vec!["t".into()]),
            owned: Some(partitions(owned)),
            ..Heartbeat::default()
        };
        self.call(member(id, epoch), GroupRequest::ConsumerHeartbeat(heartbeat)).map(
            |response| match response {
                GroupResponse::Heartbeat(result) => result,
                other => panic!("{other:?}"),
            },
        )
    }
}

#[test]
fn members_that_start_together_need_one_rebalance_and_agree_on_a_protocol() {
    let mut peer = peer();
    let knowing = |peer: &TestPeer, names: &[&str]| {
        let protocols = names.iter().map(|name| ((*name).to_owned(), OpaqueBytes::default())).collect();
        ClassicMember { protocols, ..peer.classic(&[]) }
    };
    let first = peer.send_join("a", true, knowing(&peer, &["sticky", "range"]));
    peer.send_join("b", true, knowing(&peer, &["range"]));
    assert_eq!(peer.join("c", true, knowing(&peer, &["sticky"])), Err(GroupError::InconsistentProtocol));
    let Ok(GroupResponse::Joined(joined)) = peer.response(first) else { panic!("not joined") };
    assert_eq!((joined.generation, joined.protocol.as_str(), joined.members.len()), (1, "range", 2));
}

#[test]
fn a_new_member_waits_until_the_others_have_joined_again() {
    let mut peer = peer().with_member();
    let waiting = peer.send_join("b", true, peer.classic(&[]));
    assert_eq!(peer.response(waiting), Ok(GroupResponse::Waiting));
    assert_eq!(peer.heartbeat("a", 1), Err(GroupError::Rebalancing));
    assert_eq!(peer.commit(member("a", 1), 7), Ok(()), "it commits before it joins");
    assert_eq!(peer.join("a", false, peer.classic(&[])).unwrap().generation, 2);
    assert!(matches!(peer.call(member("b", 0), GroupRequest::AwaitJoin), Ok(GroupResponse::Joined(_))));
    assert_eq!(peer.commit(member("a", 1), 8), Err(GroupError::IllegalGeneration));
}

#[test]
fn a_removed_member_learns_it_when_it_joins() {
    let mut peer = peer();
    assert_eq!(peer.call(member("a", 0), GroupRequest::ReserveId), Ok(GroupResponse::Done));
    assert_eq!(peer.join("a", false, peer.classic(&[])).unwrap().generation, 1);
    peer.pass(SESSION);
    assert_eq!(peer.describe().state, "Empty");
    assert_eq!(peer.join("a", false, peer.classic(&[])), Err(GroupError::UnknownMember));
}

#[test]
fn a_rebalance_waits_for_the_poll_interval_of_a_busy_member() {
    let hours = Duration::from_secs(2 * 3600);
    let mut peer = peer();
    peer.join("a", true, ClassicMember { rebalance: hours, ..peer.classic(&[]) }).unwrap();
    peer.sync(member("a", 1), &[("a", &[0, 1])]);
    peer.send_join("b", true, peer.classic(&[]));
    let began_ms = peer.now_ms;
    while peer.call(member("b", 0), GroupRequest::AwaitJoin) == Ok(GroupResponse::Waiting) {
        assert_eq!(peer.heartbeat("a", 1), Err(GroupError::Rebalancing));
    }
    assert_eq!(Duration::from_millis(peer.now_ms - began_ms), hours);
    assert_eq!(peer.heartbeat("a", 1), Err(GroupError::UnknownMember));
}

#[test]
fn the_time_in_which_the_process_was_suspended_ends_no_session() {
    let mut peer = peer().with_member();
    peer.now_ms += 60_000;
    peer.pass(Duration::from_secs(1));
    assert_eq!(peer.heartbeat("a", 1), Ok(()));
}

#[test]
fn an_instance_that_restarts_keeps_its_assignment_and_fences_its_predecessor() {
    let mut peer = peer();
    let instance = ClassicMember { instance: Some("one".into()), ..peer.classic(&[]) };
    peer.join("a", true, instance.clone()).unwrap();
    peer.sync(member("a", 1), &[("a", &[1])]);
    assert_eq!(peer.join("b", true, instance.clone()).unwrap().generation, 1);
    assert_eq!(peer.sync(member("b", 1), &[]), [1]);
    let old = MemberRef { instance: instance.instance.clone(), ..member("a", 1) };
    assert_eq!(peer.call(old, GroupRequest::ClassicHeartbeat), Err(GroupError::FencedInstance));
    assert_eq!(peer.join("a", false, instance.clone()), Err(GroupError::FencedInstance));
    let by_name = MemberRef { instance: instance.instance, ..MemberRef::default() };
    let left = peer.call(MemberRef::default(), GroupRequest::Leave(vec![by_name.clone(), by_name]));
    assert_eq!(left, Ok(GroupResponse::Left(vec![Ok(()), Err(GroupError::UnknownMember)])));
}

#[test]
fn a_running_group_changes_its_protocol_and_back() {
    let mut peer = peer().with_member();
    let joined = peer.consumer_heartbeat("b", 0, &[]).unwrap();
    assert_eq!(joined.assignment, Some(partitions(&[])), "a still reads both");
    assert_eq!(peer.heartbeat("a", 1), Err(GroupError::Rebalancing));
    // A cooperative member revokes one partition, and joins again.
    let generation = peer.join("a", false, peer.classic(&[0, 1])).unwrap().generation;
    assert_eq!(peer.sync(member("a", generation), &[]), [1]);
    peer.elect();
    assert_eq!(peer.consumer_heartbeat("b", joined.epoch, &[]).unwrap().assignment, None);
    assert_eq!(peer.commit(member("a", generation), 7), Ok(()));
    let generation = peer.join("a", false, peer.classic(&[1])).unwrap().generation;
    let assigned = peer.consumer_heartbeat("b", generation, &[]).unwrap();
    assert_eq!(assigned.assignment, Some(partitions(&[0])));
    assert_eq!((peer.heartbeat("a", generation), peer.describe().state.as_str()), (Ok(()), "Stable"));

    peer.consumer_heartbeat("b", -1, &[]).unwrap();
    assert!(!peer.describe().is_consumer);
    assert_eq!(peer.heartbeat("a", generation), Err(GroupError::Rebalancing));
    assert_eq!(peer.commit(member("a", generation), 8), Ok(()));
    let joined = peer.join("a", false, peer.classic(&[1])).unwrap();
    assert!(joined.leader == "a" && joined.generation > generation, "{joined:?}");
}

#[test]
fn a_group_with_its_own_assignor_or_with_older_peers_keeps_its_protocol() {
    let mut peer = peer();
    let mut streams = peer.classic(&[]);
    streams.protocols[0].0 = "stream".into();
    peer.join("a", true, streams).unwrap();
    let with_user_data = Bytes::from_static(&[0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 7]);
    peer.call(member("a", 1), GroupRequest::Sync(vec![("a".into(), with_user_data)])).unwrap();
    assert_eq!(peer.consumer_heartbeat("b", 0, &[]), Err(GroupError::CustomAssignor));
    peer.meta.feature_level = 2;
    assert_eq!(peer.consumer_heartbeat("b", 0, &[]), Err(GroupError::Unavailable));
    assert_eq!(peer.heartbeat("a", 1), Ok(()));
}

//! The rights and the memory of tenants.

use hcube_core::access::{Identity, StaticToken, Verb};
use std::sync::Arc;

use super::*;

impl TestPeer {
    fn use_token(&mut self, verb: Verb, topics: &str) {
        let name: hcube_core::topic::Name = "app".parse().unwrap();
        let token = StaticToken {
            sha256: [0; 32],
            verbs: [verb].into(),
            topics: vec![topics.parse().unwrap()],
            expires_at_ms: None,
        };
        Arc::make_mut(&mut self.meta.access).tokens.insert(name.clone(), token);
        self.client.identity = Some(hcube_core::access::Principal::Client(Identity::Token { name }));
    }
}

#[test]
fn changing_a_group_needs_the_right_to_its_topics() {
    let mut peer = peer().with_member();
    peer.commit(member("a", 1), 7).unwrap();
    let leave = || GroupRequest::Leave(vec![member("a", 1)]);
    for (verb, topics) in [(Verb::Publish, "*"), (Verb::Subscribe, "other")] {
        peer.use_token(verb, topics);
        assert_eq!(peer.join("b", true, peer.classic(&[])), Err(GroupError::Forbidden));
        let without_topics =
            ClassicMember { protocols: vec![("range".into(), OpaqueBytes::default())], ..peer.classic(&[]) };
        assert_eq!(peer.join("b", true, without_topics), Err(GroupError::Forbidden));
        let heartbeat = GroupRequest::ConsumerHeartbeat(crate::consumer::Heartbeat::default());
        assert_eq!(peer.call(member("b", 0), heartbeat), Err(GroupError::Forbidden));
        assert_eq!(
            peer.call(MemberRef::default(), leave()),
            Ok(GroupResponse::Left(vec![Err(GroupError::Forbidden)]))
        );
    }
    peer.pass(SESSION);
    assert_eq!(peer.call(MemberRef::default(), GroupRequest::Delete), Err(GroupError::Forbidden));
    // The coordinator may not know a new grant yet.
    peer.client.access_version = peer.meta.access.version + 1;
    assert_eq!(peer.call(MemberRef::default(), GroupRequest::Delete), Err(GroupError::Unavailable));
    peer.use_token(Verb::Subscribe, "t");
    assert_eq!(peer.call(MemberRef::default(), GroupRequest::Delete), Ok(GroupResponse::Done));
    assert_eq!((peer.offset(), peer.coordinator.bytes()), (None, 0));
}

#[test]
fn a_tenant_that_has_used_its_share_blocks_neither_its_own_groups_nor_others() {
    let bytes_max = 400_000;
    let mut peer = TestPeer::new(Config { bytes_max, ..Config::default() });
    let mut commit = |name: &str| {
        peer.group = GroupId::parse(name);
        peer.commit(MemberRef::default(), 1)
    };
    let created = (0..1000).take_while(|number| commit(&format!("shop..{number}")).is_ok()).count();
    assert!((20..100).contains(&created), "{created}");
    assert_eq!(commit("shop..new"), Err(GroupError::MemoryFull));
    assert_eq!([commit("shop..0"), commit("bank..new"), commit("new")], [Ok(()); 3]);
    peer.group = GroupId::parse("shop..0");
    assert_eq!(peer.join("a", true, peer.classic(&[])), Err(GroupError::MemoryFull));
    let bytes = peer.coordinator.bytes();
    assert!(bytes < bytes_max / 4, "{bytes}");
    peer.elect();
    assert_eq!(peer.coordinator.bytes(), bytes);

    let mut list = |scope: &str| {
        peer.group = GroupId { scope: scope.to_owned(), name: String::new() };
        peer.call(MemberRef::default(), GroupRequest::List { has_partitions: false })
            .unwrap()
            .into_groups()
            .len()
    };
    assert_eq!([list("shop"), list("bank"), list("sho"), list("")], [created, 1, 0, created + 2]);
}

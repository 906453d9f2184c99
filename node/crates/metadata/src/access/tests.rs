//! Tests of users, ACLs, observers and renewals.

use std::collections::BTreeSet;
use std::sync::Arc;

use hcube_core::access::*;
use hcube_core::codec::Reader;
use hcube_core::topic::Name;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;

/// The hypercube's own namespace.
const HOME: &str = "hcube";
const NOW_MS: u64 = 1_800_000_000_000;

fn parsed<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

#[derive(Debug, Clone, Default, PartialEq)]
struct Rules {
    access: Arc<Access>,
    accounts: Arc<Accounts>,
}

impl Rules {
    /// Also encodes and decodes the change and the result.
    fn apply(&mut self, change: impl Into<AccountChange>) -> Result<u64, AccessTooLarge> {
        let change = change.into();
        let mut bytes = Vec::new();
        change.write(&mut bytes);
        let version = self.accounts.apply(&mut self.access, change.clone());
        self.accounts.write(&mut bytes);
        self.accounts.write_token_rights(&mut bytes);
        let mut reader = Reader::new(bytes.into());
        assert_eq!(AccountChange::read(&mut reader), Ok(change));
        let mut read = Accounts::read(&mut reader).unwrap();
        read.read_token_rights(&mut reader).unwrap();
        assert_eq!(read, *self.accounts);
        version
    }

    fn allows(&self, who: &str, action: AccessAction, resource: Resource<'_>) -> bool {
        Authorizer { access: &self.access, accounts: &self.accounts, home: HOME }
            .authorize(&parsed(who), action, resource)
            .is_ok()
    }
}

fn allow_all(principal: &str, name: &str) -> Acl {
    Acl {
        principal: principal.into(),
        resource: AclResource::Topic,
        pattern: AclPattern::Literal,
        name: name.into(),
        permission: AclPermission::Allow,
        operation: AclOperation::All,
    }
}

#[test]
fn acls_apply_only_to_users_and_a_namespace_lets_others_observe_only_its_own_topics() {
    let mut rules = Rules::default();
    let grant = Grant { topics: vec![parsed("*")], verbs: [].into(), to: vec![parsed("monitoring/*")] };
    let grants = [(parsed("shop/lag"), grant)].into();
    let namespaces = AdmittedNamespaces::Names([parsed("shop")].into());
    let change = AccessChange::SetPolicy { namespaces, grants, quotas: Quotas::default() };
    rules
        .apply(AccountChange::Rules {
            change: change.clone(),
            token_observes: false,
            observing_grants: [parsed("shop/lag")].into(),
        })
        .unwrap();
    rules
        .apply(AccountChange::AddAcls(vec![allow_all("User:*", "*"), allow_all("monitoring/lag", "*")]))
        .unwrap();
    let name = parsed("orders");
    let topic = |owner| Resource::Topic(TargetTopic { name: &name, owner: Some(owner) });
    assert_eq!(
        ["shop", "billing", ""].map(|owner| rules.allows(
            "monitoring/lag",
            AccessAction::Observe,
            topic(owner)
        )),
        [true, false, false]
    );
    assert_eq!(
        ["monitoring/lag", "User:a"].map(|who| rules.allows(who, AccessAction::Read, topic("shop"))),
        [false, true]
    );
    let groups = hcube_core::topic::kafka_groups_topic();
    assert!(!rules.allows(
        "User:a",
        AccessAction::Read,
        Resource::Topic(TargetTopic { name: &groups, owner: Some("") })
    ));
    rules.apply(change).unwrap();
    assert!(
        !rules.allows("monitoring/lag", AccessAction::Observe, topic("shop")),
        "an older operator removes the right"
    );
}

#[test]
fn previous_secrets_stay_until_they_expire_or_their_token_ends() {
    let name: Name = parsed("ci");
    let mut rules = Rules::default();
    let renew = |byte, now_ms| AccountChange::RenewToken {
        name: name.clone(),
        secret: TokenSecret { sha256: [byte; 32], expires_at_ms: None },
        now_ms,
    };
    let mut secrets_after = |change: AccountChange| {
        let version = rules.apply(change.clone());
        assert_eq!(rules.apply(change), version, "a repetition has no effect");
        Vec::from_iter(rules.accounts.secrets(&rules.access, &name).map(|secret| secret.sha256[0]))
    };
    let token = StaticToken {
        sha256: [7; 32],
        topics: vec![parsed("*")],
        verbs: [Verb::Publish].into(),
        expires_at_ms: Some(NOW_MS),
    };
    let put = AccessChange::PutToken { name: name.clone(), token };
    assert!(secrets_after(renew(1, 0)).is_empty());
    assert_eq!(secrets_after(put.clone().into()), [7]);
    assert_eq!(secrets_after(renew(1, 0)), [1, 7]);
    assert_eq!(secrets_after(renew(2, 0)), [2, 1, 7]);
    assert_eq!(secrets_after(renew(3, NOW_MS)), [3, 2, 1]);
    assert_eq!(secrets_after(AccountChange::RetireSecrets(name.clone())), [3]);
    assert_eq!(secrets_after(renew(4, 0)), [4, 3]);
    assert_eq!(secrets_after(put.into()), [7]);
    assert_eq!(secrets_after(renew(5, 0)), [5, 7]);
    assert_eq!(secrets_after(AccountChange::NoteUse(vec![[5; 32], [9; 32]], 1)), [5, 7]);
    assert!(secrets_after(AccessChange::RemoveToken { name: name.clone() }.into()).is_empty());
    assert_eq!(*rules.accounts, Accounts::default());
}

#[test]
fn beyond_the_limit_nothing_changes_but_blocks_and_removals_work() {
    let acls = |numbers: std::ops::Range<u32>| {
        numbers.map(|number| allow_all(&format!("User:{number:035}"), &"t".repeat(76))).collect()
    };
    let mut rules = Rules::default();
    assert_eq!(rules.apply(AccountChange::AddAcls(acls(0..8190))), Ok(1));
    let before = rules.clone();
    assert_eq!(rules.apply(AccountChange::AddAcls(acls(8190..8192))), Err(AccessTooLarge));
    assert!(rules == before);
    assert_eq!(rules.apply(AccountChange::SetBlocked(UserName::new(&"x".repeat(255)).unwrap(), true)), Ok(2));
    assert_eq!(rules.apply(AccountChange::RemoveAcls(acls(0..1))), Ok(3));
}

fn any_acl() -> impl Strategy<Value = Acl> {
    let parts = (
        "User:[ab*]",
        "[aéè]{1,3}|\\*",
        select(AclPattern::VALUES),
        select(AclPermission::VALUES),
        select(&AclOperation::VALUES[..3]),
    );
    parts.prop_map(|(principal, name, pattern, permission, operation)| Acl {
        pattern,
        permission,
        operation,
        ..allow_all(&principal, &name)
    })
}

proptest! {
    #[test]
    fn the_index_decides_like_a_search_of_all_acls(acls in prop::collection::vec(any_acl(), 0..16), name in "[aéè]{1,4}") {
        let mut rules = Rules::default();
        rules.apply(AccountChange::AddAcls(acls.clone())).unwrap();
        let applies = |acl: &&Acl| acl.principal != "User:b" && acl.operation != AclOperation::Write && acl.covers(&name);
        let found: BTreeSet<_> = acls.iter().filter(applies).map(|acl| acl.permission).collect();
        let decided = rules.accounts.acls.decide(&parsed("User:a"), AclOperation::Read, (AclResource::Topic, &name));
        prop_assert_eq!(decided.is_ok(), found == [AclPermission::Allow].into());
        rules.apply(AccountChange::RemoveAcls(acls)).unwrap();
        prop_assert_eq!(&*rules.accounts, &Accounts::default());
    }

    #[test]
    fn damaged_bytes_are_refused_or_encode_again(acls in prop::collection::vec(any_acl(), 0..4), at: prop::sample::Index, byte in 0u8..9) {
        let mut bytes = Vec::new();
        AccountChange::AddAcls(acls).write(&mut bytes);
        *at.get_mut(&mut bytes) = byte;
        let _ = Accounts::read(&mut Reader::new(bytes[1..].to_vec().into()));
        if let Ok(change) = AccountChange::read(&mut Reader::new(bytes.into())) {
            prop_assert!(Rules::default().apply(change).is_ok());
        }
    }

    #[test]
    fn each_listed_name_leads_back_to_its_group(
        owners in prop::array::uniform2("|shop|token:[a.]{1,3}|User:[é.]{1,3}"), name in "(\\.\\.|shop|TOKEN1\\.a|é){1,4}", observes: bool,
    ) {
        let [own, other] = owners.each_ref().map(|owner| scope_of_owner(owner));
        prop_assert_eq!(&owner_of_scope(&own), &owners[0]);
        let stored = join_scope(&other, &name);
        let (scope, name) = split_scope(&stored);
        prop_assert!(other.is_empty() || other == scope);
        let names = ScopedNames { scope: &own, observes };
        match names.show(scope, name) {
            Some(listed) => prop_assert_eq!(names.resolve(&listed), (scope, name)),
            None => prop_assert!(!observes && scope != own),
        }
    }

    #[test]
    fn principals_keep_their_text(text in "(User:|token:|shop/|https://a#)?.{0,6}") {
        prop_assert!(text.parse::<Principal>().ok().is_none_or(|principal| principal.to_string() == text));
    }
}

fn any_rights() -> impl Strategy<Value = TopicRights> {
    let topics = prop::collection::btree_set(select(["a", "ab", "a*", "b", "*"].map(parsed).to_vec()), 1..3);
    prop::collection::btree_map(select(Right::ALL.to_vec()), topics, 0..4)
}

proptest! {
    #[test]
    fn a_token_has_exactly_the_topics_of_each_right(first in any_rights(), remove in any_rights(), add in any_rights()) {
        let mut rules = Rules::default();
        let name: Name = parsed("svc");
        let secret = TokenSecret { sha256: [7; 32], expires_at_ms: Some(9) };
        rules.apply(AccountChange::PutToken(name.clone(), secret, first.clone())).unwrap();
        let change = RightsChange { replace: None, remove, add };
        let expected = change.apply(first);
        let alter = AccountChange::AlterToken(name.clone(), change);
        let version = rules.apply(alter.clone());
        prop_assert_eq!(rules.apply(alter), version);
        prop_assert_eq!(&rules.accounts.rights_of(&rules.access, &name), &expected);
        prop_assert_eq!(rules.accounts.secrets(&rules.access, &name).collect::<Vec<_>>(), [secret]);
        use AccessAction as A;
        for topic in ["a", "ab", "b", "c"].map(parsed::<Name>) {
            let has = |right| expected.get(&right).into_iter().flatten().any(|pattern| pattern.matches(&topic));
            let allows = |action| rules.allows("token:svc", action, Resource::Topic(TargetTopic { name: &topic, owner: None }));
            prop_assert_eq!([A::Write, A::Read, A::Create, A::Delete, A::Observe].map(allows), Right::ALL.map(has));
            prop_assert_eq!(allows(A::Describe), Right::ALL.into_iter().any(has));
        }
        for (action, right) in [(A::Assign, Right::Subscribe), (A::Observe, Right::Observe)] {
            prop_assert_eq!(rules.allows("token:svc", action, Resource::Cluster), expected.contains_key(&right));
        }
        rules.apply(AccessChange::RemoveToken { name }).unwrap();
        prop_assert_eq!(&*rules.accounts, &Accounts::default());
    }
}

#[test]
fn a_change_of_one_quota_leaves_the_others() {
    let mut rules = Rules::default();
    let keep = QuotaChange::default();
    let set = |change| AccountChange::AlterQuotas(keep, vec![("shop".into(), change)]);
    rules
        .apply(AccountChange::AlterQuotas(QuotaChange { partitions: Some(Some(9)), ..keep }, Vec::new()))
        .unwrap();
    rules.apply(set(QuotaChange { topics: Some(Some(2)), ..keep })).unwrap();
    let rate = set(QuotaChange { publish_bytes_per_second: Some(Some(5)), ..keep });
    assert_eq!([rules.apply(rate.clone()), rules.apply(rate)], [Ok(3); 2]);
    let expected = Quota {
        topics: Some(2),
        partitions: Some(9),
        requests_per_second: None,
        publish_bytes_per_second: Some(5),
    };
    assert_eq!(rules.access.quotas.of("shop"), expected);
    rules
        .apply(set(QuotaChange { topics: Some(None), publish_bytes_per_second: Some(None), ..keep }))
        .unwrap();
    assert!(rules.access.quotas.tenants.is_empty());
}

#[test]
fn changes_of_level_5_keep_their_bytes() {
    let rights = rights_for([Right::Subscribe], &[parsed("a*")]);
    let quota =
        QuotaChange { topics: Some(None), publish_bytes_per_second: Some(Some(5)), ..QuotaChange::default() };
    let changes = [
        AccountChange::PutToken(
            parsed("t"),
            TokenSecret { sha256: [0; 32], expires_at_ms: None },
            rights.clone(),
        ),
        AccountChange::AlterToken(parsed("t"), RightsChange { add: rights, ..RightsChange::default() }),
        AccountChange::AlterQuotas(quota, Vec::new()),
    ];
    let encoded = changes.map(|change| {
        assert_eq!(change.level(), 5);
        let mut bytes = Vec::new();
        change.write(&mut bytes);
        bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>()
    });
    let rights = "01000000 01 01000000 02000000612a";
    let expected = [
        format!("09 0100000074 {} 00 {rights}", "00".repeat(32)),
        format!("0a 0100000074 00 00000000 {rights}"),
        "0b 0100 00 00 01010500000000000000 00000000".to_owned(),
    ];
    assert_eq!(encoded, expected.map(|text| text.replace(' ', "")));
}

//! Acknowledged changes of the access rules are never lost, all peers have the same rules, and no namespace exceeds its
//! quota.

use std::collections::BTreeMap;
use std::sync::Arc;

use hcube_broker::Peer;
use hcube_core::access::{
    Access, AccessChange, Acl, AclOperation, AclPattern, AclPermission, AclResource, AdmittedNamespaces,
    ClientQuotaKey, Grantee, Principal, Quota, QuotaChange, Quotas, Right, RightsChange, ScramCredential,
    ScramMechanism, StaticToken, TopicPattern, UserName, Verb, rights_for,
};
use hcube_core::feature;
use hcube_core::topic::Name;
use hcube_metadata::Meta;
use hcube_metadata::access::{
    AccessAction, AccountChange, Accounts, ClientQuotaChange, NameOwner, Resource, TokenSecret,
};
use hcube_protocol::Request;

use super::check;

const NAME: &str = "acknowledged access changes are kept";
/// A namespace that creates more topics than its quota allows.
pub(crate) const GREEDY_NAMESPACE: &str = "greedy";
/// The topics that each namespace may own.
const TOPICS_MAX: u32 = 3;

/// The change that sets the quotas before the first topic is created.
pub(crate) fn set_quotas() -> AccessChange {
    let default = Quota { topics: Some(TOPICS_MAX), ..Quota::default() };
    AccessChange::SetPolicy {
        namespaces: AdmittedNamespaces::All,
        grants: BTreeMap::new(),
        quotas: Quotas { default, ..Quotas::default() },
    }
}

/// A block, a static token, a user, its ACLs, a right or a quota with this number. Each is added once, and removed later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AccessEntry {
    Block(u64),
    Token(u64),
    User(u64),
    Acls(u64),
    /// The right of a token to publish, beside that to read another topic.
    Right(u64),
    Quota(u64),
    KafkaQuota(u64),
}

impl AccessEntry {
    /// The feature level that its changes need.
    pub fn level(self) -> u32 {
        match self.request(true) {
            Request::ChangeAccounts(change) => change.level(),
            _ => feature::BASE,
        }
    }

    fn identity(number: u64) -> Grantee {
        format!("blocked/{number}").parse().expect("a valid identity")
    }

    fn token(number: u64) -> Name {
        format!("token-{number}").parse().expect("a valid name")
    }

    fn user(number: u64) -> UserName {
        UserName::new(&number.to_string()).expect("a valid name")
    }

    /// The user may read the groups that begin with `a`, except for `ab`.
    fn acls(number: u64) -> Vec<Acl> {
        let acl = |permission, pattern, name: &str| Acl {
            principal: Self::user(number).to_string(),
            resource: AclResource::Group,
            pattern,
            name: name.to_owned(),
            permission,
            operation: AclOperation::Read,
        };
        vec![
            acl(AclPermission::Allow, AclPattern::Prefixed, "a"),
            acl(AclPermission::Deny, AclPattern::Literal, "ab"),
        ]
    }

    /// The request that adds or removes the entry.
    pub fn request(self, adds: bool) -> Request {
        let accounts = |change| Request::ChangeAccounts(Box::new(change));
        match self {
            Self::Block(number) if adds => {
                Request::ChangeAccess(AccessChange::Block { identity: Self::identity(number) })
            }
            Self::Block(number) => {
                Request::ChangeAccess(AccessChange::Unblock { identity: Self::identity(number) })
            }
            Self::Token(number) if adds => {
                let topics = vec![TopicPattern::Prefix(String::new())];
                let token =
                    StaticToken { sha256: [7; 32], verbs: Verb::ALL.into(), topics, expires_at_ms: None };
                Request::ChangeAccess(AccessChange::PutToken { name: Self::token(number), token })
            }
            Self::Token(number) => {
                Request::ChangeAccess(AccessChange::RemoveToken { name: Self::token(number) })
            }
            Self::User(number) => {
                let credential = ScramCredential {
                    iterations: 4096,
                    salt: vec![1],
                    stored_key: vec![2],
                    server_key: vec![3],
                };
                accounts(AccountChange::SetPasswords(vec![(
                    Self::user(number),
                    ScramMechanism::Sha256,
                    adds.then_some(credential),
                )]))
            }
            Self::Acls(number) if adds => accounts(AccountChange::AddAcls(Self::acls(number))),
            Self::Acls(number) => accounts(AccountChange::RemoveAcls(Self::acls(number))),
            Self::Right(number) => {
                let of = |right, topic: &str| rights_for([right], &[TopicPattern::Prefix(topic.to_owned())]);
                let mut rights = of(Right::Publish, "b");
                if !adds {
                    let change = RightsChange { remove: rights, ..RightsChange::default() };
                    return accounts(AccountChange::AlterToken(Self::token(number), change));
                }
                rights.extend(of(Right::Subscribe, "a"));
                let secret = TokenSecret { sha256: [8; 32], expires_at_ms: None };
                accounts(AccountChange::PutToken(Self::token(number), secret, rights))
            }
            Self::Quota(number) => {
                let change = QuotaChange { topics: Some(adds.then_some(9)), ..QuotaChange::default() };
                accounts(AccountChange::AlterQuotas(
                    QuotaChange::default(),
                    vec![(format!("n{number}"), change)],
                ))
            }
            Self::KafkaQuota(number) => {
                let bits = adds.then_some(1f64.to_bits());
                let change = ClientQuotaChange {
                    user: Some(Self::user(number)),
                    key: ClientQuotaKey::Mutations,
                    bits,
                };
                accounts(AccountChange::SetClientQuotas(vec![change]))
            }
        }
    }

    fn is_in(self, meta: &Meta) -> bool {
        match self {
            Self::Block(number) => meta.access.blocked.contains(&Self::identity(number)),
            Self::Token(number) => meta.access.tokens.contains_key(&Self::token(number)),
            Self::User(number) => meta.accounts.users.contains_key(&Self::user(number)),
            Self::Right(number) => {
                let rights = meta.accounts.rights_of(&meta.access, &Self::token(number));
                check!(NAME, rights.contains_key(&Right::Subscribe), "{self:?} has lost the other one");
                rights.contains_key(&Right::Publish)
            }
            Self::Quota(number) => meta.access.quotas.of(&format!("n{number}")).topics == Some(9),
            Self::KafkaQuota(number) => {
                meta.accounts.quotas.of(&Self::user(number), ClientQuotaKey::Mutations).is_some()
            }
            Self::Acls(number) => {
                let user = Principal::User(Self::user(number));
                let may_read = |name| {
                    meta.authorize("", &user, AccessAction::Read, Resource::Group(name, NameOwner::Own))
                        .is_ok()
                };
                let exists = may_read("ac");
                check!(
                    "a denial wins",
                    !exists || !may_read("ab"),
                    "{user} may read a group that an ACL denies"
                );
                exists
            }
        }
    }
}

/// All observed rules and acknowledged changes.
#[derive(Default)]
pub(crate) struct AcknowledgedAccess {
    /// The rules by version.
    seen: BTreeMap<u64, (Arc<Access>, Arc<Accounts>)>,
    /// Version of the last acknowledged change.
    pub version: u64,
    /// Whether each entry exists, and the version with the acknowledged change.
    entries: BTreeMap<AccessEntry, (bool, u64)>,
}

impl AcknowledgedAccess {
    /// The entry was added or removed. No other change is in progress.
    pub fn acknowledge(&mut self, entry: AccessEntry, exists: bool, version: u64) {
        let last = self.version;
        check!(
            NAME,
            version > last,
            "{entry:?} changed version {version}, but version {last} existed before"
        );
        self.version = version;
        self.entries.insert(entry, (exists, version));
    }

    /// Stops checking an entry, because it is unknown whether it exists.
    pub fn forget(&mut self, entry: AccessEntry) {
        self.entries.remove(&entry);
    }

    pub fn check(&mut self, at: usize, peer: &Peer) {
        let access = &peer.meta().access;
        let owned = peer.meta().topics().filter(|topic| topic.owner == GREEDY_NAMESPACE).count();
        check!(
            "namespaces keep their quotas",
            owned <= TOPICS_MAX as usize,
            "a namespace owns {owned} topics on machine {at}"
        );
        let rules = (Arc::clone(access), Arc::clone(&peer.meta().accounts));
        let first = self.seen.entry(access.version).or_insert_with(|| rules.clone());
        check!(
            "peers have the same access rules",
            *first == rules,
            "version {} is {rules:?} on machine {at} and was {first:?}",
            access.version
        );
        for (entry, (exists, since)) in &self.entries {
            check!(
                NAME,
                access.version < *since || entry.is_in(peer.meta()) == *exists,
                "machine {at} has version {}, but {entry:?} is not as version {since} left it",
                access.version
            );
        }
    }
}

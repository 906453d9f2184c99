//! Kafka's ACLs, with the decisions of its `StandardAuthorizer`. A denial wins, and the default is to deny.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::UserName;
use crate::failpoints::{self, Failpoint};

/// The name of the only resource of the type cluster.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// As a literal name, it stands for all resources of a type.
const ALL_NAMES: &str = "*";
const ALL_USERS: &str = "User:*";

/// Defines enums whose discriminants are the codes of Kafka's protocol.
macro_rules! coded {
    ($($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal $text:literal,)* })*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum $name {
            $(#[doc = $text] $variant = $code,)*
        }

        impl $name {
            /// All values.
            pub const VALUES: &[Self] = &[$(Self::$variant,)*];

            /// The value with this code of Kafka's protocol.
            #[must_use]
            pub fn from_code(code: i8) -> Option<Self> {
                Self::VALUES.iter().copied().find(|value| *value as i8 == code)
            }

            /// The value as text.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }
    )*};
}
pub(super) use coded;

coded! {
    /// The type of a resource. The last two have no effect.
    AclResource {
        Topic = 2 "topic",
        Group = 3 "group",
        Cluster = 4 "cluster",
        TransactionalId = 5 "transactional-id",
        DelegationToken = 6 "delegation-token",
        User = 7 "user",
    }
    /// How the name in an ACL is compared.
    AclPattern {
        Literal = 3 "literal",
        Prefixed = 4 "prefixed",
    }
    /// What an ACL allows or denies.
    AclOperation {
        All = 2 "All",
        Read = 3 "Read",
        Write = 4 "Write",
        Create = 5 "Create",
        Delete = 6 "Delete",
        Alter = 7 "Alter",
        Describe = 8 "Describe",
        ClusterAction = 9 "ClusterAction",
        DescribeConfigs = 10 "DescribeConfigs",
        AlterConfigs = 11 "AlterConfigs",
        IdempotentWrite = 12 "IdempotentWrite",
        CreateTokens = 13 "CreateTokens",
        DescribeTokens = 14 "DescribeTokens",
        TwoPhaseCommit = 15 "TwoPhaseCommit",
    }
    /// Whether an ACL allows or denies.
    AclPermission {
        Deny = 2 "deny",
        Allow = 3 "allow",
    }
}

/// A binding as it was sent. Its host is always `*`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    /// `User:NAME`, or `User:*` for all users. Earlier versions have also stored others, which have no effect.
    pub principal: String,
    /// The type of the resources.
    pub resource: AclResource,
    /// How their names are compared.
    pub pattern: AclPattern,
    /// Their name, or its beginning.
    pub name: String,
    /// Whether it allows or denies.
    pub permission: AclPermission,
    /// The operation.
    pub operation: AclOperation,
}

impl Acl {
    /// Whether a user can be its principal. Otherwise it has no effect, and must be refused.
    #[must_use]
    pub fn is_for_users(&self) -> bool {
        self.principal == ALL_USERS || self.principal.parse::<UserName>().is_ok()
    }

    /// Whether its pattern includes the resource with this name.
    #[must_use]
    pub fn covers(&self, name: &str) -> bool {
        match self.pattern {
            AclPattern::Literal => self.name == name || self.name == ALL_NAMES,
            AclPattern::Prefixed => name.starts_with(&self.name),
        }
    }

    /// Allowing an operation also allows describing its resource. A denial implies nothing.
    fn concerns(&self, wanted: AclOperation) -> bool {
        use AclOperation as O;
        let is_implied = matches!(
            (self.operation, wanted),
            (O::Read | O::Write | O::Delete | O::Alter, O::Describe) | (O::AlterConfigs, O::DescribeConfigs)
        );
        [wanted, O::All].contains(&self.operation) || is_implied && self.permission == AclPermission::Allow
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, resource, pattern, name, permission, operation } = self;
        write!(f, "ACL \"{permission} {principal} {operation} on {resource} {name:.255} ({pattern})\"")
    }
}

type ByName = BTreeMap<Vec<u8>, BTreeSet<Acl>>;

/// ACLs by principal, type and name. A decision takes logarithmic time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AclSet(BTreeMap<String, BTreeMap<AclResource, ByName>>);

impl AclSet {
    /// All ACLs, sorted by principal.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.0.values().flat_map(BTreeMap::values).flat_map(BTreeMap::values).flatten()
    }

    pub(super) fn insert(&mut self, acl: Acl) {
        let names = self.0.entry(acl.principal.clone()).or_default().entry(acl.resource).or_default();
        names.entry(acl.name.clone().into_bytes()).or_default().insert(acl);
    }

    pub(super) fn remove(&mut self, acl: &Acl) {
        let Some(types) = self.0.get_mut(&acl.principal) else { return };
        let names = types.entry(acl.resource).or_default();
        if names.get_mut(acl.name.as_bytes()).is_some_and(|acls| acls.remove(acl) && acls.is_empty()) {
            names.remove(acl.name.as_bytes());
        }
        types.retain(|_, names| !names.is_empty());
        if types.is_empty() {
            self.0.remove(&acl.principal);
        }
    }

    /// Returns an ACL that allows the operation, or else the one that denies it.
    pub fn decide(
        &self,
        user: &UserName,
        wanted: AclOperation,
        resource: (AclResource, &str),
    ) -> Result<&Acl, Option<&Acl>> {
        let mut allowed = None;
        for acl in self.covering(user, resource).filter(|acl| acl.concerns(wanted)) {
            match acl.permission {
                AclPermission::Allow => allowed = Some(acl),
                AclPermission::Deny if failpoints::is_enabled(Failpoint::AllowanceOverridesDenial) => {}
                AclPermission::Deny => return Err(Some(acl)),
            }
        }
        allowed.ok_or(None)
    }

    /// An ACL that allows writing to some topic, and that no denial covers completely.
    pub(super) fn any_write(&self, user: &UserName) -> Option<&Acl> {
        let is = |acl: &Acl, permission| acl.permission == permission && acl.concerns(AclOperation::Write);
        let is_wildcard = |acl: &Acl| acl.pattern == AclPattern::Literal && acl.name == ALL_NAMES;
        let overrides = |denial: &Acl, acl: &Acl| {
            is_wildcard(denial)
                || !is_wildcard(acl)
                    && (denial.pattern == AclPattern::Prefixed || acl.pattern == AclPattern::Literal)
        };
        let acls = self.of(user, AclResource::Topic).flat_map(BTreeMap::values).flatten();
        acls.filter(|acl| is(acl, AclPermission::Allow)).find(|acl| {
            let mut covering = self.covering(user, (AclResource::Topic, &acl.name));
            !covering.any(|other| is(other, AclPermission::Deny) && overrides(other, acl))
        })
    }

    fn of<'s>(&'s self, user: &UserName, kind: AclResource) -> impl Iterator<Item = &'s ByName> + use<'s> {
        [user.principal(), ALL_USERS].map(|principal| self.0.get(principal)?.get(&kind)).into_iter().flatten()
    }

    fn covering<'s>(
        &'s self,
        user: &UserName,
        (kind, name): (AclResource, &str),
    ) -> impl Iterator<Item = &'s Acl> {
        let candidates = self
            .of(user, kind)
            .flat_map(move |names| prefixes(names, name.as_bytes()).chain(names.get(ALL_NAMES.as_bytes())));
        candidates.flatten().filter(move |acl| acl.covers(name))
    }
}

/// The entries whose keys are a beginning of the name, longest first.
fn prefixes<'s>(names: &'s ByName, mut name: &[u8]) -> impl Iterator<Item = &'s BTreeSet<Acl>> {
    std::iter::from_fn(move || {
        while !name.is_empty() {
            let (key, acls) =
                names.range::<[u8], _>((Bound::Unbounded, Bound::Included(name))).next_back()?;
            let common = key.iter().zip(name).take_while(|(one, other)| one == other).count();
            if common == key.len() {
                name = &name[..common.saturating_sub(1)];
                return Some(acls);
            }
            name = &name[..common];
        }
        None
    })
}

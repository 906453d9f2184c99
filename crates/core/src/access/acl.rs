//! Kafka's ACLs, with the decisions of its `StandardAuthorizer`. A denial wins, and the default is to deny.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::UserName;

/// The name of the only resource of the type cluster.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// As a literal name, it stands for all resources of a type.
pub const ALL_NAMES: &str = "*";
/// The principal that stands for all users.
pub const ALL_USERS: &str = "User:*";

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
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { principal, resource, pattern, name, permission, operation } = self;
        write!(f, "ACL \"{permission} {principal} {operation} on {resource} {name:.255} ({pattern})\"")
    }
}

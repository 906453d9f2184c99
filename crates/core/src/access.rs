//! Who may do what: the replicated access rules, and the function that decides.
//!
//! A namespace owns the topics that it creates. Everything else is denied unless a grant allows it.
//! The crate `hcube-metadata` adds users and ACLs to these rules.

mod acl;
mod authorize;
mod change;
mod codec;
mod grant;
mod identity;
mod principal;
mod quota;
mod rights;
mod scope;
mod scram;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::topic::Name;

pub use acl::{
    ALL_NAMES, ALL_USERS, Acl, AclOperation, AclPattern, AclPermission, AclResource, CLUSTER_NAME,
};
pub use authorize::{Allowed, Denied, Rule, TargetTopic};
pub use change::{AccessChange, AccessTooLarge};
pub use codec::{read_owner, read_text, write_text};
pub use grant::{AdmittedNamespaces, Grant, GrantName, PatternError, StaticToken, TopicPattern, Verb};
pub use identity::{Grantee, Identity, InvalidIdentity, check_namespace};
pub use principal::{InvalidUser, Principal, UserName};
pub use quota::{ClientQuotaKey, OwnedTopics, Quota, QuotaChange, QuotaReached, Quotas};
pub use rights::{Right, RightsChange, TopicRights, rights_for, split_rights};
pub use scope::{ScopedNames, join_scope, owner_of_scope, scope_of_owner, split_scope};
pub use scram::{ScramCredential, ScramMechanism};

/// Clients outside of the hypercube's namespace register names with a scope, which is their namespace or identity:
/// `shop..billing`.
pub const SCOPE_SEPARATOR: &str = "..";
/// The scope of a static token: this prefix, the length of its name, a dot and its name.
pub const TOKEN_SCOPE: &str = "TOKEN";
/// The scope of the transactional IDs of a user, formed like [`TOKEN_SCOPE`].
pub const USER_SCOPE: &str = "USER";
/// The scope of an identity of another issuer: this prefix and [`ISSUER_HASH_DIGITS`] digits of its hash.
pub const ISSUER_SCOPE: &str = "ISSUER.";
/// See [`ISSUER_SCOPE`].
pub const ISSUER_HASH_DIGITS: usize = 32;

/// The access rules of a hypercube. They are part of its metadata, so every peer decides by its own copy.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Access {
    /// Incremented with each change that has an effect.
    pub version: u64,
    /// Namespaces that may create topics of their own.
    pub namespaces: AdmittedNamespaces,
    /// Grants by the namespace and name of their HypercubeGrant.
    pub grants: BTreeMap<GrantName, Grant>,
    /// Limits of the tenants.
    pub quotas: Quotas,
    /// Static tokens by name.
    pub tokens: BTreeMap<Name, StaticToken>,
    /// Identities that may do nothing.
    pub blocked: BTreeSet<Grantee>,
}

impl Access {
    /// Finds a static token by the SHA-256 of its text. The token may have expired.
    #[must_use]
    pub fn token_by_hash(&self, sha256: &[u8; 32]) -> Option<(&Name, &StaticToken)> {
        self.tokens.iter().find(|(_, token)| token.sha256 == *sha256)
    }

    /// Whether the identity is blocked, by itself or with others.
    #[must_use]
    pub fn is_blocked(&self, who: &Identity) -> bool {
        self.blocked.iter().any(|blocked| blocked.includes(who))
    }
}

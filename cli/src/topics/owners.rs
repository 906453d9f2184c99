//! The owners of groups and transactional IDs, in lists, options and backups.

use anyhow::Context as _;
use hcube_api::Code;
use hcube_api::access::AccessQuery;
use hcube_client::{Client, Error};
use hcube_core::access::{
    SCOPE_SEPARATOR, ScopedNames, Verb, join_scope, owner_of_scope, scope_of_owner, split_scope,
};
use hcube_core::topic::kafka_groups_topic;

/// The owner of the names without a scope: users, administrators, and the hypercube's own namespace.
pub const SHARED: &str = "-";

/// How the peers name groups for this client.
#[derive(Debug, Clone, Default)]
pub struct OwnNames {
    scope: String,
    observes: bool,
}

impl OwnNames {
    pub async fn read(client: &Client) -> Result<Self, Error> {
        match client.access_status().await {
            Err(error) if error.code() == Some(Code::NotFound) => {}
            status => return status.map(|status| Self { scope: status.scope, observes: status.observes }),
        }
        // Peers of earlier versions name the sender. Only one without a scope may check the rights of others.
        let mut query = AccessQuery { verb: Verb::Subscribe, topic: kafka_groups_topic(), identity: None };
        let identity = client.check_access(&query).await?.identity;
        query.identity = "hcube/another-client".parse().ok();
        let scope = match client.check_access(&query).await {
            Err(error) if error.code() == Some(Code::Forbidden) => scope_of_identity(&identity),
            checked => checked.map(|_| String::new())?,
        };
        Ok(Self { scope, observes: false })
    }

    /// For a list with these names. Needs no request unless one of them may have an owner.
    pub async fn for_list<'n>(
        client: &Client,
        mut names: impl Iterator<Item = &'n str>,
    ) -> Result<Self, Error> {
        if names.any(|name| name.contains(SCOPE_SEPARATOR)) {
            Self::read(client).await
        } else {
            Ok(Self::default())
        }
    }

    pub fn has_scope(&self) -> bool {
        !self.scope.is_empty()
    }

    /// `topic_owner` is that of the topic for one of hcube's groups, and otherwise empty.
    fn names(&self, topic_owner: &str) -> ScopedNames<'_> {
        ScopedNames { scope: &self.scope, observes: self.observes }.in_topic(topic_owner)
    }

    /// Splits listed names into the cells for names and for owners. The latter are empty if all are the client's own.
    pub fn columns<'n>(&self, listed: impl Iterator<Item = &'n str>) -> (Vec<String>, Vec<String>) {
        let resolved: Vec<_> = listed.map(|name| self.names("").resolve(name)).collect();
        let has_others = resolved.iter().any(|(scope, _)| *scope != self.scope);
        let owner = |scope| match scope {
            _ if !has_others => String::new(),
            "" => SHARED.to_owned(),
            scope => owner_of_scope(scope),
        };
        resolved.into_iter().map(|(scope, name)| (name.to_owned(), owner(scope))).unzip()
    }

    /// The inverse of [`Self::columns`].
    pub fn of_owner(&self, owner: &str, name: &str) -> anyhow::Result<String> {
        let scope = if owner == SHARED { String::new() } else { scope_of_owner(owner) };
        anyhow::ensure!(
            split_scope(&join_scope(&scope, name)).0 == scope,
            "{owner:?} is no owner; write a namespace, token:NAME or {SHARED}"
        );
        self.names("")
            .show(&scope, name)
            .with_context(|| format!("this token cannot see what {owner} owns; use the administration token"))
    }

    /// The name with its owner, which means the same to all clients.
    pub fn stored(&self, topic_owner: &str, listed: &str) -> String {
        let (scope, name) = self.names(topic_owner).resolve(listed);
        join_scope(scope, name)
    }

    /// The inverse of [`Self::stored`]. `None` if the client cannot change the group.
    pub fn writable(&self, topic_owner: &str, stored: &str) -> Option<String> {
        let names = self.names(topic_owner);
        let (scope, name) = split_scope(stored);
        names.show(scope, name).filter(|_| names.scope.is_empty() || names.scope == scope)
    }
}

/// The scope of an identity outside of the hypercube's namespace.
fn scope_of_identity(identity: &str) -> String {
    use hcube_core::access::{ISSUER_HASH_DIGITS, ISSUER_SCOPE};
    use sha2::{Digest as _, Sha256};
    if identity.contains('#') {
        let hash = hcube_api::access::Sha256Hex(Sha256::digest(identity).into()).to_string();
        return format!("{ISSUER_SCOPE}{}", &hash[..ISSUER_HASH_DIGITS]);
    }
    scope_of_owner(identity.split_once('/').map_or(identity, |(namespace, _)| namespace))
}

/// A stored name for people, such as `billing (token:shop)`.
pub fn with_owner(stored: &str) -> String {
    match split_scope(stored) {
        ("", name) => name.to_owned(),
        (scope, name) => format!("{name} ({})", owner_of_scope(scope)),
    }
}

//! Who sent a request, and what it may do.
//!
//! The rules are part of the metadata, so each peer decides alone. All checks go through [`Caller::authorize`]. Topics
//! are checked where they are looked up ([`crate::service::topics`]), groups and transactional IDs where they are named.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hcube_api::access::Sha256Hex;
use hcube_api::{Code, Problem};
use hcube_core::access::{
    Access, ClientQuotaKey, Denied, ISSUER_HASH_DIGITS, ISSUER_SCOPE, Identity, Principal, Quota,
    TargetTopic, UserName, check_namespace, scope_of_owner,
};
use hcube_core::ids::ProducerId;
use hcube_core::topic::Name;
use hcube_metadata::access::{AccessAction, AccessRefusal, Resource};
use hcube_metadata::{Meta, Topic};
use sha2::{Digest as _, Sha256};
use tokio::time::sleep;

use crate::Handle;
use crate::service::auth::{Authenticated, TokenId};

/// The reason of a refusal for the topic of the groups.
pub(crate) const RESERVED_TOPIC: &str = "reserved-topic";
/// The reasons of refusals for other resources than topics.
pub(crate) const REFUSED_GROUP: &str = "group";
pub(crate) const REFUSED_TRANSACTIONAL_ID: &str = "transactional-id";
pub(crate) const REFUSED_CLUSTER: &str = "cluster";
/// The right to publish messages.
pub(crate) const PUBLISH: AccessAction = AccessAction::Write;
/// The right to read messages, also as a consumer group.
pub(crate) const SUBSCRIBE: AccessAction = AccessAction::Read;

/// The sender of a request.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    pub(super) principal: Principal,
    pub(super) home: Arc<str>,
    /// The prefix of the names that it registers. Empty for administrators and in the hypercube's own namespace.
    pub(super) scope: String,
    expires_at: Option<SystemTime>,
    token_id: Option<TokenId>,
    /// [`ScramUser::since`](hcube_metadata::access::ScramUser::since), after a login with a password.
    user_since: Option<u64>,
    /// Clients of one tenant share limits: those of a namespace or of another issuer, with the same static token or user.
    tenant: Option<Arc<str>>,
    /// The upper half of this client's producer IDs. `None` if it may use any.
    producer_prefix: Option<u64>,
}

impl Caller {
    pub(super) fn new(home: &Arc<str>, principal: Principal) -> Self {
        let tenant = match &principal {
            Principal::Anyone | Principal::Administrator => None,
            Principal::Client(Identity::ServiceAccount { namespace, .. }) => Some(namespace.as_str().into()),
            Principal::Client(Identity::External { issuer, .. }) => Some(issuer.as_str().into()),
            Principal::Client(Identity::Token { .. }) | Principal::User(_) => {
                Some(principal.to_string().into())
            }
        };
        let scope = registration_scope(home, &principal);
        let producer_prefix = (!scope.is_empty()).then(|| {
            Sha256::digest(&scope).iter().take(8).fold(0, |prefix, byte| prefix << 8 | u64::from(*byte))
        });
        Self {
            principal,
            home: Arc::clone(home),
            scope,
            expires_at: None,
            token_id: None,
            user_since: None,
            tenant,
            producer_prefix,
        }
    }

    /// The sender of all requests to a peer that does not authenticate its clients.
    pub fn anyone() -> Self {
        Self::new(&Arc::default(), Principal::Anyone)
    }

    pub fn administrator() -> Self {
        Self::administrator_in(&Arc::default())
    }

    pub(super) fn administrator_in(home: &Arc<str>) -> Self {
        Self::new(home, Principal::Administrator)
    }

    pub(super) fn client(home: &Arc<str>, client: Authenticated) -> Self {
        let Authenticated { identity, expires_at, token_id } = client;
        Self { expires_at, token_id, ..Self::new(home, Principal::Client(identity)) }
    }

    /// `since` is `None` for a user without a password.
    pub fn user(name: UserName, since: Option<u64>) -> Self {
        Self { user_since: since, ..Self::new(&Arc::default(), Principal::User(name)) }
    }

    /// Ends the login after this many milliseconds, or never for 0.
    pub fn expiring(self, ms: u32) -> Self {
        Self { expires_at: (ms > 0).then(|| SystemTime::now() + Duration::from_millis(ms.into())), ..self }
    }

    /// The holder of an invitation, which has no rights for topics.
    pub fn invited(name: Name) -> Self {
        Self { tenant: None, ..Self::new(&Arc::default(), Principal::Client(Identity::Token { name })) }
    }

    /// For the administration port, which also works without metadata.
    pub fn is_administrator(&self) -> bool {
        self.principal == Principal::Administrator
    }

    /// Without authentication, each client may see everything.
    pub fn sees_everything(&self) -> bool {
        matches!(self.principal, Principal::Administrator | Principal::Anyone)
    }

    pub fn is_user(&self) -> bool {
        matches!(self.principal, Principal::User(_))
    }

    /// Whether both senders share their registrations and groups.
    pub fn has_scope_of(&self, other: &Self) -> bool {
        self.scope == other.scope
    }

    /// The clients that share limits with this one. `None` without limits.
    pub fn tenant(&self) -> Option<&Arc<str>> {
        self.tenant.as_ref()
    }

    /// The limits of the tenant. Those of the hypercube's own namespace have an empty name.
    pub fn quota(&self, rules: &Access) -> Quota {
        rules.quotas.of(self.tenant().filter(|tenant| **tenant != self.home).map_or("", |tenant| tenant))
    }

    /// One of Kafka's quotas, multiplied by `unit`. Only users have them.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "it is positive, and saturates"
    )]
    pub fn client_quota(&self, meta: &Meta, key: ClientQuotaKey, unit: f64) -> Option<u64> {
        let Principal::User(user) = &self.principal else { return None };
        meta.accounts.quotas.of(user, key).map(|value| (value * unit).ceil() as u64)
    }

    /// A random producer ID that only this client, and others of its namespace, may use.
    pub fn new_producer_id(&self) -> ProducerId {
        let id = rand::random::<u128>().max(1);
        ProducerId(self.producer_prefix.map_or(id, |prefix| u128::from(prefix) << 64 | id >> 64))
    }

    /// The producer ID with this lower half. Clients of Kafka only store that half.
    pub fn producer_id(&self, lower: u64) -> ProducerId {
        ProducerId(u128::from(self.producer_prefix.unwrap_or_default()) << 64 | u128::from(lower))
    }

    /// Checks the producer ID of a batch.
    ///
    /// Subscribers see the producer IDs of a topic. With the next sequence of another client, they could make the leader
    /// take its next batch for a duplicate.
    ///
    /// # Errors
    /// `forbidden` if the ID was not issued to a client of the same namespace.
    pub fn check_producer(&self, id: ProducerId) -> Result<(), Problem> {
        match self.producer_prefix {
            Some(prefix) if id != ProducerId::NONE && id.0 >> 64 != prefix.into() => {
                let detail = format!(
                    "producer {id} was not registered by {}; register a publisher and use its ID",
                    self.name()
                );
                Err(Problem::new(Code::Forbidden, detail))
            }
            _ => Ok(()),
        }
    }

    /// `administrator`, `anyone`, or the identity of the client.
    pub fn name(&self) -> String {
        self.principal.to_string()
    }

    /// How long the client's token is still valid. `None` if it does not expire.
    pub fn lifetime(&self) -> Option<Duration> {
        self.expires_at.map(|end| end.duration_since(SystemTime::now()).unwrap_or_default())
    }

    /// Identifies the client's token.
    pub fn token_id(&self) -> Option<&TokenId> {
        self.token_id.as_ref()
    }

    /// Checks that the sender's login is still valid, and that it may do something. For a topic, returns the namespace
    /// that owns it, or will own it once it is created.
    ///
    /// # Errors
    /// `forbidden`, or `unauthorized` if the token or the user has ended since the login.
    pub fn authorize(
        &self,
        meta: &Meta,
        action: AccessAction,
        resource: Resource<'_>,
    ) -> Result<String, Problem> {
        self.check_login(meta)?;
        let permit = meta.authorize(&self.home, &self.principal, action, resource);
        permit.map(|permit| permit.owner).map_err(|refusal| forbidden(&refusal, resource))
    }

    /// [`Self::authorize`] for the topic with this name.
    pub fn check(&self, meta: &Meta, action: AccessAction, topic: &Name) -> Result<String, Problem> {
        self.authorize(meta, action, Resource::Topic(meta.target_topic(topic)))
    }

    pub(super) fn check_connect(&self, meta: &Meta) -> Result<(), Problem> {
        self.authorize(meta, AccessAction::Connect, Resource::Cluster).map(drop)
    }

    /// A token or a user may have been removed, and another one created with its name.
    fn check_login(&self, meta: &Meta) -> Result<(), Problem> {
        if self.lifetime() == Some(Duration::ZERO) {
            return Err(expired());
        }
        let detail = match (&self.principal, self.user_since) {
            (Principal::Client(Identity::Token { name }), _)
                if !meta
                    .accounts
                    .secrets(&meta.access, name)
                    .any(|secret| Some(TokenId::Static(secret.sha256)) == self.token_id) =>
            {
                format!("this secret of token {name} was revoked or retired; see `hcube token list`")
            }
            (Principal::User(name), Some(since))
                if meta.accounts.users.get(name).is_none_or(|user| user.since != since) =>
            {
                format!("{name} was deleted; see `hcube user list`")
            }
            _ => return Ok(()),
        };
        Err(Problem::new(Code::Unauthorized, detail))
    }

    /// Checks the owner that a client has chosen for a new topic.
    ///
    /// # Errors
    /// `forbidden` if the client is no administrator, `invalid-argument` if the name cannot be a namespace.
    pub fn choose_owner(&self, meta: &Meta, owner: String) -> Result<String, Problem> {
        self.authorize(meta, AccessAction::ChooseOwner, Resource::Cluster).map_err(|problem| {
            Problem::new(problem.code, format!("cannot choose the owner of a topic: {}", problem.detail))
        })?;
        check_namespace(&owner).map_err(|error| Problem::invalid(format!("owner: {error}")))?;
        Ok(if *owner == *self.home { String::new() } else { owner })
    }

    /// The rule that allows something to this principal with any of its secrets, or what is missing.
    pub(super) fn explain(
        &self,
        meta: &Meta,
        action: AccessAction,
        resource: Resource<'_>,
    ) -> Result<String, String> {
        let permit = meta
            .authorize(&self.home, &self.principal, action, resource)
            .map_err(|refusal| refusal.to_string())?;
        let now_ms = since_1970_ms(SystemTime::now());
        if let Principal::Client(Identity::Token { name }) = &self.principal
            && !meta.accounts.secrets(&meta.access, name).any(|secret| secret.is_valid(now_ms))
        {
            let denied = if meta.access.tokens.contains_key(name) {
                Denied::ExpiredToken
            } else {
                Denied::UnknownToken
            };
            return Err(denied(name.clone()).to_string());
        }
        Ok(permit.reason.to_string())
    }

    /// Waits until the sender may no longer do something with a topic, and returns the reason.
    pub async fn revoked(&self, handle: &Handle, action: AccessAction, topic: &Topic) -> Problem {
        if matches!(self.principal, Principal::Anyone | Principal::Administrator) {
            return std::future::pending().await;
        }
        let check = |meta: &Meta| self.authorize(meta, action, as_resource(topic));
        // The metadata changes more often than the rules.
        let checked_version = AtomicU64::new(u64::MAX);
        let is_revoked = |meta: &Meta| {
            let version = meta.access.version;
            checked_version.swap(version, Ordering::Relaxed) != version && check(meta).is_err()
        };
        tokio::select! {
            () = sleep(self.lifetime().unwrap_or(Duration::MAX)) => expired(),
            meta = handle.wait_for_meta(is_revoked) => match meta {
                Some(meta) => check(&meta).err().unwrap_or_else(expired),
                // The peer ends, and the connection with it.
                None => std::future::pending().await,
            },
        }
    }
}

/// Registrations are private to a namespace, a static token, a user, or one identity of another issuer. Names of
/// namespaces have neither dots nor capital letters, so the prefixes are distinct.
fn registration_scope(home: &str, principal: &Principal) -> String {
    match principal {
        Principal::Client(Identity::ServiceAccount { namespace, .. }) if namespace != home => {
            namespace.clone()
        }
        Principal::Anyone | Principal::Administrator | Principal::Client(Identity::ServiceAccount { .. }) => {
            String::new()
        }
        Principal::Client(Identity::Token { .. }) | Principal::User(_) => {
            scope_of_owner(&principal.to_string())
        }
        Principal::Client(Identity::External { .. }) => {
            let hash = Sha256Hex(Sha256::digest(principal.to_string()).into()).to_string();
            format!("{ISSUER_SCOPE}{}", &hash[..ISSUER_HASH_DIGITS])
        }
    }
}

/// A topic as the access rules see it. This peer's metadata may lack it.
pub(crate) fn as_resource(topic: &Topic) -> Resource<'_> {
    Resource::Topic(TargetTopic { name: &topic.name, owner: Some(&topic.owner) })
}

fn forbidden(refusal: &AccessRefusal, resource: Resource<'_>) -> Problem {
    let problem = Problem::new(Code::Forbidden, refusal.to_string());
    let reason = match (refusal, resource) {
        (AccessRefusal::Reserved, _) => RESERVED_TOPIC,
        (AccessRefusal::Denied(_), _) | (_, Resource::Topic(_)) => return problem,
        (_, Resource::Group(..)) => REFUSED_GROUP,
        (_, Resource::TransactionalId(..)) => REFUSED_TRANSACTIONAL_ID,
        (_, Resource::Cluster) => REFUSED_CLUSTER,
    };
    problem.with("reason", reason)
}

fn expired() -> Problem {
    Problem::new(Code::Unauthorized, "the token has expired; connect again with a new one")
        .with("reason", "expired")
}

pub(crate) fn since_1970_ms(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

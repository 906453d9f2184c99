//! Who sent a request, and what it may do.
//!
//! The rules are part of the metadata, so each peer decides alone. Topics are checked where they are looked up
//! ([`crate::service::topics`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hcube_api::access::Sha256Hex;
use hcube_api::{Code, Problem};
use hcube_coordinator::id::GroupId;
use hcube_coordinator::topics::GroupCaller;
use hcube_core::access::{
    Access, Denied, ISSUER_HASH_DIGITS, ISSUER_SCOPE, Identity, Quota, SCOPE_SEPARATOR, TOKEN_SCOPE,
    TargetTopic, Verb, check_namespace,
};
use hcube_core::ids::ProducerId;
use hcube_core::meta::{Meta, Topic};
use hcube_core::topic::{KAFKA_GROUPS, Name};
use sha2::{Digest as _, Sha256};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::auth::{self, AuthError, Authenticated, Authenticator, TokenId};
use crate::config::Secret;
use crate::service::AccessConfig;
use crate::service::error::{not_ready, overloaded};
use crate::{Handle, Node};

/// Requests that wait for new signing keys at most.
const KEY_WAITS_MAX: usize = 64;

/// Authenticates the clients of a peer with TLS.
#[derive(Debug)]
pub(crate) struct AccessControl {
    /// Permits for requests that wait for new signing keys.
    key_waits: Semaphore,
    pub authenticator: Authenticator,
    /// The hypercube's own namespace, whose ServiceAccounts may use all topics. Empty outside of Kubernetes.
    pub home: Arc<str>,
}

/// The sender of a request.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    sender: Sender,
    home: Arc<str>,
    /// Clients of one tenant share limits: those of a namespace, of another issuer, or with the same static token.
    tenant: Option<Arc<str>>,
    /// The upper half of this client's producer IDs. `None` if it may use any.
    producer_prefix: Option<u64>,
}

#[derive(Debug, Clone)]
enum Sender {
    /// The peer has no TLS and does not authenticate its clients.
    Anyone,
    /// The holder of the administration token.
    Administrator,
    Client(Authenticated),
}

/// What a client wants to do with a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TopicAccess {
    /// See the topic and its settings. Any right is sufficient.
    Describe,
    Use(Verb),
}

/// The reason of a refusal for the topic of the groups.
pub(crate) const RESERVED_TOPIC: &str = "reserved-topic";
/// The right to publish messages.
pub(crate) const PUBLISH: TopicAccess = TopicAccess::Use(Verb::Publish);
/// The right to read messages, also as a consumer group.
pub(crate) const SUBSCRIBE: TopicAccess = TopicAccess::Use(Verb::Subscribe);

impl AccessControl {
    /// Starts to fetch the signing keys of the issuers.
    pub fn start(node: &Node, config: &AccessConfig) -> Self {
        let keys = auth::Config::new(&node.config().data_dir, config.issuers.clone());
        Self {
            authenticator: Authenticator::start(keys, node.metrics()),
            home: config.namespace.as_str().into(),
            key_waits: Semaphore::new(KEY_WAITS_MAX),
        }
    }

    /// Finds the sender of a request by its token.
    ///
    /// # Errors
    /// `unauthorized`; `forbidden` if the sender is blocked.
    pub async fn identify(
        &self,
        token: &[u8],
        admin_token: &Secret,
        access: &Access,
    ) -> Result<Caller, Problem> {
        let home = Arc::clone(&self.home);
        if admin_token.matches(token) {
            return Ok(Caller { home, ..Caller::administrator() });
        }
        let now = SystemTime::now();
        let authenticated = match self.authenticator.authenticate(token, access, now) {
            Err(
                AuthError::NoKeys { .. } | AuthError::UnknownKey { .. } | AuthError::UnknownIssuer { .. },
            ) => {
                // Tokens with invented keys must not hold up all requests while an issuer does not respond.
                let _permit =
                    self.key_waits.try_acquire().map_err(|_| overloaded("requests with unknown keys"))?;
                self.authenticator.authenticate_with_new_keys(token, access, now).await
            }
            result => result,
        };
        let client = authenticated.map_err(|error| match error {
            // Another peer may have the keys.
            AuthError::NoKeys { .. } => not_ready(&error.to_string()),
            _ => Problem::new(Code::Unauthorized, error.to_string()).with("reason", error.code()),
        })?;
        if access.is_blocked(&client.identity) {
            return Err(denied(&Denied::Blocked(client.identity)));
        }
        let tenant = match &client.identity {
            Identity::ServiceAccount { namespace, .. } => namespace.as_str().into(),
            Identity::External { issuer, .. } => issuer.as_str().into(),
            Identity::Token { .. } => client.identity.to_string().into(),
        };
        let producer_prefix = registration_scope(&home, &client.identity).map(|scope| {
            let hash = Sha256::digest(scope);
            hash.iter().take(8).fold(0, |prefix, byte| prefix << 8 | u64::from(*byte))
        });
        Ok(Caller { sender: Sender::Client(client), home, tenant: Some(tenant), producer_prefix })
    }
}

impl Caller {
    /// The sender of all requests to a peer that does not authenticate its clients.
    pub fn anyone() -> Self {
        Self { sender: Sender::Anyone, home: "".into(), tenant: None, producer_prefix: None }
    }

    pub fn administrator() -> Self {
        Self { sender: Sender::Administrator, ..Self::anyone() }
    }

    /// The holder of an invitation, which has no rights for topics.
    pub fn invited(name: Name) -> Self {
        let identity = Identity::Token { name };
        Self {
            sender: Sender::Client(Authenticated { identity, expires_at: None, token_id: None }),
            ..Self::anyone()
        }
    }

    pub fn is_administrator(&self) -> bool {
        matches!(self.sender, Sender::Administrator)
    }

    /// Whether the sender may see everything about a peer: with the administration token, from the hypercube's own namespace, or
    /// because the peer does not authenticate its clients.
    pub fn may_inspect(&self) -> bool {
        match &self.sender {
            Sender::Anyone | Sender::Administrator => true,
            Sender::Client(client) => self.is_home(client),
        }
    }

    /// Whether the sender may see a connection of `other`, which is `None` before its first valid token.
    pub fn may_see(&self, other: Option<&Self>) -> bool {
        // Clients with the same prefix share their registrations and groups as well.
        self.may_inspect()
            || self.producer_prefix.is_some()
                && other.is_some_and(|other| other.producer_prefix == self.producer_prefix)
    }

    /// The clients that share limits with this one. `None` without limits.
    pub fn tenant(&self) -> Option<&Arc<str>> {
        self.tenant.as_ref()
    }

    /// The limits of the tenant. Those of the hypercube's own namespace have an empty name.
    pub fn quota(&self, rules: &Access) -> Quota {
        rules.quotas.of(self.tenant().filter(|tenant| **tenant != self.home).map_or("", |tenant| tenant))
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
        match &self.sender {
            Sender::Anyone => "anyone".into(),
            Sender::Administrator => "administrator".into(),
            Sender::Client(client) => client.identity.to_string(),
        }
    }

    /// How long the client's token is still valid. `None` if it does not expire.
    pub fn lifetime(&self) -> Option<Duration> {
        let Sender::Client(client) = &self.sender else { return None };
        client.expires_at.map(|end| end.duration_since(SystemTime::now()).unwrap_or_default())
    }

    /// Identifies the client's token.
    pub fn token_id(&self) -> Option<&TokenId> {
        match &self.sender {
            Sender::Client(client) => client.token_id.as_ref(),
            Sender::Anyone | Sender::Administrator => None,
        }
    }

    /// Checks whether the sender may use a topic. Returns the namespace that owns the topic, or will own it once it is
    /// created.
    ///
    /// # Errors
    /// `forbidden`, or `unauthorized` if the token has expired since the request began.
    pub fn check(
        &self,
        rules: &Access,
        access: TopicAccess,
        topic: TargetTopic<'_>,
    ) -> Result<String, Problem> {
        let owner = self.check_rules(rules, access, topic)?;
        if is_reserved(&self.sender, access, topic.name) {
            return Err(reserved());
        }
        Ok(owner)
    }

    fn check_rules(
        &self,
        rules: &Access,
        access: TopicAccess,
        topic: TargetTopic<'_>,
    ) -> Result<String, Problem> {
        let Sender::Client(client) = &self.sender else {
            return Ok(topic.owner.unwrap_or_default().to_owned());
        };
        let now = SystemTime::now();
        if client.expires_at.is_some_and(|end| end <= now) {
            return Err(expired());
        }
        // The token may have been revoked, and another one created with its name.
        if let Identity::Token { name } = &client.identity
            && rules.tokens.get(name).map(|token| TokenId::Static(token.sha256)) != client.token_id
        {
            return Err(denied(&Denied::UnknownToken(name.clone())));
        }
        let decision = match access {
            TopicAccess::Use(verb) => {
                rules.authorize(&self.home, &client.identity, verb, topic, since_1970_ms(now))
            }
            TopicAccess::Describe => {
                rules.authorize_describe(&self.home, &client.identity, topic, since_1970_ms(now))
            }
        };
        decision.map(|allowed| allowed.owner).map_err(|error| denied(&error))
    }

    /// Checks the owner that a client has chosen for a new topic.
    ///
    /// # Errors
    /// `forbidden` if the client is no administrator, `invalid-argument` if the name cannot be a namespace.
    pub fn choose_owner(&self, owner: String) -> Result<String, Problem> {
        if let Sender::Client(client) = &self.sender
            && !self.is_home(client)
        {
            return Err(Problem::new(Code::Forbidden, "only administrators can choose the owner of a topic"));
        }
        check_namespace(&owner).map_err(|error| Problem::invalid(format!("owner: {error}")))?;
        Ok(if *owner == *self.home { String::new() } else { owner })
    }

    /// Explains a decision: whether `identity` may do something, and why. The default is the sender itself.
    ///
    /// # Errors
    /// `forbidden` if a client without administrative rights asks for another identity.
    pub fn explain(
        &self,
        meta: &Meta,
        verb: Verb,
        topic: &Name,
        identity: Option<&Identity>,
    ) -> Result<(String, Result<String, String>), Problem> {
        let identity = match (&self.sender, identity) {
            (Sender::Client(client), Some(other)) if client.identity != *other && !self.is_home(client) => {
                let detail = format!("{} may only check its own rights", client.identity);
                return Err(Problem::new(Code::Forbidden, detail));
            }
            (_, Some(other)) => other,
            (Sender::Client(client), None) => &client.identity,
            (Sender::Anyone, None) if is_reserved(&self.sender, TopicAccess::Use(verb), topic) => {
                return Ok((self.name(), Err(reserved().detail.into())));
            }
            (Sender::Anyone, None) => {
                return Ok((self.name(), Ok("this peer does not authenticate its clients".into())));
            }
            (Sender::Administrator, None) => return Ok((self.name(), Ok("the administration token".into()))),
        };
        if topic.as_str() == KAFKA_GROUPS {
            return Ok((identity.to_string(), Err(reserved().detail.into())));
        }
        let now = since_1970_ms(SystemTime::now());
        let decision = meta.access.authorize(&self.home, identity, verb, meta.target_topic(topic), now);
        let reason = decision.map(|allowed| allowed.rule.to_string()).map_err(|error| error.to_string());
        Ok((identity.to_string(), reason))
    }

    fn is_home(&self, client: &Authenticated) -> bool {
        client.identity.namespace().is_some_and(|namespace| namespace == &*self.home)
    }

    /// Waits until the sender may no longer do something with a topic, and returns the reason.
    pub async fn revoked(&self, handle: &Handle, access: TopicAccess, topic: &Topic) -> Problem {
        let Sender::Client(client) = &self.sender else { return std::future::pending().await };
        let left = client.expires_at.map(|end| end.duration_since(SystemTime::now()).unwrap_or_default());
        let check = |meta: &Meta| self.check(&meta.access, access, target(topic));
        // The metadata changes more often than the rules.
        let checked_version = AtomicU64::new(u64::MAX);
        let is_revoked = |meta: &Meta| {
            let version = meta.access.version;
            checked_version.swap(version, Ordering::Relaxed) != version && check(meta).is_err()
        };
        tokio::select! {
            () = sleep(left.unwrap_or(Duration::MAX)) => expired(),
            meta = handle.wait_for_meta(is_revoked) => match meta {
                Some(meta) => check(&meta).err().unwrap_or_else(expired),
                // The peer ends, and the connection with it.
                None => std::future::pending().await,
            },
        }
    }

    /// The name under which a consumer group of this sender is stored. The owner of a topic and the hypercube's own
    /// namespace share the plain names. Groups of other clients are private, like registrations.
    ///
    /// # Errors
    /// Those of [`Self::registered_name`].
    pub fn group_name(&self, rules: &Access, topic: &Topic, name: &Name) -> Result<Name, Problem> {
        let owns = |client: &Authenticated| client.identity.namespace() == Some(topic.owner.as_str());
        match &self.sender {
            Sender::Client(client) if owns(client) => Ok(name.clone()),
            _ => self.registered_name(rules, name),
        }
    }

    /// The name of a stored consumer group for this sender. `None` if it is private to other clients.
    pub fn own_group_name(&self, rules: &Access, topic: &Topic, stored: &Name) -> Option<Name> {
        let example = "x".parse().ok()?;
        let example = self.group_name(rules, topic, &example).ok()?;
        stored.as_str().strip_prefix(example.as_str().strip_suffix('x')?)?.parse().ok()
    }

    /// The name under which a publisher of this sender is registered.
    ///
    /// # Errors
    /// `invalid-name` if the name is too long with its prefix; `forbidden` if the sender can have no right on any topic, or
    /// for the names of the publishers that write to the topic of the groups.
    pub fn registered_name(&self, rules: &Access, name: &Name) -> Result<Name, Problem> {
        let partition = name.as_str().strip_prefix(KAFKA_GROUPS).and_then(|rest| rest.strip_prefix('.'));
        if partition.is_some_and(|partition| partition.parse::<u16>().is_ok()) && !self.is_administrator() {
            return Err(reserved());
        }
        let Some(scope) = self.scope(rules)? else { return Ok(name.clone()) };
        format!("{scope}{SCOPE_SEPARATOR}{name}").parse().map_err(|_| {
            let detail = format!("{name} is too long: with its namespace, a name has at most 255 characters");
            Problem::new(Code::InvalidName, detail)
        })
    }

    /// The scope of the sender's registrations and Kafka groups. `None` in the hypercube's own namespace.
    ///
    /// # Errors
    /// `forbidden` if the sender can have no right on any topic.
    pub fn scope(&self, rules: &Access) -> Result<Option<String>, Problem> {
        let Sender::Client(client) = &self.sender else { return Ok(None) };
        if !rules.may_have_rights(&self.home, &client.identity) {
            let detail = format!("{} has no rights in this hypercube", client.identity);
            return Err(Problem::new(Code::Forbidden, detail));
        }
        Ok(registration_scope(&self.home, &client.identity))
    }

    /// The sender as a coordinator of Kafka's groups sees it.
    pub fn group_caller(&self, rules: &Access) -> GroupCaller {
        let identity =
            if let Sender::Client(client) = &self.sender { Some(client.identity.clone()) } else { None };
        GroupCaller { identity, home: self.home.to_string(), access_version: rules.version }
    }

    /// The Kafka group `NAMESPACE/GROUP`, if the sender may read its offsets. Autoscalers need that, and only an administrator can
    /// create their tokens. The groups of other tokens and issuers stay private.
    pub fn watched_group(&self, text: &str) -> Option<GroupId> {
        let (namespace, name) = text.split_once('/')?;
        let group = if *namespace == *self.home {
            GroupId::parse(name)
        } else {
            check_namespace(namespace).ok()?;
            GroupId { scope: namespace.to_owned(), name: name.to_owned() }
        };
        let Sender::Client(client) = &self.sender else { return Some(group) };
        let is_private = [TOKEN_SCOPE, ISSUER_SCOPE].iter().any(|prefix| group.scope.starts_with(prefix));
        (matches!(client.identity, Identity::Token { .. }) && !is_private).then_some(group)
    }
}

/// The prefix of names that a client registers. `None` in the hypercube's own namespace.
///
/// Registrations are private to a namespace, or to one identity of another issuer. Names of namespaces have neither dots
/// nor capital letters, so the prefixes are distinct.
fn registration_scope(home: &str, identity: &Identity) -> Option<String> {
    match identity {
        Identity::ServiceAccount { namespace, .. } => Some(namespace.clone()).filter(|name| name != home),
        // The length separates tokens whose names contain dots.
        Identity::Token { name } => Some(format!("{TOKEN_SCOPE}{}.{name}", name.as_str().len())),
        Identity::External { .. } => {
            let hash = Sha256Hex(Sha256::digest(identity.to_string()).into()).to_string();
            Some(format!("{ISSUER_SCOPE}{}", &hash[..ISSUER_HASH_DIGITS]))
        }
    }
}

/// Whether only administrators may do this, because the topic has the consumer groups of all Kafka clients. A peer without
/// TLS cannot tell administrators from others, so it allows reads only.
fn is_reserved(sender: &Sender, access: TopicAccess, topic: &Name) -> bool {
    topic.as_str() == KAFKA_GROUPS
        && !matches!(
            (sender, access),
            (Sender::Administrator, _) | (_, TopicAccess::Describe) | (Sender::Anyone, SUBSCRIBE)
        )
}

fn reserved() -> Problem {
    let detail = format!(
        "topic {KAFKA_GROUPS} has the consumer groups of all Kafka clients, and needs the administration token; use `hcube \
         group` to show, reset or delete a group"
    );
    Problem::new(Code::Forbidden, detail).with("reason", RESERVED_TOPIC)
}

/// A topic as the access rules see it.
fn target(topic: &Topic) -> TargetTopic<'_> {
    TargetTopic { name: &topic.name, owner: Some(&topic.owner) }
}

fn denied(reason: &Denied) -> Problem {
    let code = match reason {
        Denied::UnknownToken(_) | Denied::ExpiredToken(_) => Code::Unauthorized,
        Denied::Blocked(_)
        | Denied::TokenRights { .. }
        | Denied::NotAdmitted(_)
        | Denied::NotGranted { .. } => Code::Forbidden,
    };
    Problem::new(code, reason.to_string())
}

fn expired() -> Problem {
    Problem::new(Code::Unauthorized, "the token has expired; connect again with a new one")
        .with("reason", "expired")
}

pub(crate) fn since_1970_ms(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

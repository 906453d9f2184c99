//! Decides by namespaces, grants and static tokens whether a client may use a topic.

use super::{Access, GrantName, Identity, Verb};
use crate::topic::Name;

/// The topic that a client wants to use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TargetTopic<'a> {
    /// Name of the topic.
    pub name: &'a Name,
    /// The namespace that owns the topic; empty for the hypercube's own. `None` if there is no such topic.
    pub owner: Option<&'a str>,
}

/// The result of a check that a client passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Allowed {
    /// The rule that decided.
    pub rule: Rule,
    /// The namespace that owns the topic, or will own it once it is created. Empty for the hypercube's own.
    pub owner: String,
}

/// The rule that allows something.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rule {
    /// The holder of the administration token may do everything.
    #[error("the administration token")]
    Administrator,
    /// ServiceAccounts of the hypercube's own namespace may do everything.
    #[error("namespace {0} is the hypercube's own")]
    Home(String),
    /// ServiceAccounts of a namespace may do everything with its topics.
    #[error("namespace {0} owns the topic")]
    Owner(String),
    /// ServiceAccounts of an admitted namespace may create topics that begin with its name.
    #[error("namespace {0} may have topics named {0}.*")]
    OwnName(String),
    /// A grant allows it.
    #[error("grant {0}")]
    Grant(GrantName),
    /// The rights of the static token allow it.
    #[error("token {0}")]
    Token(Name),
}

/// Why something is denied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The identity is blocked.
    #[error("{0} is blocked; an administrator can remove the block with `hcube unblock`")]
    Blocked(Identity),
    /// There is no static token with this name, or no longer.
    #[error("token {0} does not exist; create another one with `hcube token create`")]
    UnknownToken(Name),
    /// The static token has expired.
    #[error("token {0} has expired; get a new secret with `hcube token renew {0}`")]
    ExpiredToken(Name),
    /// The static token does not have this right.
    #[error("token {token} may not {} topic {topic}; an administrator can allow it with `hcube token alter {token} --add`", describe(*.verb))]
    TokenRights {
        /// Name of the token.
        token: Name,
        /// What it was used for. `None`: to see the topic, for which any right is sufficient.
        verb: Option<Verb>,
        /// Name of the topic.
        topic: Name,
    },
    /// The topic does not exist, and the namespace may not create topics.
    #[error(
        "namespace {0} may not have topics of its own; an administrator can add it to `spec.allowedNamespaces` of the Hypercube"
    )]
    NotAdmitted(String),
    /// No grant gives this right.
    #[error(
        "{identity} may not {} topic {topic}; a HypercubeGrant in {} can allow it{}",
        describe(*.verb), describe_granter(.granter.as_deref()), own_name_hint(.identity, *.verb)
    )]
    NotGranted {
        /// The client.
        identity: Identity,
        /// What it tried. `None`: to see the topic, for which any right is sufficient.
        verb: Option<Verb>,
        /// Name of the topic.
        topic: Name,
        /// The namespace that can grant it. `None` for the hypercube's own, if that is unknown.
        granter: Option<String>,
    },
}

fn describe(verb: Option<Verb>) -> &'static str {
    match verb {
        Some(Verb::Publish) => "publish to",
        Some(Verb::Subscribe) => "subscribe to",
        Some(verb) => verb.as_str(),
        None => "use",
    }
}

fn describe_granter(namespace: Option<&str>) -> String {
    namespace.map_or_else(|| "the namespace of the hypercube".into(), |name| format!("namespace {name}"))
}

/// The other way to create a topic.
fn own_name_hint(identity: &Identity, verb: Option<Verb>) -> String {
    match identity.namespace() {
        Some(namespace) if verb == Some(Verb::Create) => {
            format!(", or choose a name that begins with `{namespace}.`")
        }
        _ => String::new(),
    }
}

/// A question to the rules.
struct Question<'a> {
    /// The hypercube's own namespace; empty outside of Kubernetes.
    home: &'a str,
    who: &'a Identity,
    /// `None`: any verb.
    verb: Option<Verb>,
    topic: TargetTopic<'a>,
}

impl Access {
    /// Decides whether a client may do something with a topic. `home` is the hypercube's own namespace, which is empty
    /// outside of Kubernetes.
    ///
    /// If the topic does not exist, the answer is the one for a topic that the client would create.
    ///
    /// # Errors
    /// The missing right, and who can give it.
    pub fn authorize(
        &self,
        home: &str,
        who: &Identity,
        verb: Verb,
        topic: TargetTopic<'_>,
        now_ms: u64,
    ) -> Result<Allowed, Denied> {
        self.decide(&Question { home, who, verb: Some(verb), topic }, now_ms)
    }

    /// Decides whether a client may see a topic and its settings. Any right on the topic is sufficient.
    ///
    /// # Errors
    /// See [`Self::authorize`].
    pub fn authorize_describe(
        &self,
        home: &str,
        who: &Identity,
        topic: TargetTopic<'_>,
        now_ms: u64,
    ) -> Result<Allowed, Denied> {
        self.decide(&Question { home, who, verb: None, topic }, now_ms)
    }

    fn decide(&self, question: &Question<'_>, now_ms: u64) -> Result<Allowed, Denied> {
        let Question { home, who, topic, .. } = *question;
        if self.is_blocked(who) {
            return Err(Denied::Blocked(who.clone()));
        }
        if let Identity::Token { name } = who {
            return self.decide_token(question, name, now_ms);
        }
        let allow = |rule, owner: &str| Ok(Allowed { rule, owner: owner.to_owned() });
        let namespace = who.namespace().filter(|namespace| !namespace.is_empty()).unwrap_or_default();
        let own_name = self.own_name(topic.name);
        match (topic.owner, namespace) {
            (_, "") => {}
            (owner, _) if namespace == home => {
                return allow(Rule::Home(home.to_owned()), owner.unwrap_or_default());
            }
            (Some(owner), _) if owner == namespace => {
                return allow(Rule::Owner(namespace.to_owned()), owner);
            }
            (None, _) if own_name == Some(namespace) => {
                return allow(Rule::OwnName(namespace.to_owned()), namespace);
            }
            _ => {}
        }
        // The namespace that may grant rights to this topic, in addition to the hypercube's own.
        let owner = topic.owner.or(own_name).filter(|owner| !owner.is_empty() && *owner != home);
        if let Some(owner) = owner
            && let Some(grant) = self.find_grant(question, owner)
        {
            return allow(Rule::Grant(grant.clone()), owner);
        }
        if let Some(grant) = self.find_grant(question, home) {
            return allow(Rule::Grant(grant.clone()), topic.owner.unwrap_or_default());
        }
        Err(self.denied(question, owner))
    }

    fn decide_token(&self, question: &Question<'_>, name: &Name, now_ms: u64) -> Result<Allowed, Denied> {
        let Question { verb, topic, .. } = *question;
        let token = self.tokens.get(name).ok_or_else(|| Denied::UnknownToken(name.clone()))?;
        if token.expires_at_ms.is_some_and(|expires_at_ms| expires_at_ms <= now_ms) {
            return Err(Denied::ExpiredToken(name.clone()));
        }
        let verb_allowed = verb.map_or(!token.verbs.is_empty(), |verb| token.verbs.contains(&verb));
        if verb_allowed && token.topics.iter().any(|pattern| pattern.matches(topic.name)) {
            let owner = topic.owner.unwrap_or_default().to_owned();
            return Ok(Allowed { rule: Rule::Token(name.clone()), owner });
        }
        Err(Denied::TokenRights { token: name.clone(), verb, topic: topic.name.clone() })
    }

    /// The admitted namespace that may create a topic of this name: `shop` for `shop.orders`.
    #[doc(hidden)]
    pub fn own_name<'a>(&self, topic: &'a Name) -> Option<&'a str> {
        let (namespace, _) = topic.as_str().split_once('.')?;
        self.namespaces.contains(namespace).then_some(namespace)
    }

    /// Whether there may be a topic that the identity can use. Others cannot register publishers and subscribers.
    #[must_use]
    pub fn may_have_rights(&self, home: &str, who: &Identity) -> bool {
        let is_member = match who {
            Identity::ServiceAccount { namespace, .. } => {
                namespace == home || self.namespaces.contains(namespace)
            }
            Identity::Token { name } => self.tokens.contains_key(name),
            Identity::External { .. } => false,
        };
        is_member || self.grants.values().flat_map(|grant| &grant.to).any(|grantee| grantee.includes(who))
    }

    /// Whether there may be a topic to which the identity can subscribe.
    #[must_use]
    pub fn may_subscribe(&self, home: &str, who: &Identity) -> bool {
        if let Identity::Token { name } = who {
            return self.tokens.get(name).is_some_and(|token| token.verbs.contains(&Verb::Subscribe));
        }
        let grants = self.grants.values().filter(|grant| grant.verbs.contains(&Verb::Subscribe));
        who.namespace().is_some_and(|namespace| namespace == home || self.namespaces.contains(namespace))
            || grants.flat_map(|grant| &grant.to).any(|grantee| grantee.includes(who))
    }

    /// Whether the identity may have a [`Verb`] on some topic, and so groups or transactions of its own.
    #[must_use]
    pub fn may_have_verbs(&self, home: &str, who: &Identity) -> bool {
        if let Identity::Token { name } = who {
            return self.tokens.get(name).is_some_and(|token| !token.verbs.is_empty());
        }
        let grants = self.grants.values().filter(|grant| !grant.verbs.is_empty());
        self.may_subscribe(home, who)
            || grants.flat_map(|grant| &grant.to).any(|grantee| grantee.includes(who))
    }

    /// Finds a grant that a namespace gives. The caller checks that the namespace may give it.
    fn find_grant(&self, question: &Question<'_>, namespace: &str) -> Option<&GrantName> {
        let first = GrantName { namespace: namespace.to_owned(), name: String::new() };
        let grants = self.grants.range(first..).take_while(|(name, _)| name.namespace == namespace);
        let mut applicable = grants.filter(|(_, grant)| {
            grant.to.iter().any(|grantee| grantee.includes(question.who))
                && question.verb.map_or(!grant.verbs.is_empty(), |verb| grant.verbs.contains(&verb))
                && grant.topics.iter().any(|pattern| pattern.matches(question.topic.name))
        });
        applicable.next().map(|(name, _)| name)
    }

    fn denied(&self, question: &Question<'_>, owner: Option<&str>) -> Denied {
        let Question { home, who, verb, topic } = *question;
        let first_label = topic.name.as_str().split_once('.').map(|(label, _)| label);
        if let Some(namespace) = who.namespace()
            && topic.owner.is_none()
            && first_label == Some(namespace)
        {
            return Denied::NotAdmitted(namespace.to_owned());
        }
        let granter = owner.or(Some(home)).filter(|namespace| !namespace.is_empty()).map(str::to_owned);
        Denied::NotGranted { identity: who.clone(), verb, topic: topic.name.clone(), granter }
    }
}

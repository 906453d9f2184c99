//! The one function that decides, for both protocols and all kinds of clients.

use hcube_core::access::{
    Access, Acl, Denied, Grant, GrantName, Identity, Principal, Right, Rule, TargetTopic, UserName,
};
use hcube_core::topic::KAFKA_GROUPS;

use super::{AccessAction, Accounts, NameOwner, Resource};

/// The result of a check that a client has passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permit<'r> {
    /// The rule that has decided.
    pub reason: PermitReason<'r>,
    /// The namespace that owns the topic, or will own it once it is created. Empty for the hypercube's own.
    pub owner: String,
}

/// Why something is allowed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PermitReason<'r> {
    /// The peer has no TLS.
    #[error("this peer does not authenticate its clients")]
    Open,
    /// No right is needed, or the rights on topics decide later.
    #[error("it needs no further right")]
    Default,
    /// A namespace, a grant or a token.
    #[error("{0}")]
    Rule(Rule),
    /// An ACL.
    #[error("{0}")]
    Acl(&'r Acl),
}

/// Why something is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccessRefusal {
    /// By a block, a grant or a token.
    #[error(transparent)]
    Denied(#[from] Denied),
    /// Only administrators may use the topic of Kafka's groups.
    #[error(
        "topic {KAFKA_GROUPS} has the consumer groups of all Kafka clients, and needs the administration token; use `hcube \
         group` to show, reset or delete a group"
    )]
    Reserved,
    /// Another right is missing. The text says how to get it.
    #[error("{0}")]
    Missing(String),
}

type Decision<'r> = Result<PermitReason<'r>, AccessRefusal>;

/// All that a decision depends on, beside its question.
pub(crate) struct Authorizer<'r, 'h> {
    pub access: &'r Access,
    pub accounts: &'r Accounts,
    pub home: &'h str,
}

impl<'r> Authorizer<'r, '_> {
    pub fn authorize(
        &self,
        who: &Principal,
        action: AccessAction,
        resource: Resource<'_>,
    ) -> Result<Permit<'r>, AccessRefusal> {
        let topic = if let Resource::Topic(topic) = resource { Some(topic) } else { None };
        let permit = |reason| Permit {
            reason,
            owner: topic.and_then(|topic| topic.owner).unwrap_or_default().to_owned(),
        };
        let permit = match (who, topic) {
            (Principal::Administrator, _) => return Ok(permit(PermitReason::Rule(Rule::Administrator))),
            (Principal::Anyone, _) if action == AccessAction::Administer => {
                return Err(for_administrators(who));
            }
            (Principal::Anyone, _) => permit(PermitReason::Open),
            (Principal::User(user), _) => permit(self.user(user, action, resource)?),
            (Principal::Client(client), _) if self.access.is_blocked(client) => {
                return Err(Denied::Blocked(client.clone()).into());
            }
            (Principal::Client(client), Some(topic)) => self.client_with_topic(client, action, topic)?,
            (Principal::Client(client), None) => permit(self.client(client, action, resource)?),
        };
        // A peer without TLS cannot distinguish administrators from others, so it allows reads only.
        let is_read = action.rights().iter().any(|right| matches!(right, Right::Subscribe | Right::Observe));
        let is_harmless = matches!(
            action,
            AccessAction::Describe | AccessAction::DescribeConfigs | AccessAction::DescribeOffsets
        ) || *who == Principal::Anyone && is_read;
        match topic {
            Some(topic) if topic.name.as_str() == KAFKA_GROUPS && !is_harmless => {
                Err(AccessRefusal::Reserved)
            }
            _ => Ok(permit),
        }
    }

    fn client_with_topic(
        &self,
        who: &Identity,
        action: AccessAction,
        topic: TargetTopic<'_>,
    ) -> Result<Permit<'r>, AccessRefusal> {
        let rights = action.rights();
        if let Identity::Token { name } = who
            && rights.iter().any(|right| self.has_further_right(who, *right, Some(topic)))
        {
            let owner = topic.owner.unwrap_or_default().to_owned();
            return Ok(Permit { reason: PermitReason::Rule(Rule::Token(name.clone())), owner });
        }
        let by_verb = match rights.first().map(|right| right.verb()) {
            _ if rights == Right::ALL => Some(self.access.authorize_describe(self.home, who, topic, 0)),
            Some(verb) => verb.map(|verb| self.access.authorize(self.home, who, verb, topic, 0)),
            None => return Err(AccessRefusal::Missing("this is no operation on a topic".to_owned())),
        };
        let denied = match by_verb {
            Some(Ok(allowed)) => {
                return Ok(Permit { reason: PermitReason::Rule(allowed.rule), owner: allowed.owner });
            }
            other => other.and_then(Result::err),
        };
        match rights.contains(&Right::Observe).then(|| self.observer(who, Some(topic))).flatten() {
            Some(rule) => Ok(Permit {
                reason: PermitReason::Rule(rule),
                owner: topic.owner.unwrap_or_default().to_owned(),
            }),
            None => Err(denied.map_or_else(|| no_observer(who, Resource::Topic(topic)), Into::into)),
        }
    }

    fn client(&self, who: &Identity, action: AccessAction, resource: Resource<'_>) -> Decision<'r> {
        use AccessAction as A;
        let require = |holds: bool, lack: &str| match holds {
            true => Ok(PermitReason::Default),
            false => Err(AccessRefusal::Missing(format!("{who} {lack}"))),
        };
        let owner = owner_of(resource);
        match (owner, action) {
            (None, A::Connect | A::Describe | A::DescribeConfigs | A::IdempotentWrite) => {
                Ok(PermitReason::Default)
            }
            (Some(_), _) | (None, A::Inspect | A::ChooseOwner) if self.is_home(who) => {
                Ok(PermitReason::Rule(Rule::Home(self.home.to_owned())))
            }
            (Some(NameOwner::Own), A::Read | A::Write | A::Delete) | (None, A::Register)
                if self.observer(who, None).is_some() && !self.access.may_have_verbs(self.home, who) =>
            {
                require(false, "may only observe; use a token that may publish or subscribe")
            }
            (Some(NameOwner::Own), _) | (None, A::Register) => {
                require(self.access.may_have_rights(self.home, who), "has no rights in this hypercube")
            }
            (None, A::Assign) => {
                let subscribes = self.access.may_subscribe(self.home, who)
                    || self.has_further_right(who, Right::Subscribe, None);
                require(subscribes, "may not subscribe to any topic")
            }
            // Autoscalers need this, and only an administrator can create their tokens.
            (Some(NameOwner::Namespace), A::DescribeOffsets) if matches!(who, Identity::Token { .. }) => {
                Ok(PermitReason::Default)
            }
            (Some(_), A::Describe) | (_, A::Observe) => {
                self.observer(who, None).map(PermitReason::Rule).ok_or_else(|| no_observer(who, resource))
            }
            (Some(_), _) => Err(not_owner(who, resource)),
            (None, _) => Err(for_administrators(who)),
        }
    }

    /// Whether [`Accounts::token_rights`] has this right on this topic, or on any topic.
    fn has_further_right(&self, who: &Identity, right: Right, topic: Option<TargetTopic<'_>>) -> bool {
        let Identity::Token { name } = who else { return false };
        let topics = self.accounts.token_rights.get(name).and_then(|rights| rights.get(&right));
        topics.into_iter().flatten().any(|pattern| topic.is_none_or(|topic| pattern.matches(topic.name)))
    }

    /// The rule by which a client observes this topic, or any topic.
    fn observer(&self, who: &Identity, topic: Option<TargetTopic<'_>>) -> Option<Rule> {
        if self.is_home(who) {
            return Some(Rule::Home(self.home.to_owned()));
        }
        if let Identity::Token { name } = who {
            if self.has_further_right(who, Right::Observe, topic) {
                return Some(Rule::Token(name.clone()));
            }
            let token = self.access.tokens.get(self.accounts.observing_tokens.get(name)?)?;
            let covers =
                topic.is_none_or(|topic| token.topics.iter().any(|pattern| pattern.matches(topic.name)));
            return covers.then(|| Rule::Token(name.clone()));
        }
        let applies = |name: &GrantName, grant: &Grant| {
            grant.to.iter().any(|grantee| grantee.includes(who))
                && topic.is_none_or(|topic| {
                    (name.namespace == self.home
                        || topic.owner.or(self.access.own_name(topic.name)) == Some(&name.namespace))
                        && grant.topics.iter().any(|pattern| pattern.matches(topic.name))
                })
        };
        let mut names = self.accounts.observing_grants.iter();
        names
            .find(|name| self.access.grants.get(name).is_some_and(|grant| applies(name, grant)))
            .cloned()
            .map(Rule::Grant)
    }

    fn is_home(&self, who: &Identity) -> bool {
        who.namespace() == Some(self.home)
    }

    fn user(&self, user: &UserName, action: AccessAction, resource: Resource<'_>) -> Decision<'r> {
        if self.accounts.blocked_users.contains(user) {
            let detail =
                format!("{user} is blocked; an administrator can remove the block with `hcube unblock`");
            return Err(AccessRefusal::Missing(detail));
        }
        if owner_of(resource).is_some_and(|owner| owner != NameOwner::Own) {
            return Err(not_owner(user, resource));
        }
        if resource == Resource::Cluster
            && matches!(action, AccessAction::Connect | AccessAction::Register | AccessAction::Assign)
        {
            return Ok(PermitReason::Default);
        }
        let operation = action
            .operation()
            .ok_or_else(|| AccessRefusal::Missing(format!("no ACL can allow this to {user}; use a token")))?;
        let acls = &self.accounts.acls;
        let decided = acls.decide(user, operation, resource.in_acls()).or_else(|denial| {
            let other = match (action, resource) {
                (AccessAction::Create | AccessAction::DeleteTopic, Resource::Topic(_)) => {
                    acls.decide(user, operation, Resource::Cluster.in_acls()).ok()
                }
                (AccessAction::IdempotentWrite, Resource::Cluster) => acls.any_write(user),
                _ => None,
            };
            other.ok_or(denial)
        });
        decided.map(PermitReason::Acl).map_err(|denial| {
            AccessRefusal::Missing(match denial {
                Some(acl) => format!(
                    "{user} is denied {operation} on {resource} by {acl}; remove it with `hcube acl delete`"
                ),
                None => {
                    format!("no ACL allows {user} {operation} on {resource}; add one with `hcube acl create`")
                }
            })
        })
    }
}

fn owner_of(resource: Resource<'_>) -> Option<NameOwner> {
    match resource {
        Resource::Group(_, owner) | Resource::TransactionalId(_, owner) => Some(owner),
        Resource::Topic(_) | Resource::Cluster => None,
    }
}

fn for_administrators(who: &dyn std::fmt::Display) -> AccessRefusal {
    AccessRefusal::Missing(format!("{who} is no administrator; use the administration token"))
}

fn not_owner(who: &dyn std::fmt::Display, resource: Resource<'_>) -> AccessRefusal {
    AccessRefusal::Missing(format!(
        "{resource} has another owner than {who}; use the token of that owner, or the administration token"
    ))
}

fn no_observer(who: &Identity, resource: Resource<'_>) -> AccessRefusal {
    AccessRefusal::Missing(format!(
        "{who} may not observe {resource}; use a token or a HypercubeGrant with the verb observe"
    ))
}

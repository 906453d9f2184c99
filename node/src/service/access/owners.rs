//! Translates between a client's names and the stored names of groups, transactional IDs and publishers, and checks its rights on them.

use hcube_api::{Code, Problem};
use hcube_coordinator::id::GroupId;
use hcube_coordinator::request::GroupView;
use hcube_coordinator::topics::GroupCaller;
use hcube_core::access::{
    Access, Identity, Principal, ScopedNames, check_namespace, join_scope, split_scope,
};
use hcube_core::ids::TopicId;
use hcube_core::topic::{KAFKA_GROUPS, Name, kafka_groups_topic};
use hcube_metadata::access::{AccessAction, NameOwner, Resource};
use hcube_metadata::{Meta, Topic};
use hcube_protocol::transaction::TransactionalId;

use super::caller::{Caller, as_resource};

impl Caller {
    /// How the sender names groups. One that only observes has none of its own, and uses the stored names.
    pub fn group_names(&self, meta: &Meta) -> ScopedNames<'_> {
        let observes =
            meta.authorize(&self.home, &self.principal, AccessAction::Observe, Resource::Cluster).is_ok();
        match &self.principal {
            Principal::Client(who) if observes && !meta.access.may_have_verbs(&self.home, who) => {
                ScopedNames { scope: "", observes }
            }
            _ => ScopedNames { scope: self.group_scope(), observes },
        }
    }

    /// The scope and the name of the transactional ID that the sender means.
    pub(super) fn resolve_id<'n>(&'n self, meta: &Meta, text: &'n str) -> (&'n str, &'n str) {
        if self.is_user() {
            // A name that looks like one of a namespace stays private.
            (if split_scope(text).0.is_empty() { "" } else { &self.scope }, text)
        } else {
            self.group_names(meta).resolve(text)
        }
    }

    /// Users share their groups and transactional IDs with each other and with administrators, as in Kafka.
    fn group_scope(&self) -> &str {
        if self.is_user() { "" } else { &self.scope }
    }

    pub(super) fn group_resource<'n>(&self, (scope, name): (&str, &'n str)) -> Resource<'n> {
        Resource::Group(name, owner(scope, self.group_scope()))
    }

    pub(super) fn id_resource<'n>(&self, (scope, name): (&str, &'n str)) -> Resource<'n> {
        let own = if scope.is_empty() { self.group_scope() } else { &self.scope };
        Resource::TransactionalId(name, owner(scope, own))
    }

    /// Whether the sender sees the groups and IDs of a scope only in the topics that it observes.
    pub fn only_observes(&self, scope: &str) -> bool {
        !self.group_scope().is_empty() && self.scope != scope
    }

    /// The right on a topic with which the sender sees the offsets of a group there.
    pub fn offsets_action(&self, group: &GroupId) -> AccessAction {
        if self.only_observes(&group.scope) { AccessAction::Observe } else { AccessAction::DescribeOffsets }
    }

    /// The Kafka group with this name, if the sender may do this with it.
    pub fn kafka_group(&self, meta: &Meta, text: &str, action: AccessAction) -> Result<GroupId, Problem> {
        let (scope, name) = self.group_names(meta).resolve(text);
        self.authorize(meta, action, self.group_resource((scope, name)))?;
        Ok(GroupId { scope: scope.to_owned(), name: name.to_owned() })
    }

    /// The transactional ID with this name, if the sender may do this with it.
    pub fn transactional_id(
        &self,
        meta: &Meta,
        text: &str,
        action: AccessAction,
    ) -> Result<TransactionalId, Problem> {
        let (scope, name) = self.resolve_id(meta, text);
        self.authorize(meta, action, self.id_resource((scope, name)))?;
        Ok(TransactionalId { scope: scope.to_owned(), name: name.to_owned() })
    }

    /// The ID that a user had for a shared one before [`hcube_core::feature::SHARED_IDS`]. A producer keeps it until it restarts.
    pub fn private_id(&self, id: &TransactionalId) -> Option<TransactionalId> {
        (self.is_user() && id.scope.is_empty())
            .then(|| TransactionalId { scope: self.scope.clone(), name: id.name.clone() })
    }

    /// The sender's name for an ID in a list. `None` if it has none.
    pub fn shown_id(&self, names: ScopedNames<'_>, id: &TransactionalId) -> Option<String> {
        if self.is_user() {
            (id.scope.is_empty() || id.scope == self.scope).then(|| id.name.clone())
        } else {
            names.show(&id.scope, &id.name)
        }
    }

    /// The Kafka group `NAMESPACE/GROUP`, if the sender may read its offsets. Autoscalers name it so. For ServiceAccounts
    /// and users, such a name is like any other.
    pub fn watched_group(&self, meta: &Meta, text: &str) -> Option<GroupId> {
        let (namespace, name) = text.split_once('/').filter(|_| {
            !matches!(self.principal, Principal::User(_) | Principal::Client(Identity::ServiceAccount { .. }))
        })?;
        let (scope, name) = if *namespace == *self.home {
            split_scope(name)
        } else {
            check_namespace(namespace).ok().map(|()| (namespace, name))?
        };
        self.authorize(meta, AccessAction::DescribeOffsets, Resource::Group(name, foreign(scope))).ok()?;
        Some(GroupId { scope: scope.to_owned(), name: name.to_owned() })
    }

    /// Whether a list of Kafka's groups may name this one.
    pub fn may_list(&self, meta: &Meta, group: &GroupId) -> bool {
        self.authorize(meta, AccessAction::Describe, self.group_resource((&group.scope, &group.name))).is_ok()
            || group.scope.is_empty()
                && self.authorize(meta, AccessAction::Inspect, Resource::Cluster).is_ok()
    }

    pub fn observes_topic(&self, meta: &Meta, topic: TopicId) -> bool {
        meta.topic_by_id(topic)
            .is_some_and(|topic| self.check(meta, AccessAction::Observe, &topic.name).is_ok())
    }

    /// Removes from the group of another owner all topics that the sender does not observe. Returns whether any is left.
    pub fn restrict_view(&self, meta: &Meta, group: &mut GroupView) -> bool {
        if !self.only_observes(&group.id.scope) {
            return true;
        }
        group.offsets.retain(|(topic, ..)| self.observes_topic(meta, *topic));
        group.members.retain_mut(|member| {
            let names = &mut member.subscription.names;
            let before = names.len() + member.assigned.len();
            names.retain(|name| {
                name.parse().is_ok_and(|name| self.check(meta, AccessAction::Observe, &name).is_ok())
            });
            member.assigned.retain(|(topic, _)| self.observes_topic(meta, *topic));
            member.target.retain(|(topic, _)| self.observes_topic(meta, *topic));
            let after = names.len() + member.assigned.len();
            if after < before {
                member.classic = member.classic.take().map(|_| Default::default());
                member.subscription.pattern = None;
            }
            after > 0
        });
        !group.offsets.is_empty() || !group.members.is_empty()
    }

    /// The sender as a coordinator of Kafka's groups sees it.
    pub fn group_caller(&self, rules: &Access) -> GroupCaller {
        let identity = matches!(self.principal, Principal::Client(_) | Principal::User(_))
            .then(|| self.principal.clone());
        GroupCaller { identity, home: self.home.to_string(), access_version: rules.version }
    }

    /// The name under which one of hcube's groups is stored. The owner of a topic and the hypercube's own namespace share the
    /// plain names. Groups of other clients are private, like registrations.
    ///
    /// # Errors
    /// `invalid-name`, `forbidden`.
    pub fn group_name(
        &self,
        meta: &Meta,
        topic: &Topic,
        name: &Name,
        action: AccessAction,
    ) -> Result<Name, Problem> {
        if self.scope == topic.owner {
            return Ok(name.clone());
        }
        let group = self.kafka_group(meta, name.as_str(), action)?;
        if self.only_observes(&group.scope) {
            self.authorize(meta, AccessAction::Observe, as_resource(topic))?;
        }
        stored_name(&group.scope, &group.name)
    }

    /// The inverse of [`Self::group_name`]. `None` if the sender may not see the group.
    pub fn own_group_name(&self, meta: &Meta, topic: &Topic, stored: &Name) -> Option<Name> {
        let (scope, name) = split_scope(stored.as_str());
        let shown = self.group_names(meta).in_topic(&topic.owner).show(scope, name)?.parse().ok()?;
        self.group_name(meta, topic, &shown, AccessAction::Describe).is_ok().then_some(shown)
    }

    /// The name under which a publisher of this sender is registered.
    ///
    /// # Errors
    /// `invalid-name` if the name is too long with its prefix; `forbidden` if the sender can have no right on any topic, or
    /// for the names of the publishers that write to the topic of the groups.
    pub fn registered_name(&self, meta: &Meta, name: &Name) -> Result<Name, Problem> {
        let partition = name.as_str().strip_prefix(KAFKA_GROUPS).and_then(|rest| rest.strip_prefix('.'));
        if partition.is_some_and(|partition| partition.parse::<u16>().is_ok()) {
            self.check(meta, AccessAction::Write, &kafka_groups_topic())?;
        }
        self.authorize(meta, AccessAction::Register, Resource::Cluster)?;
        stored_name(&self.scope, name.as_str())
    }
}

fn owner(scope: &str, own: &str) -> NameOwner {
    if scope == own { NameOwner::Own } else { foreign(scope) }
}

fn foreign(scope: &str) -> NameOwner {
    if scope.is_empty() || check_namespace(scope).is_ok() { NameOwner::Namespace } else { NameOwner::Private }
}

fn stored_name(scope: &str, name: &str) -> Result<Name, Problem> {
    join_scope(scope, name).parse().map_err(|_| {
        Problem::new(
            Code::InvalidName,
            format!("{name} is too long: with its namespace, a name has at most 255 characters"),
        )
    })
}

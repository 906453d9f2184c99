//! Changes and describes users, ACLs and tokens, for both protocols.

use hcube_api::access::{AccessDecision, AccessRules};
use hcube_api::accounts::{AccessDetails, AccessStatus, RightQuery, UserAcl, UserList};
use hcube_api::{Code, Problem};
use hcube_core::access::{AclPattern, Principal};
use hcube_core::limits;
use hcube_core::topic::Name;
use hcube_metadata::access::{AccessAction, AccountChange, Resource};

use super::caller::Caller;
use super::token_use::secrets;
use super::user_quotas;
use crate::service::broker::BrokerClient;
use crate::service::error::needs_level;

/// Memory of an ACL or a user in a response.
pub(crate) const ACL_BYTES: usize = 400;
/// The characters and the length of a new salt. Those of Kafka's tools look the same.
pub(crate) const SALT_ALPHABET: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyz";
pub(crate) const SALT_BYTES: usize = 25;

impl BrokerClient {
    /// Changes the access rules, and waits until this peer applies them. Returns whether it does.
    ///
    /// # Errors
    /// `forbidden`, `limit-reached`; `invalid-argument` during an upgrade; those of the metadata's leader.
    pub async fn change_accounts(&self, change: AccountChange) -> Result<bool, Problem> {
        let is_for_users = matches!(
            change,
            AccountChange::SetPasswords(_)
                | AccountChange::AddAcls(_)
                | AccountChange::RemoveAcls(_)
                | AccountChange::SetClientQuotas(_)
        );
        let action = match change {
            AccountChange::SetClientQuotas(_) => AccessAction::AlterConfigs,
            _ if is_for_users => AccessAction::Alter,
            _ => AccessAction::Administer,
        };
        self.authorize(action, Resource::Cluster)?;
        let reply = match change {
            AccountChange::Rules { change, token_observes: false, observing_grants }
                if observing_grants.is_empty() =>
            {
                self.request(change).await
            }
            change if self.handle.meta().feature_level < change.level() => {
                Err(needs_level("this change of the access rules", change.level()))
            }
            change => self.request(Box::new(change)).await,
        };
        let version = match reply {
            Err(problem) if is_for_users && problem.code == Code::LimitReached => {
                let detail = format!(
                    "nothing was changed: users, ACLs and quotas would need more than {} KiB; remove unused ones, or use prefixed ACLs",
                    limits::USERS_BYTES_MAX >> 10
                );
                return Err(Problem::new(Code::LimitReached, detail));
            }
            reply => reply?.answer.version,
        };
        self.wait_applied(|meta| meta.access.version >= version).await;
        Ok(self.handle.meta().access.version >= version)
    }

    /// Waits until this peer has all changes of the rules so far. A deletion must not miss one that was made through another peer.
    pub async fn catch_up_accounts(&self) -> Result<(), Problem> {
        let is_current = self.change_accounts(AccountChange::AddAcls(Vec::new())).await?;
        let behind =
            || crate::service::error::not_ready("this peer does not have the newest access rules yet");
        is_current.then_some(()).ok_or_else(behind)
    }

    /// All rules except for users and ACLs. Only for administrators.
    pub fn access_details(&self) -> AccessDetails {
        let meta = self.handle.meta();
        let mut details = AccessDetails::from(AccessRules::from(&*meta.access));
        details.observing_grants.clone_from(&meta.accounts.observing_grants);
        details.observing_tokens.clone_from(&meta.accounts.observing_tokens);
        details.token_rights.clone_from(&meta.accounts.token_rights);
        details.user_quotas = user_quotas::described(&meta.accounts.quotas);
        details.secrets = secrets(&meta, None);
        details.blocked_users = meta.accounts.blocked_users.iter().map(ToString::to_string).collect();
        details
    }

    pub fn access_status(&self) -> AccessStatus {
        let meta = self.handle.meta();
        let names = self.caller.group_names(&meta);
        let mut status = AccessStatus::default();
        status.identity = self.caller.name();
        status.scope = names.scope.to_owned();
        status.observes = names.observes;
        status.inspects = self.authorize(AccessAction::Inspect, Resource::Cluster).is_ok();
        status.secrets = secrets(&meta, self.caller.token_id());
        status.secrets.retain(|secret| {
            status.inspects || status.identity.strip_prefix("token:") == Some(&secret.token)
        });
        let own = status.identity.strip_prefix("token:");
        let tokens = meta.access.tokens.keys().filter(|name| status.inspects || own == Some(name.as_str()));
        status
            .token_rights
            .extend(tokens.map(|name| (name.clone(), meta.accounts.rights_of(&meta.access, name))));
        status
    }

    pub fn list_users(&self) -> Result<UserList, Problem> {
        self.authorize(AccessAction::Inspect, Resource::Cluster)?;
        let accounts = &self.handle.meta().accounts;
        self.memory.add(ACL_BYTES * (accounts.users.len() + accounts.acls.iter().count()))?;
        let mut list = UserList::default();
        for (name, user) in accounts.users.iter() {
            list.users.entry(name.to_string()).or_default().mechanisms =
                user.credentials.keys().map(ToString::to_string).collect();
        }
        for name in &accounts.blocked_users {
            list.users.entry(name.to_string()).or_default().blocked = true;
        }
        for acl in accounts.acls.iter() {
            let mut shown = UserAcl::default();
            shown.permission = acl.permission.to_string();
            shown.operation = acl.operation.to_string();
            shown.resource = acl.resource.to_string();
            shown.name.clone_from(&acl.name);
            shown.prefixed = acl.pattern == AclPattern::Prefixed;
            list.users.entry(acl.principal.clone()).or_default().acls.push(shown);
        }
        Ok(list)
    }

    /// Explains a decision.
    ///
    /// # Errors
    /// `invalid-argument`, `invalid-name`; `forbidden` if a client without administrative rights names another identity.
    pub fn explain_right(&self, query: &RightQuery) -> Result<AccessDecision, Problem> {
        let Some((_, action)) = AccessAction::WORDS.into_iter().find(|(word, _)| *word == query.verb) else {
            let words = AccessAction::WORDS.map(|(word, _)| word).join(", ");
            return Err(Problem::invalid(format!("unknown verb {:?}: use one of {words}", query.verb)));
        };
        let named =
            query.identity.as_deref().map(str::parse::<Principal>).transpose().map_err(Problem::invalid)?;
        let who = match named.filter(|other| *other != self.caller.principal) {
            Some(other) => {
                let only_own = format!("{} may only check its own rights", self.caller.name());
                self.authorize(AccessAction::Inspect, Resource::Cluster)
                    .map_err(|problem| Problem::new(problem.code, only_own))?;
                &Caller::new(&self.caller.home, other)
            }
            None => &*self.caller,
        };
        let meta = self.handle.meta();
        let topic: Name;
        let resource = match query.resource.as_str() {
            "cluster" => Resource::Cluster,
            "group" => who.group_resource(who.group_names(&meta).resolve(&query.name)),
            "transactional-id" => who.id_resource(who.resolve_id(&meta, &query.name)),
            _ => {
                topic = query.name.parse()?;
                Resource::Topic(meta.target_topic(&topic))
            }
        };
        let action = if action == AccessAction::Delete && query.resource == "topic" {
            AccessAction::DeleteTopic
        } else {
            action
        };
        let decision = who.explain(&meta, action, resource);
        let allowed = decision.is_ok();
        let (Ok(reason) | Err(reason)) = decision;
        Ok(AccessDecision { identity: who.name(), allowed, reason })
    }
}

//! The access rules from [`feature::ACCOUNTS`] on: users, ACLs, observers and renewed tokens.

mod codec;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hcube_core::access::{
    Access, AccessChange, AccessTooLarge, Acl, GrantName, QuotaChange, Right, RightsChange, ScramCredential,
    ScramMechanism, StaticToken, TopicRights, UserName, rights_for, split_rights,
};
use hcube_core::topic::Name;
use hcube_core::tree::CollectTree as _;
use hcube_core::{feature, limits};
use serde::{Deserialize, Serialize};

use super::{AclSet, ClientQuotaChange, ClientQuotas};

/// A user with a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScramUser {
    /// The version of the rules before its creation. The logins of a deleted user of this name have another one.
    pub since: u64,
    /// At least one.
    pub credentials: BTreeMap<ScramMechanism, ScramCredential>,
}

/// A secret of a static token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSecret {
    /// SHA-256 of its text.
    pub sha256: [u8; 32],
    /// When it expires, in milliseconds since 1970. `None`: never.
    pub expires_at_ms: Option<u64>,
}

impl TokenSecret {
    /// Whether it has not expired at this time.
    #[must_use]
    pub fn is_valid(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_none_or(|end| now_ms < end)
    }
}

/// The rules beside [`Access`]. Both share its version.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Accounts {
    /// The users with passwords. Those with certificates are not stored.
    pub users: Arc<BTreeMap<UserName, ScramUser>>,
    /// The rights of users.
    pub acls: Arc<AclSet>,
    /// Users that may do nothing.
    pub blocked_users: BTreeSet<UserName>,
    /// The static tokens with the right to observe their topics.
    pub observing_tokens: BTreeSet<Name>,
    /// The same for grants.
    pub observing_grants: BTreeSet<GrantName>,
    /// The secrets from before the renewals of each token, oldest first.
    pub previous_secrets: BTreeMap<Name, Vec<TokenSecret>>,
    /// When a use of each secret was last reported, in milliseconds since 1970. It changes without a new version.
    pub last_used_ms: BTreeMap<[u8; 32], u64>,
    /// All rights of the tokens whose rights have different topics. [`Access::tokens`] has only the first of their [`split_rights`].
    pub token_rights: BTreeMap<Name, TopicRights>,
    /// Kafka's quotas of users. Snapshots have them in a section of their own.
    pub quotas: Arc<ClientQuotas>,
}

/// Sets or deletes a credential. A user exists while it has one.
pub type PasswordChange = (UserName, ScramMechanism, Option<ScramCredential>);

/// A change that is applied completely or not at all. Repeating it has no effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccountChange {
    /// Tag 1: A change of [`Access`], with the right to observe.
    Rules {
        /// The change.
        change: AccessChange,
        /// Whether the token that it puts has the right.
        token_observes: bool,
        /// The grants with the right, if it sets the policy.
        observing_grants: BTreeSet<GrantName>,
    },
    /// Tag 2: Gives an existing token a new secret.
    RenewToken {
        /// Name of the token.
        name: Name,
        /// The new secret.
        secret: TokenSecret,
        /// Previous secrets that have expired at this time are removed.
        now_ms: u64,
    },
    /// Tag 3: Removes all secrets of a token except for the newest.
    RetireSecrets(Name),
    /// Tag 4: These secrets were used at this time.
    NoteUse(Vec<[u8; 32]>, u64),
    /// Tag 5.
    SetPasswords(Vec<PasswordChange>),
    /// Tag 6.
    AddAcls(Vec<Acl>),
    /// Tag 7.
    RemoveAcls(Vec<Acl>),
    /// Tag 8: Blocks a user, or removes its block.
    SetBlocked(UserName, bool),
    /// Tag 9: Adds a static token, or replaces the one of that name.
    PutToken(Name, TokenSecret, TopicRights),
    /// Tag 10: Changes the rights of an existing token.
    AlterToken(Name, RightsChange),
    /// Tag 11: Changes the default quota, and those of some tenants.
    AlterQuotas(QuotaChange, Vec<(String, QuotaChange)>),
    /// Tag 12: Changes Kafka's quotas of users.
    SetClientQuotas(Vec<ClientQuotaChange>),
}

impl AccountChange {
    /// The feature level that the change needs.
    #[must_use]
    pub fn level(&self) -> u32 {
        match self {
            Self::PutToken(..) | Self::AlterToken(..) | Self::AlterQuotas(..) => feature::ACCESS_EDITS,
            Self::SetClientQuotas(_) => feature::CLIENT_QUOTAS,
            _ => feature::ACCOUNTS,
        }
    }
}

impl From<AccessChange> for AccountChange {
    fn from(change: AccessChange) -> Self {
        Self::Rules { change, token_observes: false, observing_grants: BTreeSet::new() }
    }
}

impl Accounts {
    /// The secrets of a token, newest first.
    pub fn secrets(&self, access: &Access, name: &Name) -> impl Iterator<Item = TokenSecret> {
        let newest = access
            .tokens
            .get(name)
            .map(|token| TokenSecret { sha256: token.sha256, expires_at_ms: token.expires_at_ms });
        newest.into_iter().chain(self.previous_secrets.get(name).into_iter().flatten().rev().copied())
    }

    /// The rights of a token. Empty if there is no such token.
    #[must_use]
    pub fn rights_of(&self, access: &Access, name: &Name) -> TopicRights {
        let Some(token) = access.tokens.get(name) else { return TopicRights::new() };
        let observe = self.observing_tokens.contains(name).then_some(Right::Observe);
        let rights = token.verbs.iter().map(|verb| Right::from(*verb)).chain(observe);
        self.token_rights.get(name).cloned().unwrap_or_else(|| rights_for(rights, &token.topics))
    }

    /// Applies a change, and returns the version of the rules.
    pub(crate) fn apply(
        self: &mut Arc<Self>,
        access: &mut Arc<Access>,
        change: AccountChange,
    ) -> Result<u64, AccessTooLarge> {
        let is_note = matches!(change, AccountChange::NoteUse(..));
        let bytes_max = match change {
            AccountChange::SetPasswords(_)
            | AccountChange::AddAcls(_)
            | AccountChange::SetClientQuotas(_) => limits::USERS_BYTES_MAX,
            AccountChange::SetBlocked(..) => limits::USERS_BYTES_MAX + 2 * limits::BLOCKS_BYTES_RESERVED,
            _ => limits::USERS_BYTES_MAX + limits::BLOCKS_BYTES_RESERVED,
        };
        let mut rules = Arc::clone(access);
        let mut after = Self::clone(self);
        after.replace(&mut rules, change)?;
        let secrets = rules.tokens.keys().flat_map(|name| after.secrets(&rules, name));
        let secrets: BTreeSet<_> = secrets.map(|secret| secret.sha256).collect_tree();
        after.last_used_ms.retain(|sha256, _| secrets.contains(sha256));
        if !is_note && (after != **self || rules != *access) {
            let bytes = after.rule_bytes();
            if bytes > bytes_max && bytes > self.rule_bytes() {
                return Err(AccessTooLarge);
            }
            Arc::make_mut(&mut rules).version = access.version + 1;
            *access = rules;
        }
        *self = Arc::new(after);
        Ok(access.version)
    }

    fn replace(&mut self, access: &mut Arc<Access>, change: AccountChange) -> Result<(), AccessTooLarge> {
        match change {
            AccountChange::Rules { change, token_observes, mut observing_grants } => {
                match &change {
                    AccessChange::SetPolicy { grants, .. } => {
                        observing_grants.retain(|name| grants.contains_key(name));
                        self.observing_grants = observing_grants;
                    }
                    AccessChange::PutToken { name, token } => {
                        if access.tokens.get(name).is_none_or(|before| before.sha256 != token.sha256) {
                            self.previous_secrets.remove(name);
                        }
                        set_member(&mut self.observing_tokens, name.clone(), token_observes);
                        self.token_rights.remove(name);
                    }
                    AccessChange::RemoveToken { name } => {
                        self.previous_secrets.remove(name);
                        self.observing_tokens.remove(name);
                        self.token_rights.remove(name);
                    }
                    AccessChange::Block { .. } | AccessChange::Unblock { .. } => {}
                }
                Arc::make_mut(access).apply(change)?;
            }
            AccountChange::RenewToken { name, secret, now_ms } => {
                self.renew(Arc::make_mut(access), name, secret, now_ms)
            }
            AccountChange::RetireSecrets(name) => drop(self.previous_secrets.remove(&name)),
            AccountChange::NoteUse(secrets, now_ms) => {
                self.last_used_ms.extend(secrets.into_iter().map(|sha256| (sha256, now_ms)))
            }
            AccountChange::SetPasswords(changes) => {
                let users = Arc::make_mut(&mut self.users);
                for (name, mechanism, credential) in changes {
                    let user = users
                        .entry(name)
                        .or_insert(ScramUser { since: access.version, credentials: BTreeMap::new() });
                    user.credentials.remove(&mechanism);
                    user.credentials.extend(credential.map(|credential| (mechanism, credential)));
                }
                users.retain(|_, user| !user.credentials.is_empty());
            }
            AccountChange::AddAcls(acls) => {
                acls.into_iter().for_each(|acl| Arc::make_mut(&mut self.acls).insert(acl))
            }
            AccountChange::RemoveAcls(acls) => {
                acls.iter().for_each(|acl| Arc::make_mut(&mut self.acls).remove(acl))
            }
            AccountChange::SetBlocked(user, is_blocked) => {
                set_member(&mut self.blocked_users, user, is_blocked)
            }
            AccountChange::PutToken(name, secret, rights) => self.put_token(access, name, secret, rights)?,
            AccountChange::AlterToken(name, change) => {
                let before = self.rights_of(access, &name);
                let after = change.apply(before.clone());
                let newest = self.secrets(access, &name).next();
                if let Some(secret) = newest.filter(|_| after != before) {
                    self.put_token(access, name, secret, after)?;
                }
            }
            AccountChange::AlterQuotas(default, tenants) => {
                let bytes_max = limits::ACCESS_BYTES_MAX - limits::BLOCKS_BYTES_RESERVED;
                Arc::make_mut(access).edit(bytes_max, |access| access.quotas.change(default, &tenants))?;
            }
            AccountChange::SetClientQuotas(changes) => {
                changes.into_iter().for_each(|change| Arc::make_mut(&mut self.quotas).apply(change))
            }
        }
        Ok(())
    }

    fn put_token(
        &mut self,
        access: &mut Arc<Access>,
        name: Name,
        TokenSecret { sha256, expires_at_ms }: TokenSecret,
        rights: TopicRights,
    ) -> Result<(), AccessTooLarge> {
        let mut rules = split_rights(&rights).into_iter();
        let (first, topics) = rules.next().unwrap_or_default();
        let verbs = first.iter().filter_map(|right| right.verb()).collect_tree();
        let token = StaticToken { sha256, verbs, topics, expires_at_ms };
        let change = AccountChange::Rules {
            change: AccessChange::PutToken { name: name.clone(), token },
            token_observes: first.contains(&Right::Observe),
            observing_grants: BTreeSet::new(),
        };
        self.replace(access, change)?;
        self.token_rights.extend(rules.next().map(|_| (name, rights)));
        Ok(())
    }

    fn renew(&mut self, access: &mut Access, name: Name, secret: TokenSecret, now_ms: u64) {
        let mut previous: Vec<_> = self.secrets(access, &name).collect();
        let is_new = previous.iter().all(|known| known.sha256 != secret.sha256);
        let Some(token) = access.tokens.get_mut(&name).filter(|_| is_new) else { return };
        token.sha256 = secret.sha256;
        token.expires_at_ms = secret.expires_at_ms;
        previous.retain(|known| known.is_valid(now_ms));
        previous.reverse();
        self.previous_secrets.remove(&name);
        self.previous_secrets.extend((!previous.is_empty()).then_some((name, previous)));
    }
}

fn set_member<T: Ord>(set: &mut BTreeSet<T>, item: T, is_member: bool) {
    set.remove(&item);
    set.extend(is_member.then_some(item));
}

//! Changes the access rules. Each change is one command in the log of the metadata.

use std::collections::BTreeSet;
use std::time::SystemTime;

use hcube_api::access::PutToken;
use hcube_api::accounts::{
    BlockTarget, PolicyDefinition, RenewToken, SetPassword, TokenDefinition, TokenPatch,
};
use hcube_api::acls::{AclBinding, AclList};
use hcube_api::admin::is_invitation;
use hcube_api::quotas::{QuotaPatch, QuotasPatch, UserQuotas};
use hcube_api::{Code, Problem, json};
use hcube_core::access::{
    ALL_USERS, AccessChange, Identity, Principal, Right, RightsChange, ScramCredential, ScramMechanism,
    UserName, rights_for,
};
use hcube_core::feature;
use hcube_core::topic::Name;
use hcube_metadata::Meta;
use hcube_metadata::access::{AccountChange, ClientQuotaChange, TokenSecret};
use hcube_tls::scram;
use http::StatusCode;
use serde_json::Number;

use super::members::AdminService;
use super::quotas::QuotaScope;
use crate::http::body::Response;
use crate::http::record::ChangedName;
use crate::http::response;
use crate::service::Service;
use crate::service::access::accounts::{SALT_ALPHABET, SALT_BYTES};
use crate::service::access::caller::since_1970_ms;
use crate::service::access::user_quotas;

impl AdminService<'_> {
    /// `GET /v1/access`
    pub fn access_rules(&self) -> Response {
        response::json(StatusCode::OK, &self.broker.access_details())
    }

    /// `PUT /v1/access`
    pub async fn set_access_policy(&self, service: &Service, body: &[u8]) -> Result<Response, Problem> {
        let PolicyDefinition { namespaces, grants, quotas, observing_grants, .. } = json::from_slice(body)?;
        if let Some(unknown) = observing_grants.iter().find(|name| !grants.contains_key(name)) {
            return Err(Problem::invalid(format!("observing_grants names {unknown}; add it to grants")));
        }
        // The operator sends all rules together, and one needless quota must not hold up the grants.
        if !service.node.config().is_pod {
            let scope = QuotaScope { home: &service.config.access.namespace, namespaces: &namespaces };
            scope.check(&self.broker.handle.meta().access.quotas, &quotas)?;
        }
        let change = AccessChange::SetPolicy { namespaces, grants, quotas };
        self.change_access(AccountChange::Rules { change, token_observes: false, observing_grants }).await
    }

    /// `PATCH /v1/access/quotas`
    pub async fn alter_quotas(&self, service: &Service, body: &[u8]) -> Result<Response, Problem> {
        let QuotasPatch { default, tenants, users, .. } = json::from_slice(body)?;
        let has_tenants = default != QuotaPatch::default() || !tenants.is_empty();
        if has_tenants && service.node.config().is_pod {
            return Err(Problem::invalid(
                "the operator would undo this; change spec.access.quotas of the Hypercube instead",
            ));
        }
        let tenants: Vec<_> = tenants.into_iter().map(|(tenant, patch)| (tenant, patch.into())).collect();
        self.broker.catch_up_accounts().await?;
        let meta = self.broker.handle.meta();
        let mut after = meta.access.quotas.clone();
        after.change(default.into(), &tenants);
        QuotaScope { home: &service.config.access.namespace, namespaces: &meta.access.namespaces }
            .check(&meta.access.quotas, &after)?;
        let mut added =
            after.tenants.keys().filter(|tenant| !meta.access.quotas.tenants.contains_key(*tenant));
        added.try_for_each(|tenant| check_exists(&meta, tenant))?;
        let of_users = user_changes(&meta, &users)?;
        if !of_users.is_empty() {
            self.broker.change_accounts(AccountChange::SetClientQuotas(of_users)).await?;
        }
        self.change_access(AccountChange::AlterQuotas(default.into(), tenants)).await
    }

    /// `POST /v1/access/acls`
    pub async fn create_acls(&self, body: &[u8]) -> Result<Response, Problem> {
        let acls = json::from_slice::<AclList>(body)?
            .acls
            .iter()
            .map(AclBinding::parse_new)
            .collect::<Result<_, _>>()?;
        self.change_acls(AccountChange::AddAcls(acls)).await
    }

    /// `POST /v1/access/acls/delete`
    pub async fn delete_acls(&self, body: &[u8]) -> Result<Response, Problem> {
        let acls = json::from_slice::<AclList>(body)?
            .acls
            .iter()
            .map(AclBinding::parse)
            .collect::<Result<_, _>>()?;
        self.change_acls(AccountChange::RemoveAcls(acls)).await
    }

    async fn change_acls(&self, change: AccountChange) -> Result<Response, Problem> {
        if !self.broker.change_accounts(change).await? {
            self.broker.catch_up_accounts().await?;
        }
        Ok(response::json(StatusCode::OK, &self.broker.list_users()?))
    }

    /// `PUT /v1/access/tokens/{token}`
    pub async fn put_token(&self, name: &Name, body: &[u8]) -> Result<Response, Problem> {
        let TokenDefinition { sha256, rights, observe, further_rights, .. } = json::from_slice(body)?;
        self.check_own_secret(name, &sha256.0)?;
        if !further_rights.is_empty() {
            let first =
                rights.verbs.iter().map(|verb| Right::from(*verb)).chain(observe.then_some(Right::Observe));
            let all = RightsChange { add: further_rights, ..RightsChange::default() }
                .apply(rights_for(first, &rights.topics));
            let secret = TokenSecret { sha256: sha256.0, expires_at_ms: rights.expires_at_ms };
            return self.change_access(AccountChange::PutToken(name.clone(), secret, all)).await;
        }
        let change = AccessChange::PutToken { name: name.clone(), token: PutToken { sha256, rights }.into() };
        self.change_access(AccountChange::Rules {
            change,
            token_observes: observe,
            observing_grants: BTreeSet::new(),
        })
        .await
    }

    /// `PATCH /v1/access/tokens/{token}`
    pub async fn alter_token(&self, name: &Name, body: &[u8]) -> Result<Response, Problem> {
        let TokenPatch { rights, remove, add, .. } = json::from_slice(body)?;
        self.check_changeable(name).await?;
        let meta = self.broker.handle.meta();
        let before = meta.accounts.rights_of(&meta.access, name);
        let mut change = RightsChange { replace: rights, remove, ..RightsChange::default() };
        for (right, kept) in change.apply(before.clone()) {
            for removed in change.remove.get(&right).into_iter().flatten() {
                if let Some(wider) = kept.iter().find(|kept| kept.includes(removed)) {
                    let right = right.as_str();
                    return Err(Problem::invalid(format!(
                        "token {name} has {right} on {wider}, which includes {removed}; remove {wider}, and add the topics that it keeps"
                    )));
                }
            }
        }
        change.add = add;
        if change.apply(before).is_empty() {
            return Err(Problem::invalid(format!(
                "token {name} would have no rights; to end it, use `hcube token revoke {name}`"
            )));
        }
        self.change_access(AccountChange::AlterToken(name.clone(), change)).await
    }

    /// A secret identifies one token, so a second token with it could never be used.
    fn check_own_secret(&self, name: &Name, sha256: &[u8; 32]) -> Result<(), Problem> {
        let meta = self.broker.handle.meta();
        let has_it =
            |other: &&Name| meta.accounts.secrets(&meta.access, other).any(|secret| secret.sha256 == *sha256);
        match meta.access.tokens.keys().filter(|other| *other != name).find(has_it) {
            Some(other) => {
                Err(Problem::invalid(format!("token {other} has this secret; give each token its own")))
            }
            None => Ok(()),
        }
    }

    /// `DELETE /v1/access/tokens/{token}`
    pub async fn remove_token(&self, name: &Name) -> Result<Response, Problem> {
        self.change_access(AccessChange::RemoveToken { name: name.clone() }.into()).await
    }

    /// `POST /v1/access/tokens/{token}/renew`
    pub async fn renew_token(&self, name: &Name, body: &[u8]) -> Result<Response, Problem> {
        let RenewToken { sha256, expires_at_ms } = json::from_slice(body)?;
        self.check_changeable(name).await?;
        self.check_own_secret(name, &sha256.0)?;
        let secret = TokenSecret { sha256: sha256.0, expires_at_ms };
        self.change_access(AccountChange::RenewToken {
            name: name.clone(),
            secret,
            now_ms: since_1970_ms(SystemTime::now()),
        })
        .await
    }

    /// `POST /v1/access/tokens/{token}/retire`
    pub async fn retire_secrets(&self, name: &Name) -> Result<Response, Problem> {
        self.check_changeable(name).await?;
        self.change_access(AccountChange::RetireSecrets(name.clone())).await
    }

    async fn check_changeable(&self, name: &Name) -> Result<(), Problem> {
        self.broker.catch_up_accounts().await?;
        match self.broker.handle.meta().access.tokens.get(name) {
            None => {
                Err(Problem::new(Code::NotFound, format!("there is no token {name}; see `hcube token list`")))
            }
            Some(token) if is_invitation(name, token) => Err(Problem::invalid(format!(
                "{name} is an invitation; make another one with `hcube server invite`"
            ))),
            Some(_) => Ok(()),
        }
    }

    /// `POST /v1/access/password`
    pub async fn set_password(&self, body: &[u8]) -> Result<Response, Problem> {
        let SetPassword { user, password } = json::from_slice(body)?;
        let user = UserName::new(&user).map_err(|error| Problem::invalid(error.to_string()))?;
        if password.as_deref() == Some("") {
            return Err(Problem::invalid("the password is empty; to delete the user, send null"));
        }
        let meta = self.broker.handle.meta();
        let changes = ScramMechanism::VALUES.iter().map(|&mechanism| {
            let stored = meta.accounts.users.get(&user).and_then(|user| user.credentials.get(&mechanism));
            (
                user.clone(),
                mechanism,
                password.as_ref().map(|password| credential(mechanism, password, stored)),
            )
        });
        let response = self.change_access(AccountChange::SetPasswords(changes.collect())).await?;
        // The line of the request lacks the user, which is not in its path.
        tracing::info!(target: "audit", identity = self.broker.caller.name(), %user, deleted = password.is_none(), "password changed");
        Ok(response)
    }

    /// `POST /v1/access/block` and `POST /v1/access/unblock`
    pub async fn set_blocked(&self, body: &[u8], is_blocked: bool) -> Result<Response, Problem> {
        let BlockTarget { identity } = json::from_slice(body)?;
        let change = match (identity.parse(), identity.parse()) {
            (Ok(user), _) => AccountChange::SetBlocked(user, is_blocked),
            (_, Ok(identity)) if is_blocked => AccessChange::Block { identity }.into(),
            (_, Ok(identity)) => AccessChange::Unblock { identity }.into(),
            (Err(user), Err(other)) => return Err(Problem::invalid(format!("identity: {other}; {user}"))),
        };
        if is_blocked && check_exists(&self.broker.handle.meta(), &identity).is_err() {
            // It may have been created through another peer a moment ago.
            if self.broker.handle.meta().feature_level >= feature::ACCOUNTS {
                self.broker.catch_up_accounts().await?;
            }
            check_exists(&self.broker.handle.meta(), &identity)?;
        }
        let mut response = self.change_access(change).await?;
        response.extensions_mut().insert(ChangedName(identity));
        Ok(response)
    }

    async fn change_access(&self, change: AccountChange) -> Result<Response, Problem> {
        self.broker.change_accounts(change).await?;
        Ok(self.access_rules())
    }
}

fn user_changes(meta: &Meta, users: &UserQuotas<Option<Number>>) -> Result<Vec<ClientQuotaChange>, Problem> {
    let mut changes = Vec::new();
    for (principal, values) in users {
        let user = match principal.parse() {
            _ if principal == ALL_USERS => None,
            Ok(Principal::User(user)) => Some(user),
            _ => {
                return Err(Problem::invalid(format!(
                    "only users have Kafka's quotas; write User:NAME or {ALL_USERS}, not \"{principal:.100}\""
                )));
            }
        };
        let has_quotas = meta.accounts.quotas.iter().any(|(other, _)| other == user.as_ref());
        if user.is_some() && !has_quotas && values.values().any(Option::is_some) {
            check_exists(meta, principal)?;
        }
        let values =
            values.iter().map(|(name, value)| (name.as_str(), value.as_ref().and_then(Number::as_f64)));
        changes.extend(user_quotas::changes(user.as_ref(), values)?);
    }
    Ok(changes)
}

/// Refuses a mistyped token or user. Other identities are not stored, and neither are users with certificates.
fn check_exists(meta: &Meta, identity: &str) -> Result<(), Problem> {
    let detail = match identity.parse() {
        Ok(Principal::Client(who @ Identity::Token { .. })) if meta.access.is_blocked(&who) => return Ok(()),
        Ok(Principal::Client(Identity::Token { name })) if !meta.access.tokens.contains_key(&name) => {
            format!("there is no token {name}; see `hcube token list`")
        }
        Ok(Principal::User(user)) => {
            let accounts = &meta.accounts;
            let needs_no_password = user.name().contains('=') || user == UserName::anonymous();
            let is_stored = accounts.users.contains_key(&user) || accounts.blocked_users.contains(&user);
            if needs_no_password || is_stored || accounts.acls.iter().any(|acl| acl.principal == identity) {
                return Ok(());
            }
            format!("there is no {user}; see `hcube user list`")
        }
        _ => return Ok(()),
    };
    Err(Problem::new(Code::NotFound, detail).with("identity", identity))
}

/// The credential of a password. The same password keeps its stored credential.
fn credential(
    mechanism: ScramMechanism,
    password: &str,
    stored: Option<&ScramCredential>,
) -> ScramCredential {
    let derive = |salt: &[u8], iterations| {
        scram::credential(
            mechanism,
            &scram::salted_password(mechanism, password, salt, iterations),
            salt,
            iterations,
        )
    };
    stored.filter(|stored| derive(&stored.salt, stored.iterations) == **stored).cloned().unwrap_or_else(
        || {
            let salt = [(); SALT_BYTES].map(|()| SALT_ALPHABET[rand::random_range(..SALT_ALPHABET.len())]);
            derive(&salt, *ScramCredential::ITERATIONS.start())
        },
    )
}

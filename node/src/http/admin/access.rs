//! Changes the access rules. Each change is one command in the log of the metadata.

use std::collections::BTreeSet;
use std::time::SystemTime;

use hcube_api::access::PutToken;
use hcube_api::accounts::{BlockTarget, PolicyDefinition, RenewToken, SetPassword, TokenDefinition};
use hcube_api::admin::is_invitation;
use hcube_api::{Code, Problem, json};
use hcube_core::access::{
    AccessChange, AccountChange, ScramCredential, ScramMechanism, TokenSecret, UserName,
};
use hcube_core::topic::Name;
use hcube_tls::scram;
use http::StatusCode;

use super::members::AdminService;
use crate::http::body::Response;
use crate::http::record::ChangedName;
use crate::http::response;
use crate::service::access::accounts::{SALT_ALPHABET, SALT_BYTES};
use crate::service::access::caller::since_1970_ms;

impl AdminService<'_> {
    /// `GET /v1/access`
    pub fn access_rules(&self) -> Response {
        response::json(StatusCode::OK, &self.broker.access_details())
    }

    /// `PUT /v1/access`
    pub async fn set_access_policy(&self, body: &[u8]) -> Result<Response, Problem> {
        let PolicyDefinition { namespaces, grants, quotas, observing_grants, .. } = json::from_slice(body)?;
        if let Some(unknown) = observing_grants.iter().find(|name| !grants.contains_key(name)) {
            return Err(Problem::invalid(format!("observing_grants names {unknown}; add it to grants")));
        }
        let change = AccessChange::SetPolicy { namespaces, grants, quotas };
        self.change_access(AccountChange::Rules { change, token_observes: false, observing_grants }).await
    }

    /// `PUT /v1/access/tokens/{token}`
    pub async fn put_token(&self, name: &Name, body: &[u8]) -> Result<Response, Problem> {
        let TokenDefinition { sha256, rights, observe, .. } = json::from_slice(body)?;
        let change = AccessChange::PutToken { name: name.clone(), token: PutToken { sha256, rights }.into() };
        self.change_access(AccountChange::Rules {
            change,
            token_observes: observe,
            observing_grants: BTreeSet::new(),
        })
        .await
    }

    /// `DELETE /v1/access/tokens/{token}`
    pub async fn remove_token(&self, name: &Name) -> Result<Response, Problem> {
        self.change_access(AccessChange::RemoveToken { name: name.clone() }.into()).await
    }

    /// `POST /v1/access/tokens/{token}/renew`
    pub async fn renew_token(&self, name: &Name, body: &[u8]) -> Result<Response, Problem> {
        let RenewToken { sha256, expires_at_ms } = json::from_slice(body)?;
        self.check_renewable(name).await?;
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
        self.check_renewable(name).await?;
        self.change_access(AccountChange::RetireSecrets(name.clone())).await
    }

    async fn check_renewable(&self, name: &Name) -> Result<(), Problem> {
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
        let changes = ScramMechanism::VALUES.iter().map(|&mechanism| {
            let salt = [(); SALT_BYTES].map(|()| SALT_ALPHABET[rand::random_range(..SALT_ALPHABET.len())]);
            let iterations = *ScramCredential::ITERATIONS.start();
            let salted = password
                .as_ref()
                .map(|password| scram::salted_password(mechanism, password, &salt, iterations));
            (
                user.clone(),
                mechanism,
                salted.map(|salted| scram::credential(mechanism, &salted, &salt, iterations)),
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
        let mut response = self.change_access(change).await?;
        response.extensions_mut().insert(ChangedName(identity));
        Ok(response)
    }

    async fn change_access(&self, change: AccountChange) -> Result<Response, Problem> {
        self.broker.change_accounts(change).await?;
        Ok(self.access_rules())
    }
}

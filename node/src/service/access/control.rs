//! Finds the sender of a token, at a peer with TLS.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use hcube_api::{Code, Problem};
use hcube_core::feature;
use hcube_metadata::Meta;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use super::caller::{Caller, since_1970_ms};
use super::failed_logins::FailedLogins;
use crate::Node;
use crate::peer::config::Secret;
use crate::service::AccessConfig;
use crate::service::auth::{self, AuthError, Authenticator, TokenId};
use crate::service::error::{not_ready, overloaded};

/// Requests that wait for new signing keys at most.
const KEY_WAITS_MAX: usize = 64;
/// The use of a secret is written to the metadata once in this many milliseconds.
const USE_INTERVAL_MS: u64 = 3_600_000;

/// Authenticates the clients of a peer with TLS.
#[derive(Debug)]
pub(crate) struct AccessControl {
    /// Permits for requests that wait for new signing keys.
    key_waits: Semaphore,
    pub authenticator: Authenticator,
    /// The hypercube's own namespace, whose ServiceAccounts may use all topics. Empty outside of Kubernetes.
    pub home: Arc<str>,
    pub failed_logins: Mutex<FailedLogins>,
    /// The secrets whose use the metadata lacks.
    pub unreported: Mutex<BTreeSet<[u8; 32]>>,
    pub has_unreported: Notify,
}

impl AccessControl {
    /// Starts to fetch the signing keys of the issuers.
    pub fn start(node: &Node, config: &AccessConfig) -> Self {
        let keys = auth::Config::new(&node.config().data_dir, config.issuers.clone());
        Self {
            authenticator: Authenticator::start(keys, node.metrics()),
            home: config.namespace.as_str().into(),
            key_waits: Semaphore::new(KEY_WAITS_MAX),
            failed_logins: Mutex::default(),
            unreported: Mutex::default(),
            has_unreported: Notify::new(),
        }
    }

    /// Finds the sender of a request by its token.
    ///
    /// # Errors
    /// `unauthorized`; `forbidden` if the sender is blocked.
    pub async fn identify(&self, token: &[u8], admin_token: &Secret, meta: &Meta) -> Result<Caller, Problem> {
        if admin_token.matches(token) {
            return Ok(Caller::administrator_in(&self.home));
        }
        let now = SystemTime::now();
        let authenticated = match self.authenticator.authenticate(token, &meta.access, now) {
            Err(
                AuthError::NoKeys { .. } | AuthError::UnknownKey { .. } | AuthError::UnknownIssuer { .. },
            ) => {
                // Tokens with invented keys must not hold up all requests while an issuer does not respond.
                let _permit =
                    self.key_waits.try_acquire().map_err(|_| overloaded("requests with unknown keys"))?;
                self.authenticator.authenticate_with_new_keys(token, &meta.access, now).await
            }
            Err(AuthError::UnknownToken) => auth::previous_secret(token, &meta.accounts, now),
            result => result,
        };
        let client = authenticated.map_err(|error| match error {
            // Another peer may have the keys.
            AuthError::NoKeys { .. } => not_ready(&error.to_string()),
            _ => Problem::new(Code::Unauthorized, error.to_string()).with("reason", error.code()),
        })?;
        let caller = Caller::client(&self.home, client);
        caller.check_connect(meta)?;
        self.note_use(meta, &caller, now);
        Ok(caller)
    }

    /// Remembers the use of a static token, unless the metadata has a recent one.
    pub fn note_use(&self, meta: &Meta, caller: &Caller, now: SystemTime) {
        let Some(TokenId::Static(sha256)) = caller.token_id() else { return };
        let known_ms = meta.accounts.last_used_ms.get(sha256).copied().unwrap_or_default();
        if meta.feature_level >= feature::ACCOUNTS
            && since_1970_ms(now).saturating_sub(known_ms) > USE_INTERVAL_MS
            && self.unreported.lock().insert(*sha256)
        {
            self.has_unreported.notify_one();
        }
    }
}

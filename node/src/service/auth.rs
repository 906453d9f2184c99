//! Finds out who sent a request, by its bearer token.
//!
//! - ServiceAccounts of Kubernetes and users of other OpenID Connect issuers send a JSON Web Token. Each peer verifies it
//!   with its own copy of the issuer's signing keys, so clients are not locked out while an issuer is unreachable.
//! - Other clients send a static token, whose hash is part of the replicated access rules.
//!
//! What the sender may do is decided by [`Meta::authorize`](hcube_metadata::Meta::authorize).

mod cache;
mod config;
mod error;
mod fetch;
mod jwk;
mod jwt;
mod key_file;
mod keyring;
mod refresh;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hcube_core::access::{Access, Identity};
use hcube_core::topic::Name;
use hcube_metadata::access::{Accounts, TokenSecret};
use sha2::{Digest as _, Sha256};
use tokio::task::JoinSet;

use crate::Metrics;
use refresh::KeyStore;

pub use config::{Config, IssuerConfig, IssuersError, KeyLocation, trusted_issuers};
pub use error::AuthError;
pub use jwt::{Authenticated, TokenId};

/// Maximum length of a token.
const TOKEN_BYTES_MAX: usize = 16 << 10;
/// What static tokens begin with. 64 hexadecimal digits follow.
const STATIC_TOKEN_PREFIX: &[u8] = b"hcube_";

/// Authenticates the senders of requests. Dropping it stops the fetching of signing keys.
#[derive(Debug)]
pub struct Authenticator {
    keys: Arc<KeyStore>,
    _tasks: JoinSet<()>,
}

impl Authenticator {
    /// Starts with the signing keys from the last run, and fetches current ones in the background.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn start(config: Config, metrics: &Metrics) -> Self {
        let keys = Arc::new(KeyStore::open(config, metrics.auth.clone()));
        let mut tasks = JoinSet::new();
        for issuer in keys.issuers() {
            let keys = Arc::clone(&keys);
            tasks.spawn(async move { keys.keep_fresh(issuer).await });
        }
        Self { keys, _tasks: tasks }
    }

    /// Authenticates the sender of a token with the keys that are known now.
    ///
    /// # Errors
    /// See [`AuthError`].
    pub fn authenticate(
        &self,
        bearer: &[u8],
        access: &Access,
        now: SystemTime,
    ) -> Result<Authenticated, AuthError> {
        let bearer = bearer.trim_ascii();
        match bearer.len() {
            0 => Err(AuthError::Missing),
            bytes if bytes > TOKEN_BYTES_MAX => Err(AuthError::TooLong { bytes }),
            _ if bearer.starts_with(STATIC_TOKEN_PREFIX) => static_token(bearer, access, now),
            _ => self.keys.ring().verify(bearer, now),
        }
    }

    /// Like [`authenticate`](Self::authenticate), but if the token has an unknown key, waits for the issuer's current keys.
    /// That takes 5 s at most and happens at most every 10 s. Tokens with known keys never wait.
    ///
    /// # Errors
    /// See [`AuthError`].
    pub async fn authenticate_with_new_keys(
        &self,
        bearer: &[u8],
        access: &Access,
        now: SystemTime,
    ) -> Result<Authenticated, AuthError> {
        let first = self.authenticate(bearer, access, now);
        let issuer = match &first {
            Err(AuthError::NoKeys { issuer } | AuthError::UnknownKey { issuer }) => issuer,
            Err(AuthError::UnknownIssuer { issuer }) => issuer,
            _ => return first,
        };
        let Some(issuer) = self.keys.issuer_named(issuer) else { return first };
        let keys = Arc::clone(&self.keys);
        // In a task of its own, so that a client that disconnects does not cancel it.
        let refreshed = tokio::spawn(async move { keys.refresh(issuer).await }).await;
        if refreshed.is_ok() { self.authenticate(bearer, access, now) } else { first }
    }

    /// Whether the last attempt to fetch the keys of an issuer has failed.
    pub async fn lacks_an_issuer(&self) -> bool {
        self.keys.has_failures().await
    }
}

fn static_token(bearer: &[u8], access: &Access, now: SystemTime) -> Result<Authenticated, AuthError> {
    let hash: [u8; 32] = Sha256::digest(bearer).into();
    let (name, token) = access.token_by_hash(&hash).ok_or(AuthError::UnknownToken)?;
    holder(name, TokenSecret { sha256: hash, expires_at_ms: token.expires_at_ms }, now)
}

/// Authenticates the sender of a static token that was renewed since.
pub(crate) fn previous_secret(
    bearer: &[u8],
    accounts: &Accounts,
    now: SystemTime,
) -> Result<Authenticated, AuthError> {
    let hash: [u8; 32] = Sha256::digest(bearer.trim_ascii()).into();
    let mut secrets =
        accounts.previous_secrets.iter().flat_map(|(name, all)| all.iter().map(move |one| (name, *one)));
    let (name, secret) = secrets.find(|(_, secret)| secret.sha256 == hash).ok_or(AuthError::UnknownToken)?;
    holder(name, secret, now)
}

fn holder(name: &Name, secret: TokenSecret, now: SystemTime) -> Result<Authenticated, AuthError> {
    let expires_at = secret.expires_at_ms.map(|ms| UNIX_EPOCH + Duration::from_millis(ms));
    if let Some(ago) = expires_at.and_then(|end| now.duration_since(end).ok()) {
        return Err(AuthError::SecretExpired { name: name.to_string(), seconds_ago: ago.as_secs() });
    }
    let identity = Identity::Token { name: name.clone() };
    Ok(Authenticated { identity, expires_at, token_id: Some(TokenId::Static(secret.sha256)) })
}

//! The signing keys that are accepted now, with the tokens that they have verified.

use std::collections::BTreeMap;
use std::iter;
use std::time::SystemTime;

use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use super::cache::{TokenCache, TokenHash};
use super::config::IssuerConfig;
use super::error::{AuthError, excerpt};
use super::jwk::signing_keys;
use super::jwt::{Authenticated, TrustedIssuer, UnverifiedJwt};

/// The signing keys of an issuer, as it published them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PublishedKeys {
    /// `iss` of its tokens.
    pub issuer: String,
    /// The JSON Web Key Set.
    pub keys: Value,
    /// When they were fetched, in milliseconds since 1970.
    pub fetched_at_ms: u64,
    /// Earlier values of `issuer`, with the time of their replacement in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub previous: BTreeMap<String, u64>,
}

impl PublishedKeys {
    /// Keeps the names of the issuer before `self` was fetched. Its clients have tokens with these names until Kubernetes
    /// renews them.
    pub fn succeed(&mut self, old: &Self) {
        let renamed = (old.issuer.clone(), self.fetched_at_ms);
        self.previous = old.previous.clone();
        self.previous.extend((old.issuer != self.issuer).then_some(renamed));
        self.previous.remove(&self.issuer);
        self.previous.retain(|_, replaced_at_ms| {
            self.fetched_at_ms.saturating_sub(*replaced_at_ms) < PREVIOUS_NAME_MS
        });
    }
}

/// How long the previous name of an issuer is accepted, in milliseconds: as long as the tokens of clients are valid.
const PREVIOUS_NAME_MS: u64 = 48 * 60 * 60 * 1000;

/// Published keys by the label of their issuer.
pub(super) type KeysByIssuer = BTreeMap<String, PublishedKeys>;

/// All accepted signing keys. A change of keys creates a new key ring, so that no cached token outlives its key.
#[derive(Debug)]
pub(super) struct KeyRing {
    issuers: Vec<TrustedIssuer>,
    /// Configured issuers whose keys are unknown.
    missing: Vec<IssuerConfig>,
    /// Audience of ServiceAccount tokens.
    service_account_audience: Option<String>,
    verified: Mutex<TokenCache>,
}

impl KeyRing {
    /// Creates the key ring of the configured issuers.
    pub fn new(configured: &[IssuerConfig], published: &KeysByIssuer) -> Self {
        let (mut issuers, mut missing) = (Vec::new(), Vec::new());
        for issuer in configured {
            match published
                .get(issuer.label())
                .and_then(|published| Some((published, signing_keys(&published.keys)?)))
            {
                Some((published, keys)) => {
                    let names = iter::once(&published.issuer).chain(published.previous.keys());
                    issuers.extend(names.map(|name| TrustedIssuer {
                        name: name.clone(),
                        audience: issuer.audience.clone(),
                        is_api_server: issuer.is_api_server(),
                        keys: keys.clone(),
                    }));
                }
                None => missing.push(issuer.clone()),
            }
        }
        let api_server = configured.iter().find(|issuer| issuer.is_api_server());
        let service_account_audience = api_server.map(|issuer| issuer.audience.clone());
        Self { issuers, missing, service_account_audience, verified: Mutex::default() }
    }

    /// Verifies a JWT.
    ///
    /// # Errors
    /// See [`AuthError`].
    pub fn verify(&self, token: &[u8], now: SystemTime) -> Result<Authenticated, AuthError> {
        let hash: TokenHash = Sha256::digest(token).into();
        if let Some(sender) = self.verified().get(&hash, now) {
            return Ok(sender);
        }
        let token = UnverifiedJwt::parse(token)?;
        let sender = self.issuer(&token)?.verify(&token, now)?;
        self.verified().insert(hash, sender.clone());
        Ok(sender)
    }

    /// Number of usable keys of an issuer.
    pub fn key_count(&self, issuer: &str) -> usize {
        self.issuers.iter().filter(|other| other.name == issuer).map(|issuer| issuer.keys.len()).sum()
    }

    fn issuer(&self, token: &UnverifiedJwt<'_>) -> Result<&TrustedIssuer, AuthError> {
        let name = token.issuer();
        if let Some(issuer) = self.issuers.iter().find(|issuer| issuer.name == name) {
            return Ok(issuer);
        }
        if let Some(audience) = self.service_account_audience.as_ref().filter(|_| token.is_from_secret()) {
            return Err(AuthError::ApiServerToken { audience: audience.clone() });
        }
        // The issuer of the API server is unknown until its keys are.
        let missing = self.missing.iter().find(|issuer| issuer.is_api_server() || issuer.label() == name);
        Err(match missing {
            Some(issuer) => AuthError::NoKeys { issuer: issuer.label().to_owned() },
            None => AuthError::UnknownIssuer { issuer: excerpt(name) },
        })
    }

    fn verified(&self) -> MutexGuard<'_, TokenCache> {
        self.verified.lock()
    }
}

//! Tokens as their issuers sign them, and as attackers forge them.

mod fetching;
mod forged_tokens;
mod key_server;
mod signatures;
mod signer;
mod static_tokens;
mod valid_tokens;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::KeyPair;
use serde_json::{Value, json};

use super::config::{IssuerConfig, KeyLocation};
use super::keyring::{KeyRing, KeysByIssuer, PublishedKeys};
use signer::TokenSigner;

const AUDIENCE: &str = "demo.hcube.svc";
/// The issuer of ServiceAccount tokens.
const API_SERVER: &str = "https://kubernetes.default.svc.cluster.local";
/// Another issuer.
const DEX: &str = "https://dex.example";
/// The time of the tests, in seconds since 1970.
const NOW: u64 = 1_800_000_000;
const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

impl TokenSigner {
    /// Signs with RS256. All of these have the same key, because `ring` cannot create RSA keys.
    fn rsa(id: &'static str) -> Self {
        Self { key: KeyPair::from_pem(include_str!("tests/test-key-rsa.pem")).unwrap(), id }
    }
}

fn now() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(NOW)
}

/// The claims of a valid token of the ServiceAccount `shop/checkout`.
fn service_account_claims() -> Value {
    json!({
        "iss": API_SERVER, "sub": "system:serviceaccount:shop:checkout", "aud": [AUDIENCE],
        "iat": NOW, "nbf": NOW, "exp": NOW + 2 * DAY, "jti": "5f1b",
        "kubernetes.io": {"namespace": "shop", "serviceaccount": {"name": "checkout", "uid": "1"}},
    })
}

/// Claims with another value for one of them.
fn with(mut claims: Value, name: &str, value: impl Into<Value>) -> Value {
    claims[name] = value.into();
    claims
}

/// Trusts the API server with one key, and [`DEX`] with another.
fn key_ring(api_server: &TokenSigner, dex: &TokenSigner) -> KeyRing {
    let location = KeyLocation::ApiServer { url: "https://10.0.0.1".into(), credentials: "/".into() };
    let issuers = [location, KeyLocation::Oidc(DEX.into())]
        .map(|location| IssuerConfig { audience: AUDIENCE.into(), location });
    let published = |issuer: &str, key: &TokenSigner| PublishedKeys {
        issuer: issuer.into(),
        keys: json!({"keys": [key.public_jwk()]}),
        fetched_at_ms: 1,
        previous: BTreeMap::new(),
    };
    let keys = [("kubernetes", published(API_SERVER, api_server)), (DEX, published(DEX, dex))];
    KeyRing::new(
        &issuers,
        &keys.map(|(label, keys)| (label.to_owned(), keys)).into_iter().collect::<KeysByIssuer>(),
    )
}

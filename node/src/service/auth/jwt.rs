//! JSON Web Tokens (RFC 7519) and the checks of their claims. The keys and the time are arguments.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hcube_api::access::Sha256Hex;
use hcube_core::access::Identity;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Deserializer};

use super::error::{AuthError, excerpt};
use super::jwk::SigningKey;

/// Tolerated difference between the clocks of issuer and peer.
const LEEWAY: Duration = Duration::from_secs(60);
/// Maximum time from issue to expiry.
const LIFETIME_MAX: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Issuer of ServiceAccount tokens from Secrets, which never expire.
const SECRET_ISSUER: &str = "kubernetes/serviceaccount";
const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";

/// The sender of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authenticated {
    /// The sender.
    pub identity: Identity,
    /// When the token stops being accepted. `None`: never.
    pub expires_at: Option<SystemTime>,
    /// Distinguishes the tokens of one sender.
    pub token_id: Option<TokenId>,
}

/// Identifies a token without revealing it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenId {
    /// `jti` of a JWT, which Kubernetes writes to its audit log.
    Jwt(String),
    /// SHA-256 of a static token.
    Static([u8; 32]),
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Jwt(id) => f.write_str(id),
            Self::Static(hash) => Sha256Hex(*hash).fmt(f),
        }
    }
}

/// A token whose signature has not been verified.
pub(super) struct UnverifiedJwt<'a> {
    header: Header,
    claims: Claims,
    /// Header and claims, as they were sent.
    message: &'a [u8],
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    #[serde(default, deserialize_with = "not_null")]
    kid: Option<String>,
    /// Extensions that a recipient must support. There are none here.
    #[serde(default, deserialize_with = "not_null")]
    crit: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct Claims {
    iss: String,
    #[serde(default, deserialize_with = "not_null")]
    sub: Option<String>,
    #[serde(default, deserialize_with = "not_null")]
    aud: Option<Audiences>,
    #[serde(default, deserialize_with = "not_null")]
    exp: Option<f64>,
    #[serde(default, deserialize_with = "not_null")]
    nbf: Option<f64>,
    #[serde(default, deserialize_with = "not_null")]
    iat: Option<f64>,
    #[serde(default, deserialize_with = "not_null")]
    jti: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audiences {
    One(String),
    Many(Vec<String>),
}

impl Audiences {
    fn as_slice(&self) -> &[String] {
        match self {
            Self::One(one) => std::slice::from_ref(one),
            Self::Many(many) => many,
        }
    }
}

/// Reads a field that may be missing, but not `null`.
fn not_null<'de, T: Deserialize<'de>, D: Deserializer<'de>>(value: D) -> Result<Option<T>, D::Error> {
    T::deserialize(value).map(Some)
}

impl<'a> UnverifiedJwt<'a> {
    /// Parses the three parts of a token.
    ///
    /// # Errors
    /// [`AuthError::Malformed`].
    pub fn parse(token: &'a [u8]) -> Result<Self, AuthError> {
        let dots: Vec<usize> = (0..token.len()).filter(|at| token[*at] == b'.').take(3).collect();
        let &[first, second] = &dots[..] else {
            return Err(AuthError::Malformed("it is not a JWT, and a password needs SCRAM"));
        };
        let header: Header = json(&token[..first]).ok_or(AuthError::Malformed("its header is invalid"))?;
        if header.crit.is_some() {
            return Err(AuthError::Malformed("it uses extensions (`crit`)"));
        }
        let claims: Claims =
            json(&token[first + 1..second]).ok_or(AuthError::Malformed("its claims are invalid"))?;
        let signature = URL_SAFE_NO_PAD.decode(&token[second + 1..]);
        let signature = signature.map_err(|_| AuthError::Malformed("its signature is not Base64"))?;
        Ok(Self { header, claims, message: &token[..second], signature })
    }

    /// `iss`, which selects the keys.
    pub fn issuer(&self) -> &str {
        &self.claims.iss
    }

    /// Whether this is a ServiceAccount token from a Secret.
    pub fn is_from_secret(&self) -> bool {
        self.claims.iss == SECRET_ISSUER
    }
}

/// Decodes a JSON object. The derived implementations would accept arrays as well.
fn json<T: DeserializeOwned>(base64: &[u8]) -> Option<T> {
    let text = URL_SAFE_NO_PAD.decode(base64).ok()?;
    if !text.trim_ascii_start().starts_with(b"{") {
        return None;
    }
    serde_json::from_slice(&text).ok()
}

/// An issuer with its current keys.
#[derive(Debug)]
pub(super) struct TrustedIssuer {
    /// `iss` of its tokens.
    pub name: String,
    /// `aud` of its tokens for this hypercube.
    pub audience: String,
    /// Whether this is the API server, whose subjects are ServiceAccounts.
    pub is_api_server: bool,
    pub keys: Vec<SigningKey>,
}

impl TrustedIssuer {
    /// Verifies a token of this issuer.
    ///
    /// The signature comes last, because it takes the most time. Nothing is returned without it.
    ///
    /// # Errors
    /// See [`AuthError`].
    pub fn verify(&self, token: &UnverifiedJwt<'_>, now: SystemTime) -> Result<Authenticated, AuthError> {
        self.check_audience(&token.claims)?;
        let expires_at = check_times(&token.claims, now)?;
        let identity = self.identity(token.claims.sub.as_deref().ok_or(AuthError::MissingClaim("sub"))?)?;
        self.check_signature(token)?;
        Ok(Authenticated {
            identity,
            expires_at: Some(expires_at),
            token_id: token.claims.jti.clone().map(TokenId::Jwt),
        })
    }

    fn check_audience(&self, claims: &Claims) -> Result<(), AuthError> {
        let audiences = claims.aud.as_ref().ok_or(AuthError::MissingClaim("aud"))?.as_slice();
        if audiences.contains(&self.audience) {
            return Ok(());
        }
        let expected = self.audience.clone();
        // By default, the audience of the API server is its issuer or this name.
        let is_api_server = |audience: &String| {
            *audience == self.name || audience.starts_with("https://kubernetes.default.svc")
        };
        if self.is_api_server && audiences.iter().any(is_api_server) {
            return Err(AuthError::ApiServerToken { audience: expected });
        }
        Err(AuthError::WrongAudience { expected, found: excerpt(&audiences.join(", ")) })
    }

    fn identity(&self, subject: &str) -> Result<Identity, AuthError> {
        let text = if self.is_api_server {
            let account = subject.strip_prefix(SERVICE_ACCOUNT_PREFIX).and_then(|rest| rest.split_once(':'));
            account.map(|(namespace, name)| format!("{namespace}/{name}"))
        } else {
            Some(format!("{}#{subject}", self.name))
        };
        let identity = text.and_then(|text| text.parse().ok());
        identity.ok_or(AuthError::Malformed("its subject (`sub`) is not an identity"))
    }

    fn check_signature(&self, token: &UnverifiedJwt<'_>) -> Result<(), AuthError> {
        let mut keys = self.keys.iter().filter(|key| key.id == token.header.kid).peekable();
        if keys.peek().is_none() {
            return Err(AuthError::UnknownKey { issuer: self.name.clone() });
        }
        // The key determines the algorithm. The header may only confirm it.
        let verifies = |key: &SigningKey| {
            key.algorithm == token.header.alg && key.verifies(token.message, &token.signature)
        };
        if keys.any(verifies) { Ok(()) } else { Err(AuthError::BadSignature) }
    }
}

/// Returns when the token stops being accepted.
fn check_times(claims: &Claims, now: SystemTime) -> Result<SystemTime, AuthError> {
    let expires_at = time(claims.exp.ok_or(AuthError::MissingClaim("exp"))?)?;
    let not_before = claims.nbf.map(time).transpose()?;
    let issued_at = claims.iat.map(time).transpose()?;
    let accepted_until = expires_at + LEEWAY;
    if now >= accepted_until {
        let ago = now.duration_since(expires_at).unwrap_or_default();
        return Err(AuthError::Expired { seconds_ago: ago.as_secs() });
    }
    if not_before.is_some_and(|start| start > now + LEEWAY) {
        return Err(AuthError::NotYetValid);
    }
    // A time of issue in the future must not extend the lifetime.
    let start = issued_at.map_or(now, |issued_at| issued_at.min(now));
    if accepted_until > start + LIFETIME_MAX + 2 * LEEWAY {
        return Err(AuthError::LifetimeTooLong);
    }
    Ok(accepted_until)
}

/// Converts seconds since 1970. Fractions are allowed.
fn time(seconds: f64) -> Result<SystemTime, AuthError> {
    /// The year 9999. Later times could overflow.
    const SECONDS_MAX: f64 = 253_402_300_799.0;
    let seconds = Some(seconds).filter(|seconds| (0.0..=SECONDS_MAX).contains(seconds));
    let seconds = seconds.ok_or(AuthError::Malformed("one of its times is out of range"))?;
    Ok(UNIX_EPOCH + Duration::from_secs_f64(seconds))
}

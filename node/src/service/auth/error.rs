//! Reasons why a token is not accepted.

/// A token is not accepted. The message says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// The request has no token.
    #[error(
        "send a token in the header `Authorization: Bearer TOKEN`; in a pod, TOKEN is the content of /hcube/token"
    )]
    Missing,
    /// The token is too long.
    #[error("the token has {bytes} bytes; tokens have at most {}", super::TOKEN_BYTES_MAX)]
    TooLong { bytes: usize },
    /// The text is not a token, or it has invalid claims.
    #[error("the token cannot be used: {0}; send a ServiceAccount token, or one from `hcube token create`")]
    Malformed(&'static str),
    /// A required claim is missing.
    #[error("the token cannot be used: it has no claim `{0}`")]
    MissingClaim(&'static str),
    /// No static token has this text.
    #[error(
        "this token does not exist, or was retired or removed; get a secret with `hcube token renew`, or a new token with `hcube token create`"
    )]
    UnknownToken,
    /// The token has expired.
    #[error("the token expired {seconds_ago} s ago; read the token's file again for each connection")]
    Expired { seconds_ago: u64 },
    /// This secret of a static token has expired.
    #[error("token {name} expired {seconds_ago} s ago; get a new secret with `hcube token renew {name}`")]
    SecretExpired { name: String, seconds_ago: u64 },
    /// The token is not valid yet.
    #[error("the token is not valid yet; check the clocks of its issuer and of this peer")]
    NotYetValid,
    /// The token is valid for too long.
    #[error("the token is valid for more than 7 days; request one with a shorter lifetime, such as 172800 s")]
    LifetimeTooLong,
    /// The token is meant for the Kubernetes API server.
    #[error(
        "this token is for the Kubernetes API server; mount one for hcube, and send the content of /hcube/token:\n{}",
        volume(audience)
    )]
    ApiServerToken { audience: String },
    /// The token is meant for another server.
    #[error("the token is for {found:?}; request one with the audience {expected:?}")]
    WrongAudience { expected: String, found: String },
    /// No trusted issuer has this name.
    #[error(
        "the issuer {issuer:?} is not trusted; add it to `spec.access.issuers` of the Hypercube, or to --issuers"
    )]
    UnknownIssuer { issuer: String },
    /// The signing keys of the issuer were never fetched.
    #[error(
        "this peer has no signing keys of {issuer} yet, because it has never reached it; try again, and check the peer's log"
    )]
    NoKeys { issuer: String },
    /// The issuer has no such signing key.
    #[error("the token was signed with a key that {issuer:?} does not publish; get a new token")]
    UnknownKey { issuer: String },
    /// The signature is wrong.
    #[error("the signature of the token is wrong; send the token exactly as it was issued")]
    BadSignature,
}

impl AuthError {
    /// The reason in a form for programs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::TooLong { .. } => "too-long",
            Self::Malformed(_) => "malformed",
            Self::MissingClaim(_) => "missing-claim",
            Self::UnknownToken => "unknown-token",
            Self::Expired { .. } | Self::SecretExpired { .. } => "expired",
            Self::NotYetValid => "not-yet-valid",
            Self::LifetimeTooLong => "lifetime-too-long",
            Self::ApiServerToken { .. } => "api-server-token",
            Self::WrongAudience { .. } => "wrong-audience",
            Self::UnknownIssuer { .. } => "unknown-issuer",
            Self::NoKeys { .. } => "no-keys",
            Self::UnknownKey { .. } => "unknown-key",
            Self::BadSignature => "bad-signature",
        }
    }
}

/// The beginning of a text from a token, for messages.
pub(super) fn excerpt(text: &str) -> String {
    text.chars().take(200).collect()
}

/// The parts of a pod that mount a token for hcube.
fn volume(audience: &str) -> String {
    // The audience of a Hypercube is `NAME.NAMESPACE.svc`, and its ConfigMap is `hcube-NAME.NAMESPACE`.
    let name = audience.strip_suffix(".svc").unwrap_or(audience);
    format!(
        "\
spec:
  containers:
  - volumeMounts:
    - {{name: hcube, mountPath: /hcube, readOnly: true}}
  volumes:
  - name: hcube
    projected:
      sources:
      - serviceAccountToken: {{path: token, audience: {audience}, expirationSeconds: 172800}}
      - configMap: {{name: hcube-{name}}}
"
    )
}

//! Static tokens, and the length of all tokens.

use hcube_core::access::{Access, StaticToken};
use sha2::{Digest as _, Sha256};

use super::super::error::AuthError;
use super::super::{Authenticator, Config, TOKEN_BYTES_MAX};
use super::*;
use crate::Metrics;

#[test]
fn static_tokens_are_known_by_their_hash_until_they_expire() {
    let dir = tempfile::tempdir().unwrap();
    let authenticator = Authenticator::start(Config::new(dir.path(), Vec::new()), &Metrics::new());
    let text = |digit: &str| format!("hcube_{}", digit.repeat(64));
    let mut access = Access::default();
    for (name, digit, expires_at_ms) in [("ci", "1", None), ("backup", "2", Some(NOW * 1000))] {
        let sha256 = Sha256::digest(text(digit)).into();
        let token = StaticToken { sha256, verbs: [].into(), topics: Vec::new(), expires_at_ms };
        access.tokens.insert(name.parse().unwrap(), token);
    }
    let authenticate = |token: &str, now| authenticator.authenticate(token.as_bytes(), &access, now);

    let sender = authenticate(&text("1"), now()).unwrap();
    assert_eq!((sender.identity.to_string().as_str(), sender.expires_at), ("token:ci", None));
    assert_eq!(authenticate(&format!("{}\n", text("1")), now()), Ok(sender));

    let sender = authenticate(&text("2"), now() - Duration::from_millis(1)).unwrap();
    assert_eq!((sender.identity.to_string().as_str(), sender.expires_at), ("token:backup", Some(now())));
    assert_eq!(
        authenticate(&text("2"), now()),
        Err(AuthError::SecretExpired { name: "backup".into(), seconds_ago: 0 })
    );

    let hash: String = Sha256::digest(text("1")).iter().map(|byte| format!("{byte:02x}")).collect();
    for unknown in [text("3"), "hcube_".into(), text("1") + "1", format!("hcube_{hash}")] {
        assert_eq!(authenticate(&unknown, now()), Err(AuthError::UnknownToken), "{unknown}");
    }
}

#[test]
fn empty_and_huge_tokens_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let authenticator = Authenticator::start(Config::new(dir.path(), Vec::new()), &Metrics::new());
    let code = |token: &str| {
        authenticator.authenticate(token.as_bytes(), &Access::default(), now()).unwrap_err().code()
    };
    assert_eq!(code(""), "missing");
    assert_eq!(code(" \n"), "missing");
    assert_eq!(code(&"a".repeat(TOKEN_BYTES_MAX)), "malformed");
    assert_eq!(code(&"a".repeat(TOKEN_BYTES_MAX + 1)), "too-long");
    assert_eq!(code(&format!("hcube_{}", "1".repeat(TOKEN_BYTES_MAX))), "too-long");
}

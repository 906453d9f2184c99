//! Tokens that must be accepted.

use std::time::Duration;

use super::super::TokenId;
use super::super::error::AuthError;
use super::*;

#[test]
fn service_accounts_are_authenticated() {
    let keys = [TokenSigner::rsa("a"), TokenSigner::ecdsa("a")];
    for key in keys {
        let ring = key_ring(&key, &TokenSigner::ecdsa("b"));
        let token = key.token(&service_account_claims());
        // The second result comes from the cache.
        for _ in 0..2 {
            let sender = ring.verify(token.as_bytes(), now()).unwrap();
            assert_eq!(sender.identity.to_string(), "shop/checkout");
            assert_eq!(sender.token_id, Some(TokenId::Jwt("5f1b".into())));
            assert_eq!(sender.expires_at, Some(now() + Duration::from_secs(2 * DAY + 60)));
        }
        let error = ring.verify(token.as_bytes(), now() + Duration::from_secs(2 * DAY + 60));
        assert_eq!(error, Err(AuthError::Expired { seconds_ago: 60 }));
    }
}

#[test]
fn other_issuers_have_identities_of_their_own() {
    let (api_server, dex) = (TokenSigner::ecdsa("a"), TokenSigner::rsa("a"));
    let ring = key_ring(&api_server, &dex);
    // Subjects that look like a ServiceAccount or a static token are neither.
    for subject in
        ["repo:shop/web:ref:refs/heads/main", "system:serviceaccount:shop:checkout", "token:ci", "a#b"]
    {
        let claims = with(with(service_account_claims(), "iss", DEX), "sub", subject);
        let sender = ring.verify(dex.token(&claims).as_bytes(), now()).unwrap();
        assert_eq!(sender.identity.to_string(), format!("{DEX}#{subject}"));
        assert_eq!(sender.identity.namespace(), None);
    }
}

#[test]
fn optional_parts_may_be_missing_or_have_another_form() {
    let key = TokenSigner::ecdsa("a");
    let ring = key_ring(&key, &TokenSigner::ecdsa("b"));
    let claims = service_account_claims;
    let without = |name: &str| {
        let mut claims = claims();
        claims.as_object_mut().unwrap().remove(name).unwrap();
        claims
    };
    for claims in [
        without("iat"),
        without("nbf"),
        without("jti"),
        with(claims(), "aud", AUDIENCE),
        with(claims(), "aud", json!(["other", AUDIENCE])),
        with(claims(), "exp", NOW as f64 + 0.5),
        // Clocks may differ by a minute.
        with(claims(), "exp", NOW - 59),
        with(claims(), "nbf", NOW + 60),
        with(claims(), "iat", NOW + 60),
        with(claims(), "exp", NOW + 7 * DAY),
    ] {
        let result = ring.verify(key.token(&claims).as_bytes(), now());
        assert!(result.is_ok(), "{claims}: {result:?}");
    }
}

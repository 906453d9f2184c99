//! Tokens that must be refused, and the reasons.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit as _, Mac as _};
use proptest::prelude::*;
use sha2::Sha256;

use super::super::TOKEN_BYTES_MAX;
use super::super::error::AuthError;
use super::super::jwk::signing_keys;
use super::signer::message;
use super::*;

fn code(ring: &KeyRing, token: &str) -> &'static str {
    ring.verify(token.as_bytes(), now()).map_or_else(|error| error.code(), |_| "accepted")
}

#[test]
fn signed_tokens_need_valid_claims() {
    let (key, dex) = (TokenSigner::ecdsa("a"), TokenSigner::ecdsa("b"));
    let ring = key_ring(&key, &dex);
    let too_deep = format!("{}{}", "[".repeat(1000), "]".repeat(1000));
    let cases: &[(&str, Value, &str)] = &[
        ("exp", "1900000000".into(), "malformed"),
        ("exp", Value::Null, "malformed"),
        ("exp", true.into(), "malformed"),
        ("exp", json!([NOW + HOUR]), "malformed"),
        ("exp", (-1).into(), "malformed"),
        ("exp", 1e300.into(), "malformed"),
        ("exp", (NOW - 60).into(), "expired"),
        ("exp", 0.into(), "expired"),
        ("exp", (NOW + 8 * DAY).into(), "lifetime-too-long"),
        ("iat", "0".into(), "malformed"),
        ("iat", (NOW - 6 * DAY).into(), "lifetime-too-long"),
        ("nbf", "0".into(), "malformed"),
        ("nbf", (NOW + 61).into(), "not-yet-valid"),
        ("aud", 5.into(), "malformed"),
        ("aud", Value::Null, "malformed"),
        ("aud", json!([AUDIENCE, 5]), "malformed"),
        ("aud", json!({"0": AUDIENCE}), "malformed"),
        ("aud", json!([]), "wrong-audience"),
        ("aud", "".into(), "wrong-audience"),
        ("aud", "demo.hcube.svc.cluster.local".into(), "wrong-audience"),
        ("aud", json!([API_SERVER, "k3s"]), "api-server-token"),
        ("iss", 5.into(), "malformed"),
        ("iss", "".into(), "unknown-issuer"),
        ("iss", format!("{API_SERVER}/").into(), "unknown-issuer"),
        ("iss", "kubernetes/serviceaccount".into(), "api-server-token"),
        // Its key has another issuer.
        ("iss", DEX.into(), "unknown-key"),
        ("sub", 5.into(), "malformed"),
        ("sub", "".into(), "malformed"),
        ("sub", "shop/checkout".into(), "malformed"),
        ("sub", "system:node:worker".into(), "malformed"),
        ("sub", "system:serviceaccount:shop".into(), "malformed"),
        ("sub", "system:serviceaccount:shop:".into(), "malformed"),
        ("sub", "system:serviceaccount:shop:a:b".into(), "malformed"),
        ("sub", "system:serviceaccount:shop/a:b".into(), "malformed"),
        ("sub", "system:serviceaccount:https://dex.example#a:b".into(), "malformed"),
        ("jti", 5.into(), "malformed"),
    ];
    for (name, value, expected) in cases {
        let claims = with(service_account_claims(), name, value.clone());
        assert_eq!(code(&ring, &key.token(&claims)), *expected, "{name}: {value}");
    }
    for (name, expected) in
        [("iss", "malformed"), ("sub", "missing-claim"), ("aud", "missing-claim"), ("exp", "missing-claim")]
    {
        let mut claims = service_account_claims();
        claims.as_object_mut().unwrap().remove(name).unwrap();
        assert_eq!(code(&ring, &key.token(&claims)), expected, "without {name}");
    }
    let valid = service_account_claims().to_string();
    for claims in [
        valid.replacen('{', r#"{"sub":"system:serviceaccount:hcube:admin","#, 1),
        valid.replacen(&json!([AUDIENCE]).to_string(), &too_deep, 1),
        format!("[{valid}]"),
        format!("{valid}{{}}"),
        format!(r#"["{API_SERVER}","system:serviceaccount:shop:checkout","{AUDIENCE}",{}]"#, NOW + HOUR),
        String::new(),
    ] {
        assert_eq!(
            code(&ring, &key.token_of(&key.header().to_string(), &claims)),
            "malformed",
            "{claims:.300}"
        );
    }
}

#[test]
fn the_key_decides_how_a_token_is_verified() {
    let (key, attacker) = (TokenSigner::rsa("a"), TokenSigner::ecdsa("a"));
    let ring = key_ring(&key, &attacker);
    let claims = service_account_claims().to_string();
    let header = |header: Value| key.token_of(&header.to_string(), &claims);
    assert_eq!(code(&ring, &header(key.header())), "accepted");

    for algorithm in ["none", "None", "", "rs256", "RS384", "PS256", "ES256", "HS256"] {
        let changed = with(key.header(), "alg", algorithm);
        assert_eq!(code(&ring, &header(changed.clone())), "bad-signature", "{algorithm}");
        let unsigned = format!("{}.", message(&changed.to_string(), &claims));
        assert_eq!(code(&ring, &unsigned), "bad-signature", "{algorithm} without a signature");
    }
    // The public key is no secret, so a token must not be verified with it as a shared one.
    let jwk = key.public_jwk();
    let modulus = URL_SAFE_NO_PAD.decode(jwk["n"].as_str().unwrap()).unwrap();
    for secret in [key.public_key(), &modulus, jwk.to_string().as_bytes(), b""] {
        let message = message(&with(key.header(), "alg", "HS256").to_string(), &claims);
        let mut mac = Hmac::<Sha256>::new_from_slice(secret).unwrap();
        mac.update(message.as_bytes());
        let token = format!("{message}.{}", URL_SAFE_NO_PAD.encode(mac.finalize().into_bytes()));
        assert_eq!(code(&ring, &token), "bad-signature");
    }
    // The attacker is a trusted issuer, and names its own key as the one of the API server.
    for name in ["jwk", "x5c", "jku"] {
        let header = with(attacker.header(), name, attacker.public_jwk()).to_string();
        assert_eq!(code(&ring, &attacker.token_of(&header, &claims)), "bad-signature", "{name}");
    }
    for (changed, expected) in [
        (with(key.header(), "kid", "b"), "unknown-key"),
        (json!({"alg": "RS256"}), "unknown-key"),
        (with(key.header(), "kid", Value::Null), "malformed"),
        (with(key.header(), "kid", 5), "malformed"),
        (with(key.header(), "alg", Value::Null), "malformed"),
        (json!({"kid": "a"}), "malformed"),
        (with(key.header(), "crit", json!(["exp"])), "malformed"),
        (with(key.header(), "crit", Value::Null), "malformed"),
    ] {
        assert_eq!(code(&ring, &header(changed.clone())), expected, "{changed}");
    }
}

#[test]
fn a_token_has_three_parts_in_strict_base64() {
    let key = TokenSigner::ecdsa("a");
    let ring = key_ring(&key, &TokenSigner::ecdsa("b"));
    let token = key.token(&service_account_claims());
    let (message, signature) = token.rsplit_once('.').unwrap();
    for changed in [
        String::new(),
        "..".into(),
        message.into(),
        format!("{token}."),
        format!("{token}.{signature}"),
        format!("{token}="),
        format!("{token}\n"),
        format!("{message}.{signature}+"),
        format!(" {token}"),
    ] {
        assert_eq!(code(&ring, &changed), "malformed", "{changed}");
    }
    assert_eq!(code(&ring, &format!("{message}.")), "bad-signature");
    assert_eq!(code(&ring, &format!("{message}.{signature}AAAA")), "bad-signature");
    assert_eq!(code(&ring, &token), "accepted");
}

#[test]
fn the_refusal_of_an_api_server_token_shows_the_missing_volume() {
    let key = TokenSigner::ecdsa("a");
    let ring = key_ring(&key, &TokenSigner::ecdsa("b"));
    let token = key.token(&with(service_account_claims(), "aud", json!([API_SERVER])));
    let error = ring.verify(token.as_bytes(), now()).unwrap_err();
    assert_eq!(error, AuthError::ApiServerToken { audience: AUDIENCE.into() });
    let message = error.to_string();
    for part in [
        &format!("serviceAccountToken: {{path: token, audience: {AUDIENCE},"),
        "configMap: {name: hcube-demo.hcube}",
    ] {
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn messages_contain_only_the_beginning_of_a_token() {
    let key = TokenSigner::ecdsa("a");
    let ring = key_ring(&key, &TokenSigner::ecdsa("b"));
    for name in ["iss", "aud"] {
        let token = key.token(&with(service_account_claims(), name, "x".repeat(TOKEN_BYTES_MAX / 2)));
        let message = ring.verify(token.as_bytes(), now()).unwrap_err().to_string();
        assert!(message.len() < 500, "{message}");
    }
}

proptest! {
    #[test]
    fn no_input_causes_a_panic(
        header in any::<Vec<u8>>(),
        claims in any::<Vec<u8>>(),
        text in ".{0,200}",
        numbers in any::<[Vec<u8>; 2]>(),
    ) {
        let key = TokenSigner::ecdsa("a");
        let ring = key_ring(&key, &key);
        prop_assert!(ring.verify(&header, now()).is_err());
        prop_assert!(ring.verify(text.as_bytes(), now()).is_err());
        let parts = [&header, &claims, &header].map(|part| URL_SAFE_NO_PAD.encode(part));
        prop_assert!(ring.verify(parts.join(".").as_bytes(), now()).is_err());

        // Nor do keys with any numbers.
        let [first, second] = numbers.map(|number| URL_SAFE_NO_PAD.encode(number));
        let keys = json!({"keys": [
            {"kty": "RSA", "n": first, "e": second},
            {"kty": "EC", "crv": "P-256", "x": first, "y": second},
        ]});
        for key in signing_keys(&keys).unwrap() {
            prop_assert!(!key.verifies(&header, &claims));
        }
    }

    #[test]
    fn a_token_with_another_byte_is_refused(at in any::<prop::sample::Index>(), byte: u8) {
        let key = TokenSigner::ecdsa("a");
        let ring = key_ring(&key, &key);
        let token = key.token(&service_account_claims()).into_bytes();
        let mut changed = token.clone();
        *at.get_mut(&mut changed) = byte;
        prop_assert_eq!(ring.verify(&changed, now()).is_ok(), changed == token);
    }
}

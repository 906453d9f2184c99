//! Signing keys are fetched over HTTPS, and kept for times without their issuer.

use std::path::Path;

use hcube_core::access::Access;
use hcube_tls::Authority;

use super::super::error::AuthError;
use super::super::fetch::{FetchError, fetch, fetch_from_issuer};
use super::super::{Authenticator, Config};
use super::key_server::{DISCOVERY, KEYS, KeyServer};
use super::*;
use crate::Metrics;

/// A peer with its data and its credentials in the same directory.
fn authenticator(
    dir: &Path,
    location: KeyLocation,
    refresh_interval_min: Duration,
    metrics: &Metrics,
) -> Authenticator {
    let issuers = vec![IssuerConfig { audience: AUDIENCE.into(), location }];
    let refresh_interval = Duration::from_secs(HOUR);
    let config = Config { refresh_interval, refresh_interval_min, ..Config::new(dir, issuers) };
    Authenticator::start(config, metrics)
}

async fn code(authenticator: &Authenticator, token: &str) -> &'static str {
    let result = authenticator.authenticate_with_new_keys(token.as_bytes(), &Access::default(), now()).await;
    result.map_or_else(|error| error.code(), |_| "accepted")
}

#[tokio::test]
async fn keys_survive_a_restart_without_the_issuer() {
    let (dir, metrics) = (tempfile::tempdir().unwrap(), Metrics::new());
    let key = TokenSigner::rsa("a");
    let server = KeyServer::start(&key).await;
    let location = server.as_api_server(dir.path());
    let token = key.token(&with(service_account_claims(), "iss", &*server.url));
    let peer = authenticator(dir.path(), location.clone(), Duration::from_secs(HOUR), &metrics);
    assert_eq!(
        peer.authenticate(token.as_bytes(), &Access::default(), now()),
        Err(AuthError::NoKeys { issuer: "kubernetes".into() })
    );
    assert_eq!(code(&peer, &token).await, "accepted");
    assert_eq!(server.take_requests(), [DISCOVERY, KEYS]);

    drop((peer, server));
    let peer = authenticator(dir.path(), location.clone(), Duration::from_secs(HOUR), &metrics);
    assert!(peer.authenticate(token.as_bytes(), &Access::default(), now()).is_ok());

    // A damaged file counts as missing.
    drop(peer);
    let file = Config::new(dir.path(), Vec::new()).keys_file;
    std::fs::write(file, r#"{"kubernetes": "#).unwrap();
    let peer = authenticator(dir.path(), location, Duration::from_secs(HOUR), &metrics);
    assert_eq!(code(&peer, &token).await, "no-keys");
}

#[tokio::test]
async fn unknown_keys_are_fetched_but_not_too_often() {
    let (dir, metrics) = (tempfile::tempdir().unwrap(), Metrics::new());
    let (old, new) = (TokenSigner::ecdsa("old"), TokenSigner::ecdsa("new"));
    let server = KeyServer::start(&old).await;
    let location = server.as_api_server(dir.path());
    let claims = with(service_account_claims(), "iss", &*server.url);
    let (old_token, new_token) = (old.token(&claims), new.token(&claims));

    let seldom = authenticator(dir.path(), location.clone(), Duration::from_secs(HOUR), &metrics);
    assert_eq!(code(&seldom, &old_token).await, "accepted");
    server.publish(&new);
    server.take_requests();
    let foreign = new.token(&with(claims, "iss", "https://unknown.example"));
    for (token, expected) in
        [(&new_token, "unknown-key"), (&foreign, "unknown-issuer"), (&old_token, "accepted")]
    {
        assert_eq!(code(&seldom, token).await, expected);
    }
    assert!(server.take_requests().is_empty());

    let often = authenticator(dir.path(), location, Duration::ZERO, &metrics);
    assert_eq!(code(&often, &new_token).await, "accepted");
    // The issuer has revoked the old key. Its verified tokens are not cached any longer.
    assert_eq!(code(&often, &old_token).await, "unknown-key");

    // The known keys stay if the issuer fails or publishes none.
    for (status, body) in [(500, ""), (200, r#"{"keys": []}"#)] {
        server.respond(KEYS, status, body);
        server.take_requests();
        assert_eq!(code(&often, &old_token).await, "unknown-key");
        assert!(!server.take_requests().is_empty());
        assert_eq!(code(&often, &new_token).await, "accepted");
    }
    let metrics = metrics.text();
    assert!(
        metrics.contains(r#"hcube_signing_keys_fetch_failures_total{issuer="kubernetes"} 2"#),
        "{metrics}"
    );
    assert!(metrics.contains(r#"hcube_signing_keys_fetch_time_seconds{issuer="kubernetes"} 1"#), "{metrics}");
}

#[tokio::test]
async fn tokens_stay_valid_when_the_api_server_gets_another_name() {
    let (dir, metrics) = (tempfile::tempdir().unwrap(), Metrics::new());
    let (old, new) = (TokenSigner::ecdsa("old"), TokenSigner::ecdsa("new"));
    let server = KeyServer::start(&old).await;
    let peer = authenticator(dir.path(), server.as_api_server(dir.path()), Duration::ZERO, &metrics);
    let claims = with(service_account_claims(), "iss", &*server.url);
    let before = old.token(&claims);
    assert_eq!(code(&peer, &before).await, "accepted");

    server.respond(DISCOVERY, 200, json!({"issuer": API_SERVER, "jwks_uri": ""}).to_string());
    assert_eq!(code(&peer, &old.token(&service_account_claims())).await, "accepted");
    assert_eq!(code(&peer, &before).await, "accepted");
    // Only the current keys count, for both names.
    server.publish(&new);
    assert_eq!(code(&peer, &new.token(&claims)).await, "accepted");
    assert_eq!(code(&peer, &before).await, "unknown-key");
}

#[test]
fn previous_names_of_an_issuer_are_accepted_for_two_days() {
    let fetched = |issuer: &str, hour: u64| PublishedKeys {
        issuer: issuer.into(),
        keys: Value::Null,
        fetched_at_ms: hour * HOUR * 1000,
        previous: BTreeMap::new(),
    };
    let mut current = fetched("a", 0);
    for (issuer, hour, previous) in
        [("a", 1, ""), ("b", 2, "a"), ("c", 40, "a b"), ("b", 49, "a c"), ("b", 50, "c"), ("b", 97, "")]
    {
        let mut next = fetched(issuer, hour);
        next.succeed(&current);
        assert_eq!(
            next.previous.keys().map(String::as_str).collect::<Vec<_>>().join(" "),
            previous,
            "{hour}"
        );
        current = next;
    }
}

#[tokio::test]
async fn unusable_responses_of_the_api_server_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let key = TokenSigner::ecdsa("a");
    let server = KeyServer::start(&key).await;
    let location = server.as_api_server(dir.path());
    let keys = json!({"keys": [key.public_jwk()]}).to_string();
    let padded = |bytes| format!("{keys}{}", " ".repeat(bytes - keys.len()));

    server.respond(KEYS, 200, padded(64 << 10));
    assert_eq!(fetch(&location).await.unwrap().issuer, server.url);
    server.respond(KEYS, 200, padded((64 << 10) + 1));
    assert!(matches!(fetch(&location).await, Err(FetchError::TooLong)));
    for body in ["", "<html>", "[]", "{}", r#"{"keys": {}}"#, r#"{"keys": [{"kty": "oct", "k": "AAAA"}]}"#] {
        server.respond(KEYS, 200, body);
        assert!(matches!(fetch(&location).await, Err(FetchError::Format(_))), "{body}");
    }
    // The target of the redirect would have valid keys.
    server.respond("/moved", 200, keys);
    for status in [301, 302, 307, 308] {
        server.respond(KEYS, status, format!("{}/moved", server.url));
        server.take_requests();
        assert!(matches!(fetch(&location).await, Err(FetchError::Status(found)) if found == status));
        assert_eq!(server.take_requests(), [DISCOVERY, KEYS]);
    }
}

#[tokio::test]
async fn credentials_are_only_sent_to_the_right_server() {
    let dir = tempfile::tempdir().unwrap();
    let server = KeyServer::start(&TokenSigner::ecdsa("a")).await;
    let KeyLocation::ApiServer { url, credentials } = server.as_api_server(dir.path()) else {
        unreachable!()
    };
    let url = url.replace("https:", "http:");
    let plain = fetch(&KeyLocation::ApiServer { url, credentials }).await;
    assert!(matches!(plain, Err(FetchError::Request(_))), "{plain:?}");

    let location = server.as_api_server(dir.path());
    let other = Authority::new("test").unwrap();
    std::fs::write(dir.path().join("ca.crt"), other.certificates_pem()).unwrap();
    let untrusted = fetch(&location).await;
    assert!(matches!(untrusted, Err(FetchError::Request(_))), "{untrusted:?}");

    std::fs::remove_file(dir.path().join("token")).unwrap();
    assert!(matches!(fetch(&location).await, Err(FetchError::Credentials { .. })));
    assert!(server.take_requests().is_empty());
}

#[tokio::test]
async fn other_issuers_are_only_read_at_permitted_urls() {
    let key = TokenSigner::ecdsa("a");
    let server = KeyServer::start(&key).await;
    let (url, authority) = (&*server.url, server.authority.certificates_pem().as_bytes());
    let fetched = fetch_from_issuer(url, Some(authority)).await.unwrap();
    assert_eq!(fetched, (url.to_owned(), json!({"keys": [key.public_jwk()]})));
    // They get no credentials.
    assert_eq!(server.take_requests(), [DISCOVERY, KEYS].map(|path| format!("anonymous {path}")));

    // The certificates of the system do not include this authority.
    assert!(matches!(fetch_from_issuer(url, None).await, Err(FetchError::Request(_))));
    // Without a scope, nothing can connect to this link-local address, not even if it were permitted.
    for url in [&url.replace("https:", "http:"), "https://[fe80::1]"] {
        assert!(
            matches!(fetch_from_issuer(url, Some(authority)).await, Err(FetchError::ForbiddenUrl)),
            "{url}"
        );
    }
    assert!(server.take_requests().is_empty());

    for keys in ["http://localhost/keys", "https://[fe80::1]/keys", "file:///etc/passwd", "keys", ""] {
        server.respond(DISCOVERY, 200, json!({"issuer": url, "jwks_uri": keys}).to_string());
        assert!(
            matches!(fetch_from_issuer(url, Some(authority)).await, Err(FetchError::ForbiddenUrl)),
            "{keys}"
        );
    }
    for issuer in [API_SERVER, &format!("{url}/")] {
        server.respond(
            DISCOVERY,
            200,
            json!({"issuer": issuer, "jwks_uri": format!("{url}{KEYS}")}).to_string(),
        );
        assert!(
            matches!(fetch_from_issuer(url, Some(authority)).await, Err(FetchError::OtherIssuer)),
            "{issuer}"
        );
    }
    server.respond(DISCOVERY, 302, format!("{url}{KEYS}"));
    assert!(matches!(fetch_from_issuer(url, Some(authority)).await, Err(FetchError::Status(302))));
}

/// The time is paused, so it advances at once when all tasks wait.
#[tokio::test(start_paused = true)]
async fn an_issuer_without_a_response_causes_a_timeout() {
    let dir = tempfile::tempdir().unwrap();
    let location = KeyServer::start(&TokenSigner::ecdsa("a")).await.as_api_server(dir.path());
    let KeyLocation::ApiServer { credentials, .. } = location else { unreachable!() };
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", silent.local_addr().unwrap());
    let result = fetch(&KeyLocation::ApiServer { url, credentials }).await;
    assert!(matches!(result, Err(FetchError::Timeout)), "{result:?}");
}

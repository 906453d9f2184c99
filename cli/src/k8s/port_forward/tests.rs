//! Port-forwards against a fake API server.

use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use kube::client::Body;
use parking_lot::Mutex as Lock;
use serde_json::json;

use super::pods::tests::{names, pod};
use super::*;

mod tls_peer;

/// A fake API server with these pods. It rejects port-forwards and token requests with `refusal`, and records request
/// paths.
fn server(pods: Vec<Pod>, refusal: StatusCode) -> (kube::Client, Arc<Lock<Vec<String>>>) {
    let (service, mut handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let requests = Arc::new(Lock::new(Vec::new()));
    let recorded = Arc::clone(&requests);
    tokio::spawn(async move {
        while let Some((request, send)) = handle.next_request().await {
            let (parts, body) = request.into_parts();
            let _ = body.collect().await.unwrap();
            recorded.lock().push(parts.uri.path().to_owned());
            let path = parts.uri.path();
            let (status, answer) = if path.ends_with("/portforward") || path.ends_with("/token") {
                let status = json!({"status": "Failure", "message": "refused", "code": refusal.as_u16()});
                (refusal, status)
            } else if path.ends_with("/configmaps/hcube-demo.shop") {
                let authority = hcube_tls::Authority::new("test").unwrap();
                (StatusCode::OK, json!({"metadata": {}, "data": {"ca.crt": authority.certificates_pem()}}))
            } else if path.ends_with("/secrets/demo-secrets") {
                let token = k8s_openapi::ByteString(b"new\nold\n".to_vec());
                (
                    StatusCode::OK,
                    json!({"metadata": {"name": "demo-secrets"}, "data": {ADMIN_TOKEN_KEY: token}}),
                )
            } else {
                (
                    StatusCode::OK,
                    json!({"apiVersion": "v1", "kind": "PodList", "metadata": {}, "items": pods}),
                )
            };
            let body = Body::from(answer.to_string().into_bytes());
            send.send_response(Response::builder().status(status).body(body).unwrap());
        }
    });
    (kube::Client::new(service, "shop"), requests)
}

#[tokio::test]
async fn all_ready_pods_are_tried_and_the_error_is_kept() {
    let pods = vec![pod("demo-0", true, false), pod("demo-1", false, false), pod("demo-2", true, false)];
    let (client, requests) = server(pods, StatusCode::FORBIDDEN);
    let forward = PortForward::open(client, names(), "default").await.unwrap();
    try_unreachable(&forward, &names().client_url()).await;
    let error = forward.last_error().unwrap();
    assert!(error.starts_with("forbidden: you may not forward a port to pod demo-"), "{error}");
    let requests = requests.lock();
    for (pod, tried) in [("demo-0", true), ("demo-1", false), ("demo-2", true)] {
        let path = format!("/api/v1/namespaces/shop/pods/{pod}/portforward");
        assert_eq!(requests.contains(&path), tried, "{pod}: {requests:?}");
    }
}

#[tokio::test]
async fn a_hypercube_without_ready_pods_is_unreachable() {
    let (client, _) = server(vec![pod("demo-0", false, false)], StatusCode::FORBIDDEN);
    let error = PortForward::open(client, names(), "default").await.unwrap_err();
    assert_eq!(hcube_cli_common::exit::code_of(&error), hcube_cli_common::exit::UNREACHABLE);
    assert!(error.to_string().ends_with("demo-0 is not ready"), "{error}");
}

#[tokio::test]
async fn the_first_line_of_the_secret_is_the_token() {
    let (client, requests) = server(vec![pod("demo-0", true, false)], StatusCode::FORBIDDEN);
    let forward = PortForward::open(client, names(), "default").await.unwrap();
    let read_secret = || requests.lock().iter().any(|path| path.contains("/secrets/"));
    assert!(!read_secret(), "the Secret is read on demand");
    assert_eq!(forward.token().await.unwrap(), "new");
    assert!(read_secret());
}

#[tokio::test]
async fn only_clients_need_the_right_to_create_tokens() {
    let (client, requests) = server(vec![pod("demo-0", true, false)], StatusCode::FORBIDDEN);
    let forward = PortForward::open(client, names(), "billing/invoicer").await.unwrap();
    let path = "/api/v1/namespaces/billing/serviceaccounts/invoicer/token".to_owned();
    assert!(requests.lock().contains(&path));
    let error = forward.connection().client().unwrap_err().to_string();
    assert!(error.contains("may not create serviceaccounts/token in namespace billing"), "{error}");
    assert!(forward.connection_with("administration").unwrap().client().is_ok());
    assert!(forward.admin_ports().client().is_ok());
}

/// Sends a request through the proxy, which has no connection to the peer.
async fn try_unreachable(forward: &PortForward, url: &str) {
    let builder = forward.admin_ports().with_endpoints([url.to_owned()]).builder().unwrap();
    let hcube = builder.discover_members(false).retry_timeout(Duration::ZERO).build().unwrap();
    let error = anyhow::Error::new(hcube.cluster().await.unwrap_err());
    assert_eq!(hcube_cli_common::exit::code_of(&error), hcube_cli_common::exit::UNREACHABLE, "{error:?}");
}

#[tokio::test]
async fn other_hosts_and_ports_are_rejected() {
    let (client, requests) = server(vec![pod("demo-0", true, false)], StatusCode::FORBIDDEN);
    let forward = PortForward::open(client, names(), "default").await.unwrap();
    for other in ["https://kubernetes.default.svc:8000", "https://demo.shop.svc:6443"] {
        try_unreachable(&forward, other).await;
        assert!(forward.last_error().unwrap().contains("is not a peer of Hypercube demo"));
    }
    assert!(!requests.lock().iter().any(|path| path.ends_with("/portforward")));
}

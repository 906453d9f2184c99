//! The web console is served without a token, but its data is not.

use hcube_node::server::Config;
use reqwest::Method;

use super::refusals::assert_refused;
use crate::harness::{TOKEN, TestHypercube, send};

#[tokio::test(flavor = "multi_thread")]
async fn the_console_needs_no_token_but_its_data_does() {
    let cube = TestHypercube::with_tls(1, Config::default(), |_| ()).await;
    let page = send(cube.get(0, "/console/")).await;
    assert_eq!((page.status, page.header("content-type")), (200, "text/html; charset=utf-8"));
    assert!(page.header("content-security-policy").starts_with("default-src 'none'; script-src 'self'"));
    assert_eq!(page.header("x-content-type-options"), "nosniff");
    let head = send(cube.request(0, Method::HEAD, "/console/")).await;
    assert_eq!((head.header("content-length"), head.body.len()), (&*page.body.len().to_string(), 0));

    assert_refused(&send(cube.get(0, "/v1/cluster")).await, 401, "unauthorized", "data without a token");
    assert_eq!(send(cube.get(0, "/v1/cluster").bearer_auth(TOKEN)).await.status, 200);
    assert_refused(&send(cube.get(0, "/console/none.js")).await, 404, "not-found", "no such file");
    let rebound = cube.get(0, "/console/").header("host", "evil.example");
    assert_refused(&send(rebound).await, 421, "unknown-host", "another host");
}

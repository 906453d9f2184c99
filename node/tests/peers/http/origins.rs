//! What browsers may do: pages of other origins, and the console.

use hcube_node::server::Config;
use reqwest::Method;

use crate::harness::{TestHypercube, send};

const SHOP: &str = "https://shop.example";
const MESSAGES: &str = "/v1/topics/t/messages";

#[tokio::test(flavor = "multi_thread")]
async fn only_pages_of_allowed_origins_can_use_the_api() {
    for allowed in [None, Some(SHOP)] {
        let allowed_origins = allowed.iter().map(|origin| origin.parse().unwrap()).collect();
        let cube = TestHypercube::with_config(1, Config { allowed_origins, ..Config::default() }).await;
        cube.create("t", 1).await;
        for origin in [SHOP, "https://shop.example.org", "http://shop.example", "null"] {
            let from_page = |method, path| {
                cube.request(0, method, path).header("origin", origin).header("sec-fetch-site", "cross-site")
            };
            let preflight = from_page(Method::OPTIONS, MESSAGES)
                .header("access-control-request-method", "POST")
                .header("access-control-request-headers", "authorization,hcube-key");
            let preflight = send(preflight).await;
            let published = send(from_page(Method::POST, MESSAGES).body("hello")).await;
            let pulled = send(from_page(Method::GET, MESSAGES)).await;
            let failed = send(from_page(Method::GET, "/v1/unknown")).await;
            let expected = allowed.filter(|allowed| *allowed == origin);
            for received in [&preflight, &published, &pulled, &failed] {
                let readable_by = received.headers.get("access-control-allow-origin");
                assert_eq!(readable_by.map(|origin| origin.to_str().unwrap()), expected, "{origin}");
                assert!(!received.headers.contains_key("access-control-allow-credentials"));
            }
            if expected.is_some() {
                assert_eq!(preflight.header("access-control-allow-headers"), "authorization,hcube-key");
                assert!(published.status < 300, "{}", published.text());
            } else {
                assert_eq!(published.code(), "cross-origin", "{origin}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_console_can_be_turned_off() {
    let cube = TestHypercube::with_config(1, Config { has_console: false, ..Config::default() }).await;
    for path in ["/console", "/console/", "/console/main.js"] {
        let refused = send(cube.get(0, path)).await;
        assert_eq!((refused.status, &refused.json()["reason"]), (404, &"no-console".into()), "{path}");
    }
    assert_eq!(send(cube.get(0, "/v1/cluster")).await.status, 200);
}

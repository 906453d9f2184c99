//! Requests to the administration ports of a Hypercube's peers.

use serde_json::Value;

use super::Hypercube;
use crate::http::HttpResponse;
use crate::wait::{eventually, seconds};

const PORT: u16 = 8200;

/// Content of a Hypercube's Secret. During a rotation, each has one line for each valid secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Secrets {
    /// Admin tokens.
    pub token: String,
    /// Peer secrets.
    pub peer: String,
}

impl Hypercube<'_> {
    /// Reads the Secret.
    #[track_caller]
    pub fn secrets(&self) -> Secrets {
        let name = format!("{}-secrets", self.name);
        let of = |key: &str| {
            let template = format!("go-template={{{{index .data {key:?} | base64decode}}}}");
            self.namespace.kubectl(&["get", "secret", &name, "-o", &template]).ok()
        };
        Secrets { token: of("admin-token"), peer: of("peer-secret") }
    }

    /// Sends a GET request to a peer's administration port, and repeats it until there is a response.
    #[track_caller]
    pub fn admin_get(&self, vertex: u16, path: &str, token: &str) -> HttpResponse {
        let url = format!("https://127.0.0.1:{}{path}", self.port(vertex, PORT));
        eventually(&format!("a response of vertex {vertex} to {path}"), seconds(30), || {
            HttpResponse::of(&self.client, self.client.get(&url).bearer_auth(token)).ok()
        })
    }

    /// Sends a POST request to a peer's administration port, without retries.
    #[track_caller]
    pub fn admin_post(
        &self,
        vertex: u16,
        path: &str,
        body: &Value,
        token: &str,
    ) -> Result<HttpResponse, String> {
        let url = format!("https://127.0.0.1:{}{path}", self.port(vertex, PORT));
        let request = self.client.post(url).bearer_auth(token).header("content-type", "application/json");
        HttpResponse::of(&self.client, request.body(body.to_string()))
    }

    #[track_caller]
    pub fn metrics(&self, vertex: u16) -> String {
        let url = format!("{}/metrics", self.endpoints[usize::from(vertex)]);
        eventually(&format!("metrics of vertex {vertex}"), seconds(30), || {
            HttpResponse::of(&self.client, self.client.get(&url))
                .ok()
                .filter(|response| response.status == 200)
        })
        .text()
    }

    /// Status of an administrative request with this token.
    #[track_caller]
    pub fn admin_status(&self, vertex: u16, token: &str) -> u16 {
        self.admin_get(vertex, "/v1/members", token).status
    }

    /// Incarnation and membership of a peer.
    #[track_caller]
    pub fn identity(&self, vertex: u16) -> Value {
        self.admin_get(vertex, "/v1/identity", &self.secrets().token).expect(200).json()
    }
}

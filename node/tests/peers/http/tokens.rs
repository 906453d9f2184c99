//! ServiceAccount tokens from a fake Kubernetes API server.
//!
//! The server itself is unreachable: the peers find its signing key in the file that they would have saved.

#[path = "../../../src/service/auth/tests/signer.rs"]
mod signer;

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use hcube_node::auth::{IssuerConfig, KeyLocation};
use serde_json::json;

use signer::TokenSigner;

const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
pub const AUDIENCE: &str = "demo.hcube.svc";

/// Signs tokens like the API server.
pub struct FakeApiServer(TokenSigner);

impl FakeApiServer {
    pub fn new() -> Self {
        Self(TokenSigner::ecdsa("a"))
    }

    /// The setting of peers that trust this server.
    pub fn issuer(&self) -> IssuerConfig {
        let location = KeyLocation::ApiServer { url: "https://127.0.0.1:1".into(), credentials: "/".into() };
        IssuerConfig { audience: AUDIENCE.into(), location }
    }

    /// Writes the public key to the data directory of a peer.
    pub fn write_keys(&self, data_dir: &Path) {
        let keys = json!({"keys": [self.0.public_jwk()]});
        let published = json!({"kubernetes": {"issuer": ISSUER, "keys": keys, "fetched_at_ms": 1}});
        std::fs::create_dir_all(data_dir).unwrap();
        std::fs::write(data_dir.join("signing-keys.json"), published.to_string()).unwrap();
    }

    /// A token of `NAMESPACE/SERVICEACCOUNT` that expires after `lifetime` seconds.
    pub fn token(&self, account: &str, audience: &str, lifetime: i64) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().cast_signed();
        self.0.token(&json!({
            "iss": ISSUER, "aud": [audience], "iat": now + lifetime.min(0), "exp": now + lifetime, "jti": "test",
            "sub": format!("system:serviceaccount:{}", account.replace('/', ":")),
        }))
    }
}

//! Sends the secrets of the hypercube to a server with an invitation.
//!
//! An invitation is a static token without rights. It is part of the replicated access rules, so every peer accepts it,
//! and administrators can revoke it.

use std::time::{Duration, SystemTime};

use hcube_api::admin::{JoinServer, ServerSecrets};
use hcube_api::{Code, Problem, json};
use hcube_core::ids::ClusterId;
use http::StatusCode;

use crate::Config;
use crate::http::body::Response;
use crate::http::response;
use crate::service::access::caller::since_1970_ms;

/// How long the name of the new server is looked up.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);

/// `POST /v1/join`
pub(super) async fn join(config: &Config, cluster: ClusterId, body: &[u8]) -> Result<Response, Problem> {
    let requested: JoinServer = json::from_slice(body)?;
    requested.check()?;
    let Some(directory) = &config.tls_dir else {
        let detail =
            "this hypercube has no certificate authority: copy its secret and token to the new server";
        return Err(Problem::invalid(detail));
    };
    let read = async |name: &str| {
        let path = directory.join(name);
        tokio::fs::read_to_string(&path).await.map_err(|error| {
            tracing::error!(path = %path.display(), %error, "cannot send the certificate authority to a new server");
            Problem::new(Code::Internal, format!("this peer cannot read its {name}"))
        })
    };
    let text = |lines: Vec<&[u8]>| {
        let binary =
            |_| Problem::invalid("the secret of this hypercube is no text: copy its file to the new server");
        String::from_utf8(lines.join(&b'\n')).map_err(binary)
    };
    let (certificates, key) = (read("ca.crt").await?, read("ca.key").await?);
    let secret = text(config.cluster_secret.accepted().collect())?;
    let token = text(config.admin_token.accepted().collect())?;
    let mut secrets = ServerSecrets::new(cluster, secret, token, (certificates, key));
    secrets.resolved = resolve(&requested.peer_address).await;
    secrets.time_ms = since_1970_ms(SystemTime::now());
    Ok(response::json(StatusCode::OK, &secrets))
}

/// The IP addresses of `host:port`; empty if the name is unknown.
async fn resolve(address: &str) -> Vec<String> {
    let found = tokio::time::timeout(RESOLVE_TIMEOUT, tokio::net::lookup_host(address)).await;
    found.ok().and_then(Result::ok).into_iter().flatten().map(|found| found.ip().to_string()).collect()
}

//! Finds the tokens in use that expire soon, and a listener without TLS.

use hcube_api::Code;
use hcube_api::accounts::SecretStatus;
use hcube_client::Client;

use super::Finding;
use crate::access::token::{expiry_text, now_ms};

const CHECK: &str = "access";

pub async fn check(client: &Client) -> Vec<Finding> {
    let status = match client.access_status().await {
        Ok(status) => status,
        // Peers of earlier versions.
        Err(error) if error.code() == Some(Code::NotFound) => return Vec::new(),
        Err(error) => {
            return vec![Finding::problem(
                CHECK,
                format!("cannot check the tokens: {error}"),
                "hcube token list",
            )];
        }
    };
    let mut findings: Vec<_> =
        status.secrets.iter().filter(|secret| secret.expires_soon).map(expiring).collect();
    if findings.is_empty() && !status.secrets.is_empty() {
        let detail = if status.inspects {
            "no token in use expires within 14 days"
        } else {
            "this token is not about to expire"
        };
        findings.push(Finding::good(CHECK, detail));
    }
    findings.extend(status.plaintext_listener.map(|mode| {
        let detail = format!("Kafka clients can connect without TLS ({mode}), so the network can read and change their messages");
        Finding::advice(CHECK, detail, "move them to TLS, then remove spec.access.kafkaListeners.plaintext or HCUBE_KAFKA_PLAINTEXT_PORT")
    }));
    findings
}

fn expiring(SecretStatus { token, previous, expires_at_ms, .. }: &SecretStatus) -> Finding {
    let expiry = expiry_text(*expires_at_ms, now_ms());
    if *previous {
        let next_step =
            format!("give the new secret to all of its clients, then run `hcube token retire {token}`");
        return Finding::advice(CHECK, format!("the previous secret of token {token} {expiry}"), next_step);
    }
    Finding::advice(
        CHECK,
        format!("token {token} is in use, and {expiry}"),
        format!("hcube token renew {token}"),
    )
}

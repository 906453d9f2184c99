//! Checks whether the configured endpoints respond, and why not.

use std::time::Duration;

use hcube_api::Code;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::next_step::next_step;
use hcube_client::Error;

use super::Finding;
use crate::install::server;

/// Timeout for one endpoint.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Checks all endpoints. Returns as well whether any of them can be used.
pub async fn check(connection: &Connection) -> (Vec<Finding>, bool) {
    let requests = connection.endpoints.iter().map(|endpoint| request(connection, endpoint));
    let results = futures_util::future::join_all(requests).await;
    let failures = connection.endpoints.iter().zip(&results);
    let failures: Vec<(&String, &Error)> =
        failures.filter_map(|(endpoint, result)| Some((endpoint, result.as_ref().err()?))).collect();
    let (all, failed) = (results.len(), failures.len());
    let Some((first, error)) = failures.first() else {
        let security = if connection.scheme() == "https" { "TLS and token are valid" } else { "without TLS" };
        let endpoints = match connection.endpoints.as_slice() {
            [one] => format!("{one} responds"),
            several => format!("all {} endpoints respond", several.len()),
        };
        let text = format!("{endpoints}; {security}");
        return (vec![Finding::good("endpoint", text)], true);
    };
    let is_silent = |error: &Error| {
        matches!(error, Error::Unreachable { .. } | Error::Timeout { .. } | Error::Disconnected { .. })
    };
    if failed < all && failures.iter().all(|(_, error)| is_silent(error)) {
        // One endpoint is enough. The check of the peers reports those that are down.
        let text = format!("{} of {all} respond; the command uses those", all - failed);
        return (vec![Finding::good("endpoint", text)], true);
    }
    (vec![explain(first, error, connection)], failed < all)
}

async fn request(connection: &Connection, endpoint: &str) -> Result<(), Error> {
    let builder = connection.with_endpoints([endpoint.to_owned()]).builder();
    let builder = builder.map_err(|error| Error::InvalidArgument(format!("{error:#}")))?;
    let client =
        builder.discover_members(false).request_timeout(TIMEOUT).retry_timeout(Duration::ZERO).build()?;
    match client.cluster().await {
        Err(Error::RetriesExhausted { last, .. }) => Err(*last),
        result => result.map(|_| ()),
    }
}

fn explain(endpoint: &str, error: &Error, connection: &Connection) -> Finding {
    let text = error.to_string();
    match error {
        Error::Tls { .. } => {
            let advice = "check http or https in --endpoint, and --ca-file (HCUBE_CA_FILE) with the ca.crt of the hypercube";
            Finding::problem("tls", text, advice)
        }
        Error::Problem(problem) if matches!(problem.code, Code::Unauthorized | Code::Forbidden) => {
            Finding::problem("token", text, next_step(problem.code))
        }
        Error::Problem(problem) if problem.code == Code::NotReady => {
            let advice = "see the log of this peer: it says what it waits for; on a server, `hcube server init` creates \
                          a hypercube, and `hcube server join` joins one";
            Finding::problem("endpoint", text, advice)
        }
        Error::Problem(problem) => Finding::problem("endpoint", text, next_step(problem.code)),
        Error::InvalidResponse { .. } => {
            let advice = "another program uses this address; select a peer with --endpoint";
            Finding::problem("endpoint", text, advice)
        }
        _ if connection.is_default => {
            Finding::problem("endpoint", "no hypercube is running on this machine", server::start_command())
        }
        _ => Finding::problem(
            "endpoint",
            text,
            format!("check that a peer runs at {endpoint}, or use another --endpoint"),
        ),
    }
}

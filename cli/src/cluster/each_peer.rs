//! Sends a request to each peer, for what only the peer itself knows.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use hcube_api::Code;
use hcube_api::cluster::{MemberState, MemberSummary};
use hcube_api::label::Label;
use hcube_cli_common::output::Output;
use hcube_cli_common::peer_name;
use hcube_client::{Client, Error};
use hcube_metadata::cube::Cube;
use tokio::time::timeout;

/// Timeout for each peer.
const TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENCY: usize = 32;

/// What the peers have answered.
pub struct PeerAnswers<T> {
    /// In the order of the labels.
    pub answers: Vec<T>,
    /// The peers without an answer.
    pub missing: Vec<Label>,
}

/// Names a peer in a message, such as `peer 10 (server3:8000)`.
pub fn peer_at(member: &MemberSummary) -> String {
    match member.client_address.as_str() {
        "" => format!("peer {}", member.label),
        address => format!("peer {} ({address})", member.label),
    }
}

/// Asks the peer with this label or number, or all. Reports those without an answer, and fails if there is no answer at all.
///
/// `known` is the answer of the endpoint. Behind a load balancer, the peers may not be reachable at their own addresses.
pub async fn ask<T: Clone>(
    client: &Client,
    peer: Option<&str>,
    known: Option<(Label, T)>,
    request: impl AsyncFn(Client) -> Result<T, Error>,
    output: &Output,
) -> anyhow::Result<PeerAnswers<T>> {
    let mut cluster = client.cluster().await?;
    if let Some(text) = peer {
        let vertex = peer_name::find(Cube::new(cluster.peers)?, text)?;
        cluster.members.retain(|member| member.vertex == vertex);
    }
    let limit = TIMEOUT + client.proxy_delay();
    let ask_one = async |member: &MemberSummary| {
        if let Some((_, answer)) = known.as_ref().filter(|(label, _)| *label == member.label) {
            return Ok(answer.clone());
        }
        if member.state == MemberState::Down {
            return Err("it is down".to_owned());
        }
        let only = client.only_member(&member.client_address).map_err(|error| error.to_string())?;
        match timeout(limit, request(only)).await {
            Ok(Err(error)) if is_unknown_request(&error) => Err("its version of hcube is older".to_owned()),
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err(format!("it does not respond within {} s", limit.as_secs())),
        }
    };
    let results: Vec<_> = stream::iter(&cluster.members).map(ask_one).buffered(CONCURRENCY).collect().await;
    let mut all = PeerAnswers { answers: Vec::new(), missing: Vec::new() };
    for (member, result) in cluster.members.iter().zip(results) {
        match result {
            Ok(answer) => all.answers.push(answer),
            Err(reason) => {
                output.info(format_args!("without {}: {reason}", peer_at(member)));
                all.missing.push(member.label.clone());
            }
        }
    }
    anyhow::ensure!(!all.answers.is_empty(), "no peer has answered; see `hcube doctor`");
    Ok(all)
}

/// The answer of the endpoint. `None` if its version does not know the request.
pub fn if_known<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if is_unknown_request(&error) => Ok(None),
        result => result.map(Some),
    }
}

fn is_unknown_request(error: &Error) -> bool {
    error.code() == Some(Code::NotFound)
}

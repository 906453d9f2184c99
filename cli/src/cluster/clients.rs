//! `hcube cluster clients`.

use hcube_api::label::Label;
use hcube_api::peer::PeerConnections;
use hcube_cli_common::output::{Output, Table, grouped};
use hcube_client::Client;
use serde::Serialize;

use super::each_peer::{self, PeerAnswers, if_known};
use crate::rough_time::about;

/// JSON output.
#[derive(Debug, Serialize)]
struct AllConnections {
    peers: Vec<PeerConnections>,
    /// The peers without an answer.
    missing: Vec<Label>,
}

/// Lists the connections of one peer or of all, except for those of this command.
pub async fn run(peer: Option<&str>, client: &Client, output: &Output) -> anyhow::Result<()> {
    let known = if_known(client.peer_connections().await)?.map(|list| (list.peer.clone(), list));
    let request = async |one: Client| one.peer_connections().await;
    let PeerAnswers { answers: mut peers, missing } =
        each_peer::ask(client, peer, known, request, output).await?;
    for list in &mut peers {
        list.connections.retain(|connection| !connection.own);
    }
    output.document(&AllConnections { peers, missing }, table)
}

fn table(all: &AllConnections) -> Table {
    let mut table = Table::new([
        "peer",
        "address",
        "protocol",
        "identity",
        "age",
        "idle",
        "requests",
        "last request",
        "client id",
        "software",
    ]);
    let text = |text: &Option<String>| text.clone().unwrap_or_else(|| "-".to_owned());
    for list in &all.peers {
        for client in &list.connections {
            table.row([
                list.peer.to_string(),
                client.address.clone(),
                client.protocol.clone(),
                text(&client.identity),
                about(client.age_ms / 1000),
                about(client.idle_ms / 1000),
                grouped(client.requests),
                text(&client.last_operation),
                text(&client.client_id),
                text(&client.software),
            ]);
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use hcube_api::peer::ConnectedClient;
    use hcube_core::ids::Vertex;

    use super::*;

    #[test]
    fn names_of_clients_stay_text() {
        let mut client = ConnectedClient::default();
        client.client_id = Some("a\n\u{1b}[2J".to_owned());
        let peers = vec![PeerConnections::new(Label::new(Vertex(0), 1), vec![client])];
        let text = table(&AllConnections { peers, missing: Vec::new() }).render(false);
        assert!(text.lines().count() == 2 && text.contains(r"a\n\u001b[2J"), "{text}");
    }
}

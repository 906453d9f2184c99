//! `hcube cluster settings`.

use std::collections::BTreeMap;

use hcube_api::label::Label;
use hcube_api::peer::PeerSettings;
use hcube_cli_common::output::{Output, Table, grouped};
use hcube_client::Client;
use serde::Serialize;

use super::each_peer::{self, PeerAnswers, if_known};

/// JSON output.
#[derive(Debug, Serialize)]
struct AllSettings {
    peers: Vec<PeerSettings>,
    /// The peers without an answer.
    missing: Vec<Label>,
}

/// Shows the settings of one peer or of all.
pub async fn run(peer: Option<&str>, client: &Client, output: &Output) -> anyhow::Result<()> {
    let known = if_known(client.peer_settings().await)?.map(|settings| (settings.peer.clone(), settings));
    let request = async |one: Client| one.peer_settings().await;
    let PeerAnswers { answers: peers, missing } =
        each_peer::ask(client, peer, known, request, output).await?;
    output.document(&AllSettings { peers, missing }, table)
}

/// A row for each value of a setting, with the peers that have it.
fn table(all: &AllSettings) -> Table {
    let mut settings = BTreeMap::<&str, BTreeMap<String, Vec<&str>>>::new();
    for peer in &all.peers {
        let texts = peer.settings.iter().map(|(name, value)| (name, value.clone()));
        let limits = peer.limits.iter().map(|(name, limit)| (name, grouped(*limit)));
        for (name, value) in texts.chain(limits) {
            settings.entry(name).or_default().entry(value).or_default().push(peer.peer.as_str());
        }
    }
    let mut table = Table::new(["setting", "peers", "value"]);
    for (name, values) in settings {
        let mut values = Vec::from_iter(values);
        values.sort_by_key(|(_, peers)| peers.first().copied());
        for (value, peers) in values {
            let is_common = peers.len() > 1 && peers.len() == all.peers.len() && all.missing.is_empty();
            let peers = if is_common { "all".to_owned() } else { peers.join(",") };
            table.row([name, &peers, if value.is_empty() { "-" } else { &value }]);
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::Vertex;

    use super::*;

    #[test]
    fn only_differences_have_several_rows() {
        let peer = |vertex, zone: &str| {
            let settings = [("HCUBE_ZONE".into(), zone.into()), ("HCUBE_HOSTS".into(), String::new())];
            PeerSettings::new(Label::new(Vertex(vertex), 2), settings.into(), BTreeMap::new())
        };
        let all = AllSettings { peers: vec![peer(0, "b"), peer(1, "a"), peer(2, "b")], missing: Vec::new() };
        let text = table(&all).render(false);
        let rows: Vec<Vec<&str>> = text.lines().skip(1).map(|row| row.split_whitespace().collect()).collect();
        assert_eq!(
            rows,
            [["HCUBE_HOSTS", "all", "-"], ["HCUBE_ZONE", "00,10", "b"], ["HCUBE_ZONE", "01", "a"]]
        );
    }
}

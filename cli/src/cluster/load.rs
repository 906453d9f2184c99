//! The load of the peers, and what has moved because of it.

use std::time::SystemTime;

use hcube_api::load::{ClusterLoad, PublishRate};
use hcube_cli_common::output::{Output, Table, counted, grouped, one_line};
use hcube_client::{Client, Error};

use super::each_peer::if_known;
use crate::rough_time::about;

/// The load, unless the peer is too old to know it.
pub async fn request(client: &Client) -> Result<Option<ClusterLoad>, Error> {
    if_known(client.load().await)
}

pub fn rate_text(rate: PublishRate) -> String {
    format!(
        "{:.1} MB/s in {} batches a second",
        rate.bytes_per_second as f64 / 1e6,
        grouped(rate.batches_per_second)
    )
}

/// Prints the load as text.
pub fn show(load: &ClusterLoad, output: &Output) -> anyhow::Result<()> {
    if load.peers.iter().any(|peer| peer.rate.load > 0) {
        let mut table = Table::new(["peer", "publishes that it led in the last minute"]);
        load.peers.iter().for_each(|peer| table.row([peer.label.to_string(), rate_text(peer.rate)]));
        output.write(format!("\n{}", output.render(&table)).as_bytes())?;
    }
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs() * 1000);
    output.write(moves_text(load, now_ms).as_bytes())
}

fn moves_text(load: &ClusterLoad, now_ms: u64) -> String {
    let moves = &load.balancing.moves;
    let state = if load.balancing.enabled { "on" } else { "off" };
    let mut text = format!(
        "\nbalancing by load: {state}, {} so far\n",
        counted(moves.last().map_or(0, |last| last.number), "move")
    );
    for change in moves {
        let age = about(now_ms.saturating_sub(change.time_ms) / 1000);
        text.push_str(&format!("  {age} ago: {}\n    {}\n", one_line(&change.what), one_line(&change.why)));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_move_has_its_age_and_its_reason() {
        let moves = [
            json!({"number": 17, "time_ms": 1_000, "what": "leaders of slots 3", "why": "peer 01 was busy"}),
        ];
        let load = json!({"peers": [], "partitions": [], "balancing": {"enabled": false, "moves": moves}});
        assert_eq!(
            moves_text(&serde_json::from_value(load).unwrap(), 181_000),
            "\nbalancing by load: off, 17 moves so far\n  3m ago: leaders of slots 3\n    peer 01 was busy\n"
        );
    }
}

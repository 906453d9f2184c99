//! Reads the compacted topic from all replicas at the end of a run.

use anyhow::{Context as _, ensure};
use hcube_api::keys::KeysQuery;
use hcube_client::Client;
use hcube_core::topic::Name;
use tokio::time::{Instant, sleep};

use super::history::{FinalTables, KeyTable};
use crate::verify::final_read::{RETRY_DELAY, TIMEOUT, is_removed, read_partition, wait_for_leaders};

pub async fn read(client: &Client, topic: &Name) -> anyhow::Result<FinalTables> {
    let mut tables = FinalTables::default();
    let mut budget = TIMEOUT;
    for described in wait_for_leaders(client, topic).await?.partitions {
        let partition = described.partition;
        let end = described.high_watermark.context("every partition has a leader")?;
        tables.offsets += end;
        let replicas = tables.replicas.entry(partition).or_default();
        for replica in &described.replicas {
            let label = Some(&replica.label);
            let mut table = KeyTable::new(format!("replica {} of partition {partition}", replica.label));
            let add = |message: &hcube_client::Message| table.add(&message.record);
            let next = read_partition(client, (topic, partition), label, end, &mut budget, add).await;
            // Slots may still move to other peers.
            if next < end && is_removed(client, topic, partition, label).await {
                continue;
            }
            ensure!(next >= end, "{} ends at offset {next} instead of {end}", table.source);
            replicas.push(table);
        }
    }
    tables.listed = list(client, topic).await?;
    Ok(tables)
}

async fn list(client: &Client, topic: &Name) -> anyhow::Result<KeyTable> {
    let mut table = KeyTable::new("the list of keys".to_owned());
    let mut query = KeysQuery::default();
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match client.list_keys(topic, &query).await {
            Ok(page) => {
                page.messages.iter().for_each(|message| table.add(&message.record));
                let Some(next) = page.next else { return Ok(table) };
                query.from = Some(next);
            }
            Err(error) if Instant::now() >= deadline => return Err(error.into()),
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}

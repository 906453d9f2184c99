//! `--restore`: compares a restore point from under load with what the lost hypercube had at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, bail, ensure};
use hcube_api::archive::{RestoreSelection, ScheduleChange, StoreAddress};
use hcube_api::messages::{PullQuery, Start};
use hcube_cli_common::archive::{ArchiveUse, checkpoint, enable};
use hcube_cli_common::output::Output;
use hcube_client::Url;
use hcube_core::topic::Name;
use hcube_local::fleet::{Fleet, FleetOptions, Lifetime};
use hcube_local::ports;

use super::final_read::{RETRY_DELAY, TIMEOUT, wait_for_leaders};
use super::nemesis::Nemesis;
use super::readers::seen;

/// Short, so that each fault meets a round.
const INTERVAL_MS: u64 = 1000;
const RESTORED_PEERS: u16 = 3;

/// Producer or transaction, and number, of the message at each topic, partition and offset.
type Content = BTreeMap<(Name, u16, u64), Option<(u32, u64)>>;

pub struct RestoreCheck {
    dir: PathBuf,
    selection: RestoreSelection,
    plain: Vec<Name>,
    transactional: Vec<Name>,
    /// What was readable before the restore point.
    before: Content,
}

impl RestoreCheck {
    pub async fn enable(dir: &Path, is_tiered: bool) -> anyhow::Result<Self> {
        let fleet = Fleet::view(dir)?;
        let store = StoreAddress::new(
            Url::from_file_path(fleet.dir().join("archive")).ok().context("the directory is relative")?,
        );
        let mut schedule = ScheduleChange::new(Some(INTERVAL_MS), None);
        schedule.local_retention_ms = is_tiered.then_some(INTERVAL_MS);
        enable(&fleet.admins(None)?, fleet.cluster_id(), store.clone(), schedule).await?;
        let mut selection = RestoreSelection::new(store);
        selection.take_over = Some(schedule);
        Ok(Self {
            dir: dir.to_owned(),
            selection,
            plain: Vec::new(),
            transactional: Vec::new(),
            before: Content::new(),
        })
    }

    /// Call it while the clients still write.
    pub async fn choose_point(
        &mut self,
        plain: &[Name],
        transactional: &[Name],
        output: &Output,
    ) -> anyhow::Result<()> {
        self.plain = plain.to_vec();
        self.transactional = transactional.to_vec();
        let fleet = Fleet::view(&self.dir)?;
        self.before = self.read(&fleet).await?;
        let archive = checkpoint(&fleet.admins(None)?, fleet.cluster_id(), None, output).await?;
        self.selection.at_ms = archive.newest_restore_point_ms;
        Ok(())
    }

    /// Returns the number of restored messages.
    pub async fn finish(self, nemesis: &Nemesis<'_>, output: &Output) -> anyhow::Result<u64> {
        let after = self.read(&Fleet::view(&self.dir)?).await?;
        output
            .info(format_args!("stopping all peers, and restoring the archive to {RESTORED_PEERS} new ones"));
        nemesis.stop_all().await?;
        let options = FleetOptions {
            peers: Some(RESTORED_PEERS),
            base_port: Some(ports::find_free(RESTORED_PEERS)?),
            ..FleetOptions::default()
        };
        let mut fleet =
            Fleet::open_or_create(&self.dir.join("restored"), options, Lifetime::Attached).await?;
        fleet.up_with(Some((&ArchiveUse::Restore(self.selection.clone()), output))).await?;
        // The markers of the last transactions follow after the start.
        let begun = Instant::now();
        let result = loop {
            let result = self
                .read(&fleet)
                .await
                .and_then(|restored| compare(&self.before, &restored, &after, &self.transactional));
            if result.is_ok() || begun.elapsed() > TIMEOUT {
                break result;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        };
        fleet.relock().await?;
        fleet.down(true).await?;
        result
    }

    async fn read(&self, fleet: &Fleet) -> anyhow::Result<Content> {
        let client = fleet.connection().client()?;
        let mut content = Content::new();
        let mut advanced = Instant::now();
        for topic in self.plain.iter().chain(&self.transactional) {
            for described in wait_for_leaders(&client, topic).await?.partitions {
                let partition = described.partition;
                let end = described.high_watermark.context("every partition has a leader")?;
                let mut next = 0;
                while next < end {
                    ensure!(
                        advanced.elapsed() < TIMEOUT,
                        "partition {partition} of {topic} stands still at offset {next} of {end}"
                    );
                    let query = PullQuery {
                        partition: Some(partition),
                        from: Some(Start::Offset(next)),
                        limit: PullQuery::LIMIT_MAX,
                        ..PullQuery::default()
                    };
                    let pulled = client.pull(topic, &query).await?;
                    for message in &pulled.messages {
                        content.insert(
                            (topic.clone(), partition, message.offset),
                            seen(message).id.map(|id| (id.producer, id.number)),
                        );
                    }
                    match pulled.next.get(partition).filter(|offset| *offset > next) {
                        Some(offset) => (next, advanced) = (offset, Instant::now()),
                        None => tokio::time::sleep(RETRY_DELAY).await,
                    }
                }
            }
        }
        Ok(content)
    }
}

fn compare(
    before: &Content,
    restored: &Content,
    after: &Content,
    transactional: &[Name],
) -> anyhow::Result<u64> {
    for (part, whole, fault) in
        [(before, restored, "is lost"), (restored, after, "was aborted, or had another message")]
    {
        if let Some(((topic, partition, offset), _)) =
            part.iter().find(|(place, id)| whole.get(place) != Some(id))
        {
            bail!("offset {offset} in partition {partition} of {topic} {fault}");
        }
    }
    let transactions = |is_restored: bool| -> BTreeSet<u32> {
        let messages = after.iter().filter(|(place, _)| {
            transactional.contains(&place.0) && restored.contains_key(place) == is_restored
        });
        messages.filter_map(|(_, id)| id.map(|(transaction, _)| transaction)).collect()
    };
    if let Some(torn) = transactions(true).intersection(&transactions(false)).next() {
        bail!("transaction {torn} is torn");
    }
    Ok(restored.len() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_foreign_and_torn_messages_are_found() {
        let topics: [Name; 1] = ["t".parse().unwrap()];
        let first = |count: u32| -> Content {
            (0..count).map(|n| ((topics[0].clone(), 0, n.into()), Some((n / 2, 0)))).collect()
        };
        let passing: Vec<u32> =
            (0..=6).filter(|count| compare(&first(2), &first(*count), &first(4), &topics).is_ok()).collect();
        assert_eq!(passing, [2, 4]);
    }
}

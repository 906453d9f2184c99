//! One client that sends one request at a time: the benchmark of the seed system.

use std::time::Instant;

use hcube_api::groups::{GroupAcks, PullGroup, PutGroup};
use hcube_api::messages::{PullQuery, Start};
use hcube_api::topics::CreateTopic;
use hcube_cli_common::output::Output;
use hcube_core::record::BatchProducer;
use hcube_load::clients::BenchResult;
use hcube_load::latencies::Latencies;

use super::BenchRun;
use super::report::BenchRow;

/// Requests per second that the seed system reported, by its API names. It was in Python, in memory, without sync.
/// There, `create_subscriber` came before `subscribe`. Here, creating a consumer group is one request for both.
const SEED: [(&str, u32); 6] = [
    ("create_publisher", 569),
    ("create_topic", 111),
    ("delete_topic", 584),
    ("publish", 440),
    ("subscribe", 528),
    ("pull", 517),
];

/// Measures every API with this number of requests.
pub async fn rows(run: &BenchRun, requests: u32, output: &Output) -> anyhow::Result<Vec<BenchRow>> {
    let client = &run.client;
    let progress = output.progress_bar(Some(u64::from(requests) * (SEED.len() as u64 + 1)), "requests");
    let timer = Timer { requests, progress: &progress };
    let mut rows = Vec::new();
    rows.push(
        timer
            .time("create_publisher", async |i| {
                client.register_publisher(Some(&run.name(format_args!("p{i}")))).await.map(drop)
            })
            .await?,
    );
    let settings = CreateTopic::default();
    rows.push(
        timer
            .time("create_topic", async |i| {
                client.create_topic(&run.name(format_args!("t{i}")), &settings).await.map(drop)
            })
            .await?,
    );
    rows.push(
        timer
            .time("delete_topic", async |i| client.delete_topic(&run.name(format_args!("t{i}"))).await)
            .await?,
    );
    let topic = run.name("messages");
    client.create_topic(&topic, &settings).await?;
    let publisher = client.register_publisher(None).await?;
    rows.push(
        timer
            .time("publish", async |i| {
                let producer = BatchProducer {
                    id: publisher.producer_id,
                    epoch: publisher.epoch,
                    sequence: u64::from(i),
                };
                client.publish(&topic, Some(0), run.record(), Some(producer)).await.map(drop)
            })
            .await?,
    );
    let group = run.name("g0");
    rows.push(
        timer
            .time("subscribe", async |i| {
                // A topic has a limited number of groups. Each request changes the settings, which is as much work.
                let attempts = 2 + u16::try_from(i % 900).unwrap_or(0);
                let settings = PutGroup { attempts, ..PutGroup::default() };
                client.put_group(&topic, &group, &settings).await.map(drop)
            })
            .await?,
    );
    rows.push(
        timer
            .time("pull", async |i| {
                let from = Some(Start::Offset(u64::from(i)));
                let query = PullQuery { partition: Some(0), from, limit: 1, ..PullQuery::default() };
                client.pull(&topic, &query).await.map(drop)
            })
            .await?,
    );
    let mut acks = GroupAcks::default();
    rows.push(
        timer
            .time("pull and acknowledge", async |_| {
                let pull = PullGroup::new(1, 0, std::mem::take(&mut acks));
                acks.done.extend(client.pull_group(&topic, &group, &pull).await?.lease);
                Ok(())
            })
            .await?,
    );
    client.delete_topic(&topic).await?;
    progress.finish_and_clear();
    Ok(rows)
}

struct Timer<'p> {
    requests: u32,
    progress: &'p indicatif::ProgressBar,
}

impl Timer<'_> {
    async fn time(
        &self,
        api: &'static str,
        mut request: impl AsyncFnMut(u32) -> Result<(), hcube_client::Error>,
    ) -> anyhow::Result<BenchRow> {
        self.progress.set_message(api);
        let mut latencies = Latencies::default();
        let begun = Instant::now();
        for i in 0..self.requests {
            let sent = Instant::now();
            request(i).await.map_err(|error| anyhow::Error::new(error).context(api))?;
            latencies.record(sent.elapsed());
            self.progress.inc(1);
        }
        let result = BenchResult { messages: self.requests.into(), elapsed: begun.elapsed(), latencies };
        let row = BenchRow::new(api, 1, &result);
        let seed = SEED.iter().find(|(name, _)| *name == api);
        Ok(seed.map_or(row.clone(), |(_, per_s)| row.with_seed_rate(*per_s)))
    }
}

//! `hcube subscribe --no-ack`, which leases messages, and `hcube ack`, which reports what became of them.

use anyhow::Context as _;
use hcube_api::groups::{GroupAcks, LeaseId, LeasedMessage, PullGroup};
use hcube_api::messages::PullQuery;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::{Output, message_count};
use hcube_cli_common::printer::Printer;
use hcube_client::{Client, LeasedBatch, Name};
use serde::Serialize;

use super::pull;
use super::subscribe::long_running_client;
use crate::messages::args::SubscribeArgs;
use crate::topics::group::args::AckArgs;
use crate::topics::topic::age_text;

/// JSON output for a leased message.
#[derive(Serialize)]
struct PrintedLease<'m> {
    topic: &'m Name,
    #[serde(flatten)]
    message: LeasedMessage,
}

/// Runs `hcube ack`.
pub async fn run(mut args: AckArgs, client: &Client, output: &Output) -> anyhow::Result<()> {
    args.group.apply_owner(client).await?;
    let (topic, group) = (&args.group.topic, &args.group.group);
    let response = client.acknowledge(topic, group, &args.to_request()).await?;
    if output.is_json() {
        output.json(&response)?;
    }
    let lost = response.lost.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
    anyhow::ensure!(
        lost.is_empty(),
        "no effect on {lost}: the lease has ended, or an earlier message of an ordered group is not finished; see `hcube \
         group show {topic} {group}`"
    );
    output.info(format_args!("{}: {}", message_count(count(&args.leases)), args.outcome()));
    Ok(())
}

fn count(leases: &[LeaseId]) -> u64 {
    leases.iter().map(|lease| lease.end - lease.first).sum()
}

/// Prints the next messages of a group without acknowledging them: one, unless there is a limit.
pub async fn lease(args: &SubscribeArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    let group = args.group.as_ref().context("--no-ack needs --group")?;
    let topics = pull::topics(&args.topics, &connection.client()?).await?;
    anyhow::ensure!(!topics.is_empty(), "there is no such topic; see `hcube topic list`");
    let client = long_running_client(connection, &topics).await?;
    let mut left = args.read.limit.unwrap_or(1);
    let wait_ms = match topics[..] {
        _ if !args.follow => 0,
        [_] => PullQuery::WAIT_MS_MAX,
        _ => 1_000,
    };
    let printer = Printer::new(&args.topics, output);
    let mut has_messages = false;
    while left > 0 {
        let mut is_empty = true;
        for topic in &topics {
            let max = u32::try_from(left).unwrap_or(u32::MAX).min(PullQuery::LIMIT_MAX);
            if max == 0 {
                break;
            }
            let pull = PullGroup::new(max, wait_ms, GroupAcks::default());
            let batch = client.pull_group(topic, group, &pull).await?;
            let Some(lease) = batch.lease else { continue };
            (is_empty, has_messages) = (false, true);
            left -= batch.messages.len() as u64;
            if let Err(error) = print(topic, lease, batch, &printer, output) {
                let release = GroupAcks { release: vec![lease], ..GroupAcks::default() };
                client.acknowledge(topic, group, &release).await?;
                return Err(error);
            }
            let time = age_text(client.describe_group(topic, group).await?.lease_ms.into());
            output.info(format_args!("to acknowledge, within {time}: hcube ack {topic} {group} {lease}"));
        }
        if is_empty && !args.follow {
            break;
        }
    }
    if !has_messages && !args.follow {
        output.info(format_args!(
            "{group} has no message for another consumer now; see `hcube lag`, or wait with --follow"
        ));
    }
    Ok(())
}

fn print(
    topic: &Name,
    lease: LeaseId,
    batch: LeasedBatch,
    printer: &Printer<'_>,
    output: &Output,
) -> anyhow::Result<()> {
    let LeasedBatch { messages, attempt, .. } = batch;
    if !output.is_json() {
        printer.print(topic, &messages)?;
        return output.flush();
    }
    for message in messages {
        let lease = lease.of_message(message.offset);
        output.json(&PrintedLease { topic, message: LeasedMessage { lease, attempt, message } })?;
    }
    output.flush()
}

//! `hcube publish`.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use hcube_cli_common::connection::{Connection, RETRY_TIMEOUT};
use hcube_cli_common::output::{Output, print_info};
use hcube_client::{Client, Name};
use hcube_input::{Input, PublishArgs, TopicRules};
use tokio::time::{Instant, sleep};

use super::leaderless::{self, STALL};

mod atomic;

/// Runs the command.
pub async fn run(args: PublishArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    if args.atomic {
        return atomic::run(&args, connection, output).await;
    }
    let client = connection.builder()?.retry_timeout(args.timeout.min(RETRY_TIMEOUT)).build()?;
    let mut input = Input::open(&args, Box::new(|notice: &str| print_info(notice)))?;
    let mut builder = client.producer(&args.topic).delivery_timeout(args.timeout);
    if let Some(name) = &args.publisher {
        builder = builder.name(name);
    }
    report_input(&args, &input, output);
    let (producer, details) = tokio::try_join!(builder.build(), client.topic_details(&args.topic))?;
    input.set_topic_rules(TopicRules::from(&details)).context("nothing was published")?;
    let waiting_since = Cell::new(None);
    tokio::select! {
        published = hcube_input::publish(input, &producer, &waiting_since, output) => published,
        () = report_stalls(&waiting_since, &client, &args.topic, output) => unreachable!("never returns"),
    }
}

/// Prints notices about arguments that may be mistakes, and a prompt at a terminal.
fn report_input(args: &PublishArgs, input: &Input, output: &Output) {
    if let Some((value, file)) =
        args.values.iter().filter(|_| !args.whole).find_map(|value| named_file(value))
    {
        output.info(format_args!(
            "published as text: {value:?}; to publish the content of this file, use --whole {file}"
        ));
    }
    if args.key.as_deref() == Some("") {
        output.info("the key is empty, so all messages without another key go to the same partition");
    }
    if input.is_terminal {
        output.info("enter one message per line; Ctrl-D ends the input");
    }
}

/// Returns a value that is the name of a file, and the file. curl writes `@FILE`.
fn named_file(value: &str) -> Option<(&str, &str)> {
    let names = [Some(value), value.strip_prefix('@')];
    names.into_iter().flatten().find(|name| Path::new(name).is_file()).map(|file| (value, file))
}

/// Explains on stderr why no message is acknowledged, before the peers give up and report the reason themselves.
async fn report_stalls(
    waiting_since: &Cell<Option<Instant>>,
    client: &Client,
    topic: &Name,
    output: &Output,
) {
    let mut reported = None;
    loop {
        sleep(Duration::from_millis(500)).await;
        let Some(since) = waiting_since.get().filter(|since| since.elapsed() >= STALL) else { continue };
        // Each stall is reported once.
        if reported == Some(since) {
            continue;
        }
        reported = Some(since);
        // A request that fails is reported by the client.
        let described = client.describe_topic(topic).await.ok();
        let reason = described.as_ref().and_then(leaderless::reason);
        if let Some(reason) = reason.filter(|_| waiting_since.get() == Some(since)) {
            output.info(format_args!("no acknowledgement yet, because {reason}"));
        }
    }
}

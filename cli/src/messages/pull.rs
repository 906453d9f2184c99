//! `hcube pull`.

use std::time::{Duration, Instant};

use hcube_api::cursor::Cursor;
use hcube_api::label::Label;
use hcube_api::messages::Start;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, grouped, message_count};
use hcube_cli_common::peer_name;
use hcube_cli_common::printer::Printer;
use hcube_client::Client;
use hcube_core::access::TopicPattern;
use hcube_core::topic::{KAFKA_GROUPS, Name};
use hcube_metadata::cube::Cube;

use super::stored::{StoredMessages, StoredQuery};
use crate::args::position::Position;
use crate::messages::args::PullArgs;
use crate::topics::transaction::report_waiting;

pub mod start;

/// Prints the messages that are stored when the command starts, or waits for the first ones if there are none.
pub async fn run(args: PullArgs, client: &Client, output: &Output) -> anyhow::Result<()> {
    let client = &args.read.client(client)?;
    let printer = Printer::new(&args.topics, output).only(&args.filter);
    let topics = matching_topics(&args.topics, client).await?;
    let replica = match &args.replica {
        Some(peer) => Some(find_peer(client, peer).await?),
        None => None,
    };
    let query = || StoredQuery { read: &args.read, replica: replica.clone(), follows: false };
    let mut positions = start::positions(client, topics, query(), &args.filter, output).await?;
    let mut deadline = None;
    loop {
        let mut stored = StoredMessages::open(client, positions, query(), output).await?;
        let printed = print_stored(&mut stored, args.read.limit.unwrap_or(u64::MAX), &printer).await?;
        // New messages may not match the filter. Then the wait continues.
        let waits_again = args.filter.is_set() && stored.positions().any(|(topic, _)| topic.messages > 0);
        let wait = match deadline {
            None => args.wait,
            Some(deadline) if waits_again => Instant::saturating_duration_since(&deadline, Instant::now()),
            Some(_) => Duration::ZERO,
        };
        if printed == 0 && !wait.is_zero() && args.read.limit != Some(0) {
            deadline = Some(Instant::now() + wait);
            stored.wait(wait).await?;
            positions = stored.positions().map(|(topic, cursor)| (topic.name.clone(), at(cursor))).collect();
            continue;
        }
        if printed == 0 && args.read.ends_before_start() {
            output.info("--until is before --from, so there are no messages between them");
        } else if printed == 0 && printer.has_topic {
            output.info("no messages");
        }
        // Of several topics, only those with messages: there may be thousands.
        for (topic, cursor) in stored.positions() {
            let counts = printer.counts(&topic.name);
            if counts.printed == 0 && printer.has_topic {
                continue;
            }
            let messages = if args.filter.is_set() {
                format!("found {} of {}", grouped(counts.printed), message_count(counts.read))
            } else {
                message_count(counts.printed)
            };
            let name = if printer.has_topic { format!("{}: ", topic.name) } else { String::new() };
            output.info(format_args!("{name}{messages}; to continue, use --from {cursor}"));
        }
        if args.read.limit.is_none_or(|limit| printed < limit) {
            report_waiting(client, stored.positions().map(|(topic, _)| &topic.name), output).await;
        }
        return Ok(());
    }
}

/// The current label of a peer.
async fn find_peer(client: &Client, text: &str) -> anyhow::Result<Label> {
    let cluster = client.cluster().await?;
    Ok(Label::new(peer_name::find(Cube::new(cluster.peers)?, text)?, cluster.dimension))
}

/// Prints up to `limit` messages. Returns their number.
pub async fn print_stored(
    stored: &mut StoredMessages<'_>,
    limit: u64,
    printer: &Printer<'_>,
) -> anyhow::Result<u64> {
    let mut left = limit;
    while let Some((topic, messages)) = stored.next(left).await? {
        left -= printer.print(topic, &messages)?;
    }
    Ok(limit - left)
}

/// The position of a cursor.
pub fn at(cursor: Cursor) -> Position {
    Position::Start(Start::Cursor(cursor))
}

/// Like [`topics`], but without any topic it is an error.
pub async fn matching_topics(patterns: &[TopicPattern], client: &Client) -> anyhow::Result<Vec<Name>> {
    let topics = topics(patterns, client).await?;
    if topics.is_empty() {
        let patterns = patterns.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        return Err(
            ExitError::not_found(format!("no topic matches {patterns}; see `hcube topic list`")).into()
        );
    }
    Ok(topics)
}

/// Returns the existing topics that match, in the order of the patterns. Names need not exist. The topic of Kafka's consumer groups
/// has to be named.
pub async fn topics(patterns: &[TopicPattern], client: &Client) -> anyhow::Result<Vec<Name>> {
    let mut topics: Vec<Name> = Vec::new();
    let mut all = None;
    for pattern in patterns {
        let matching = match pattern {
            TopicPattern::Exact(name) => vec![name.clone()],
            TopicPattern::Prefix(_) => {
                if all.is_none() {
                    all = Some(client.list_topics().await?);
                }
                let names = all.iter().flatten().map(|topic| topic.name.clone());
                names.filter(|name| pattern.matches(name) && name.as_str() != KAFKA_GROUPS).collect()
            }
        };
        topics.extend(matching.into_iter().filter(|name| !topics.contains(name)).collect::<Vec<_>>());
    }
    Ok(topics)
}

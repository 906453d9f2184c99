//! Where reading starts. With a filter, `--from -5` means the last five messages that match.

use std::collections::{HashMap, VecDeque};

use hcube_api::messages::Start;
use hcube_cli_common::output::Output;
use hcube_cli_common::printer::FilterArgs;
use hcube_client::{Client, Error, Name};

use crate::args::position::Position;
use crate::messages::stored::{StoredMessages, StoredQuery};

/// The start in each topic. Peers cannot search, so the last matches are found by reading everything.
pub async fn positions(
    client: &Client,
    topics: impl IntoIterator<Item = Name>,
    query: StoredQuery<'_>,
    filter: &FilterArgs,
    output: &Output,
) -> Result<Vec<(Name, Position)>, Error> {
    let all = |start: Position| topics.into_iter().map(move |topic| (topic, start.clone())).collect();
    let count = match query.read.start() {
        Position::Last(count) if filter.is_set() => count,
        start => return Ok(all(start)),
    };
    let mut stored =
        StoredMessages::open(client, all(Position::Start(Start::Earliest)), query, output).await?;
    let mut last = HashMap::<Name, VecDeque<(u16, u64)>>::new();
    while let Some((topic, messages)) = stored.next(u64::MAX).await? {
        for message in messages.iter().filter(|message| filter.matches(&message.record)) {
            let last = last.entry(topic.clone()).or_default();
            last.push_back((message.partition, message.offset));
            if last.len() as u64 > count {
                last.pop_front();
            }
        }
    }
    let positions = stored.positions().map(|(topic, mut cursor)| {
        // The earliest match of a partition is set last.
        for (partition, offset) in last.get(&topic.name).into_iter().flatten().rev() {
            cursor.set(*partition, *offset);
        }
        (topic.name.clone(), Position::Start(Start::Cursor(cursor)))
    });
    Ok(positions.collect())
}

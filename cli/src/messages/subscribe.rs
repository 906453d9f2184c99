//! `hcube subscribe`.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hcube_api::Code;
use hcube_api::messages::Start;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::Output;
use hcube_cli_common::printer::Printer;
use hcube_cli_common::signals;
use hcube_client::{Client, Consumer, Error, GroupConsumer, Name};
use hcube_core::access::TopicPattern;
use hcube_core::consumer_group::GroupOrder;
use tokio::sync::watch;
use tokio::time::sleep;

use super::pull;
use super::stored::{StoredMessages, StoredQuery, skip_deleted};
use crate::args::position::Position;
use crate::messages::args::{PullArgs, SubscribeArgs};
use crate::topics::group;
use crate::topics::transaction::report_waiting;

mod pipe;

/// A subscription has caught up when fewer messages than this were stored.
const CAUGHT_UP: u64 = 5_000;
/// How often a subscription with a pattern looks for new topics.
const NEW_TOPICS_INTERVAL: Duration = Duration::from_secs(2);

/// Runs the command.
pub async fn run(args: SubscribeArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    if !args.follow && args.group.is_none() {
        let SubscribeArgs { topics, read, filter, .. } = args;
        let ends_early = read.until.is_some() || read.limit.is_some();
        let pull = PullArgs { topics, read, filter, wait: Duration::ZERO, replica: None };
        pull::run(pull, &connection.client()?, output).await?;
        if !ends_early {
            output.info("to wait for new messages, use --follow");
        }
        return Ok(());
    }
    let topics = pull::topics(&args.topics, &connection.client()?).await?.into_iter().collect();
    let client = args.read.client(&long_running_client(connection, &topics).await?)?;
    let subscription = Subscription {
        client: &client,
        left: Cell::new(args.read.limit.unwrap_or(u64::MAX)),
        printer: Printer::new(&args.topics, output).only(&args.filter),
        args: &args,
        output,
        stop: watch::Sender::new(args.read.limit == Some(0)),
        interrupted: watch::Sender::new(false),
    };
    subscription.run(topics).await
}

/// Returns a client for a command that runs for a long time. If no peer is reachable now, or if a topic does not exist, the
/// error comes early.
pub async fn long_running_client(
    connection: &Connection,
    topics: impl IntoIterator<Item = &Name>,
) -> anyhow::Result<Client> {
    let client = connection.client()?;
    for topic in topics {
        client.describe_topic(topic).await?;
    }
    connection.patient_client()
}

/// Describes the settings of a group that was created by default.
pub fn report_new_group(consumer: &GroupConsumer, output: &Output) {
    if consumer.is_new_group() {
        let group = consumer.group();
        output.info(format_args!("group created: {}", group::settings_text(group)));
        if group.order == GroupOrder::Partition && group.partitions.len() == 1 {
            let topic = &group.topic;
            output.info(format_args!(
                "{topic} has one partition, so one consumer at a time gets messages; to share them without an order, \
                 create another group with `hcube group create {topic} NAME --order none`"
            ));
        }
    }
}

/// Explains why a full disk matters to a reader.
pub fn group_error(error: anyhow::Error, group: &Name) -> anyhow::Error {
    if has_code(&error, Code::DiskFull) {
        return error.context(format!("reading as group {group} needs disk space for its progress"));
    }
    error
}

struct Subscription<'a> {
    client: &'a Client,
    args: &'a SubscribeArgs,
    printer: Printer<'a>,
    output: &'a Output,
    /// Number of messages until the limit.
    left: Cell<u64>,
    /// Set at the limit, and when the command is interrupted.
    stop: watch::Sender<bool>,
    interrupted: watch::Sender<bool>,
}

impl Subscription<'_> {
    /// Reads all topics at the same time, and those that are created later.
    async fn run(&self, mut topics: BTreeSet<Name>) -> anyhow::Result<()> {
        let has_pattern = self.args.topics.iter().any(|topic| matches!(topic, TopicPattern::Prefix(_)));
        let finds_topics = self.args.follow && has_pattern;
        let interrupted = signals::interrupted();
        tokio::pin!(interrupted);
        let positions = tokio::select! {
            positions = self.print_stored(&topics) => positions?,
            () = &mut interrupted => return Ok(()),
        };
        let mut readers: FuturesUnordered<_> =
            positions.into_iter().map(|(topic, from)| self.read(topic, from)).collect();
        let search = self.search();
        tokio::pin!(search);
        while !readers.is_empty() || finds_topics && !*self.stop.borrow() {
            tokio::select! {
                Some((topic, result)) = readers.next() => match result {
                    Err(error) if finds_topics && has_code(&error, Code::UnknownTopic) => {
                        self.output.info(format_args!("{topic} was deleted"));
                        topics.remove(&topic);
                    }
                    result => result?,
                },
                found = &mut search, if finds_topics => {
                    for topic in found {
                        if topics.insert(topic.clone()) {
                            readers.push(self.read(topic, Position::Start(Start::Earliest)));
                        }
                    }
                    search.set(self.search());
                }
                () = &mut interrupted, if !*self.interrupted.borrow() => {
                    self.interrupted.send_replace(true);
                    self.stop.send_replace(true);
                }
            }
        }
        if !*self.stop.borrow() {
            report_waiting(self.client, &topics, self.output).await;
        }
        Ok(())
    }

    /// Prints the stored messages of all topics in the order of their timestamps. Returns where to follow each topic.
    async fn print_stored(&self, topics: &BTreeSet<Name>) -> anyhow::Result<Vec<(Name, Position)>> {
        let SubscribeArgs { read, filter, group, .. } = self.args;
        let query = || StoredQuery { read, replica: None, follows: true };
        let mut positions =
            pull::start::positions(self.client, topics.clone(), query(), filter, self.output).await?;
        if group.is_some() || read.start() == Position::Start(Start::Latest) {
            return Ok(positions);
        }
        loop {
            let mut stored = StoredMessages::open(self.client, positions, query(), self.output).await?;
            let printed = pull::print_stored(&mut stored, self.left.get(), &self.printer).await?;
            self.output.flush()?;
            self.count(printed);
            let next = stored.positions().map(|(topic, cursor)| (topic.name.clone(), pull::at(cursor)));
            positions = next.collect();
            // Many messages take a while, in which others were published.
            if printed < CAUGHT_UP || stored.has_late || *self.stop.borrow() {
                return Ok(positions);
            }
        }
    }

    /// Returns the topics after a while. An error also concerns the readers, which retry longer.
    async fn search(&self) -> Vec<Name> {
        sleep(NEW_TOPICS_INTERVAL).await;
        pull::topics(&self.args.topics, self.client).await.unwrap_or_default()
    }

    /// Prints the messages of a topic until its end, the limit or an interrupt.
    async fn read(&self, topic: Name, from: Position) -> (Name, anyhow::Result<()>) {
        let result = match &self.args.group {
            Some(group) => self.read_group(&topic, group).await,
            None => self.read_all(&topic, from).await,
        };
        (topic, result)
    }

    async fn read_all(&self, topic: &Name, from: Position) -> anyhow::Result<()> {
        let partition = self.args.read.partition;
        let mut start = from.to_start(self.client, topic, partition).await?;
        loop {
            let mut builder = self.client.consumer(topic).from(start);
            if let Some(partition) = partition {
                builder = builder.partition(partition);
            }
            let mut consumer = builder.build().await?;
            let error = tokio::select! {
                done = self.print(topic, &mut consumer) => match done {
                    Err(error) if has_code(&error, Code::OffsetOutOfRange) => error,
                    done => return done,
                },
                () = is_true(&self.stop) => return Ok(()),
            };
            // Retention or a purge was faster than this subscription.
            let next = skip_deleted(self.client, topic, consumer.cursor(), self.output).await?;
            if next == *consumer.cursor() {
                return Err(error);
            }
            start = Start::Cursor(next);
        }
    }

    async fn print(&self, topic: &Name, consumer: &mut Consumer) -> anyhow::Result<()> {
        loop {
            let mut messages = consumer.next_chunk().await?;
            messages.retain(|message| self.args.filter.matches(&message.record));
            messages.truncate(usize::try_from(self.left.get()).unwrap_or(usize::MAX));
            self.printer.print(topic, &messages)?;
            self.output.flush()?;
            self.count(messages.len() as u64);
        }
    }

    async fn read_group(&self, topic: &Name, group: &Name) -> anyhow::Result<()> {
        let consumer = self.client.group_consumer(topic, group).follow(self.args.follow).build().await;
        let mut consumer = consumer.map_err(|error| group_error(error.into(), group))?;
        report_new_group(&consumer, self.output);
        let done = self.print_group(topic, &mut consumer).await;
        let lost = consumer.lost();
        let closed = consumer.close().await;
        if lost > 0 {
            self.output.info(format_args!("{lost} of the messages were also delivered to another consumer"));
        }
        done.and(closed.map_err(Into::into)).map_err(|error| group_error(error, group))
    }

    /// Acknowledges each message after the program that reads the output has read it.
    async fn print_group(&self, topic: &Name, consumer: &mut GroupConsumer) -> anyhow::Result<()> {
        loop {
            let next = tokio::select! {
                next = consumer.next() => next?,
                () = is_true(&self.stop) => None,
            };
            let Some(job) = next else { return Ok(()) };
            if self.left.get() == 0 {
                job.release();
                return Ok(());
            }
            let printed = self.printer.print(topic, std::slice::from_ref(&job.message));
            let printed = printed.and_then(|_| self.output.flush());
            if printed.is_ok() {
                self.count(1);
            }
            let read = async {
                printed?;
                pipe::until_read(io::stdout()).await?;
                anyhow::Ok(())
            };
            let read = tokio::select! {
                read = read => read,
                () = is_true(&self.interrupted) => {
                    job.release();
                    return Ok(());
                }
            };
            match read {
                Ok(()) => job.done(),
                Err(error) => {
                    job.release();
                    return Err(error);
                }
            }
        }
    }

    /// Counts printed messages. At the limit, all readers stop.
    fn count(&self, printed: u64) {
        self.left.set(self.left.get() - printed);
        if self.left.get() == 0 {
            self.stop.send_replace(true);
        }
    }
}

/// Completes when the value is true.
async fn is_true(value: &watch::Sender<bool>) {
    // The sender exists as long as this future.
    let _ = value.subscribe().wait_for(|value| *value).await;
}

fn has_code(error: &anyhow::Error, code: Code) -> bool {
    error.downcast_ref::<Error>().and_then(Error::code) == Some(code)
}

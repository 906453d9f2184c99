//! The steps of the demo.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use hcube_api::messages::{Message, ParsedMessage, PullQuery};
use hcube_api::topics::{CreateTopic, Partitions, TopicDescription};
use hcube_cli_common::output::grouped;
use hcube_cli_common::route;
use hcube_client::{Client, PublishAck, Record};
use hcube_core::ids::Vertex;
use hcube_core::topic::{Name, partition_of};
use hcube_local::fleet::Fleet;
use tokio::task::JoinSet;

use super::audit::{AuditResult, RecordPosition, audit};
use super::subscriber::LiveSubscriber;
use super::{DemoReport, client_at, feed};

/// Partitions of the topic for the feed.
pub const PARTITIONS: u16 = 8;
/// Delay between two events. Publishing the feed takes about seven seconds, so that the kill happens in the middle.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(4);
/// Earthquakes from this magnitude are also published to a second topic.
const ALERT_MAGNITUDE: f64 = 5.0;
/// Timeout for leaders and for missing messages.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The peers that clients connect to. None of them is the target of the kill.
struct Roles {
    /// The partition with the most events.
    busiest: u16,
    /// The leader of that partition, which will be killed.
    target: Vertex,
    publisher: Vertex,
    subscriber: Vertex,
    reader: Vertex,
}

/// Result of publishing the feed.
struct Published {
    /// The acknowledged position of each event.
    positions: Vec<Option<RecordPosition>>,
    /// Number of events that were acknowledged before the kill.
    before: usize,
    /// Time from the kill to the next acknowledgement in a partition that the killed peer led.
    recovered_after: Option<Duration>,
    /// Error of the first event that was not acknowledged.
    failure: Option<String>,
}

/// Runs all steps. Failed checks are recorded in the report; only other errors stop the demo.
pub async fn run(fleet: &mut Fleet, report: &mut DemoReport<'_>) -> anyhow::Result<()> {
    start(fleet, report).await?;
    let (quakes, alerts): (Name, Name) = ("earthquakes".parse()?, "alerts".parse()?);
    let topic = create_topics(fleet, report, &quakes, &alerts).await?;
    let events = feed::events();
    let roles = assign_roles(fleet, &topic, &events)?;
    publish_alerts(fleet, report, &alerts, &events, &roles).await?;
    let subscriber = LiveSubscriber::start(&client_at(fleet, roles.subscriber)?, &quakes).await?;
    let published = publish_feed(fleet, report, &topic, &events, &roles).await?;
    let read = read_all(&only(fleet, roles.reader)?, &quakes).await?;
    compare(fleet, report, &events, &published, &read, subscriber, &roles).await?;
    restart(fleet, report, &quakes, &read, &roles).await
}

async fn start(fleet: &mut Fleet, report: &DemoReport<'_>) -> anyhow::Result<()> {
    let cube = fleet.cube();
    report.section(format_args!(
        "Starting {} peers, each a process with its own data directory",
        cube.peers()
    ))?;
    report.detail(format_args!("data and logs: {}", fleet.dir().display()))?;
    fleet.up().await?;
    let (first, last) = (Vertex(0), Vertex(cube.peers() - 1));
    report.detail(format_args!(
        "peers {} to {} serve {} to {}; the labels of neighbours differ in one digit",
        cube.label(first),
        cube.label(last),
        fleet.endpoint(first),
        fleet.endpoint(last),
    ))
}

async fn create_topics(
    fleet: &Fleet,
    report: &DemoReport<'_>,
    quakes: &Name,
    alerts: &Name,
) -> anyhow::Result<TopicDescription> {
    report.section(format_args!("Creating the topics {quakes} ({PARTITIONS} partitions) and {alerts}"))?;
    let client = client_at(fleet, Vertex(0))?;
    let partitions = Partitions::try_from(PARTITIONS)?;
    client.create_topic(quakes, &CreateTopic { partitions, ..CreateTopic::default() }).await?;
    client.create_topic(alerts, &CreateTopic::default()).await?;
    let topic = wait_for_leaders(&client, quakes).await?;
    for partition in &topic.partitions {
        let replicas: Vec<&str> = partition.replicas.iter().map(|replica| replica.label.as_str()).collect();
        let leader = partition.leader.as_ref().map_or("none", |leader| leader.as_str());
        report.detail(format_args!(
            "partition {}: leader {leader}, replicas {}",
            partition.partition,
            replicas.join(" ")
        ))?;
    }
    let path = client.route(quakes, 0).await?;
    report.detail(format_args!(
        "\npath of a request from {} to the leader of partition 0:",
        fleet.label(Vertex(0))
    ))?;
    report.detail(route::draw(&path, fleet.cube().peers()))?;
    Ok(topic)
}

/// Waits until every partition has a leader, and returns the topic.
async fn wait_for_leaders(client: &Client, topic: &Name) -> anyhow::Result<TopicDescription> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let described = client.describe_topic(topic).await?;
        if described.partitions.iter().all(|partition| partition.leader.is_some()) {
            return Ok(described);
        }
        anyhow::ensure!(
            Instant::now() < deadline,
            "timed out after {} s waiting for leaders of all partitions of {topic}",
            TIMEOUT.as_secs()
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn assign_roles(fleet: &Fleet, topic: &TopicDescription, events: &[ParsedMessage]) -> anyhow::Result<Roles> {
    let mut counts = vec![0u32; topic.partitions.len()];
    for key in events.iter().filter_map(|event| event.record.key.as_ref()) {
        counts[usize::from(partition_of(key, PARTITIONS))] += 1;
    }
    let busiest = topic.partitions.iter().zip(&counts).max_by_key(|(_, count)| **count);
    let (busiest, _) = busiest.context("a topic has partitions")?;
    let target = busiest.leader.as_ref().context("every partition has a leader")?.vertex();
    let others: Vec<Vertex> = fleet.cube().vertices().filter(|vertex| *vertex != target).collect();
    let other = |at: usize| others[at % others.len()];
    Ok(Roles {
        busiest: busiest.partition,
        target,
        publisher: other(0),
        subscriber: other(others.len() - 1),
        reader: other(others.len() / 2),
    })
}

async fn publish_alerts(
    fleet: &Fleet,
    report: &mut DemoReport<'_>,
    alerts: &Name,
    events: &[ParsedMessage],
    roles: &Roles,
) -> anyhow::Result<()> {
    let strong: Vec<&ParsedMessage> =
        events.iter().filter(|event| magnitude(event) >= ALERT_MAGNITUDE).collect();
    report.section(format_args!(
        "Publishing the {} strongest earthquakes one by one through {}, and pulling them from {}",
        strong.len(),
        fleet.label(roles.publisher),
        fleet.label(roles.reader)
    ))?;
    let client = only(fleet, roles.publisher)?;
    let mut last = 0;
    for event in &strong {
        let published = client.publish(alerts, Some(0), event.record.clone(), None).await?;
        last = published.ack.offset;
        if last == 0 {
            let durability = published.durability.map(|durability| durability.to_string());
            let path = published.path.map(|path| path.to_string());
            report.detail(format_args!(
                "durability: {}; path: {}",
                durability.unwrap_or_default(),
                path.unwrap_or_default()
            ))?;
        }
    }
    report.detail(format_args!("the last one has offset {last}"))?;
    let read = read_all(&only(fleet, roles.reader)?, alerts).await?;
    let pulled = read.iter().map(|message| canonical(&message.record));
    let same = pulled.eq(strong.iter().map(|event| canonical(&event.record)));
    report.check(
        same,
        format!("{} alerts published, {} pulled, equal and in the same order", strong.len(), read.len()),
    )
}

async fn publish_feed(
    fleet: &mut Fleet,
    report: &mut DemoReport<'_>,
    topic: &TopicDescription,
    events: &[ParsedMessage],
    roles: &Roles,
) -> anyhow::Result<Published> {
    let target = fleet.label(roles.target);
    report.section(format_args!(
        "Publishing {} earthquakes through {} with the region as key; {} subscribes",
        grouped(events.len() as u64),
        fleet.label(roles.publisher),
        fleet.label(roles.subscriber)
    ))?;
    let led: Vec<u16> = topic
        .partitions
        .iter()
        .filter(|partition| partition.leader.as_ref().is_some_and(|leader| leader.vertex() == roles.target))
        .map(|partition| partition.partition)
        .collect();
    let producer = client_at(fleet, roles.publisher)?.producer(&topic.name).build().await?;
    let mut outcomes = JoinSet::new();
    let mut killed = None;
    for (at, event) in events.iter().enumerate() {
        if at == events.len() / 2 {
            report.detail(format_args!("{} events sent", grouped(at as u64)))?;
            fleet.stop(roles.target, true).await?;
            killed = Some(Instant::now());
            report.section(format_args!(
                "Killed peer {target} (SIGKILL), the leader of partitions {led:?}; publishing continues"
            ))?;
        }
        let delivery = producer.enqueue(event.record.clone()).await?;
        outcomes.spawn(async move { (at, delivery.await, Instant::now()) });
        tokio::time::sleep(PUBLISH_INTERVAL).await;
    }
    let killed = killed.context("the feed is empty")?;
    let mut published =
        Published { positions: vec![None; events.len()], before: 0, recovered_after: None, failure: None };
    while let Some(outcome) = outcomes.join_next().await {
        let (at, outcome, when) = outcome?;
        match outcome {
            Ok(ack) => published.acknowledged(at, ack, when, killed, &led),
            Err(error) => {
                published.failure.get_or_insert_with(|| error.to_string());
            }
        }
    }
    Ok(published)
}

impl Published {
    fn acknowledged(&mut self, at: usize, ack: PublishAck, when: Instant, killed: Instant, led: &[u16]) {
        self.positions[at] = Some((ack.partition, ack.offset));
        match when.checked_duration_since(killed) {
            None => self.before += 1,
            Some(after) if led.contains(&ack.partition) => {
                self.recovered_after = Some(self.recovered_after.map_or(after, |least| least.min(after)));
            }
            Some(_) => {}
        }
    }

    fn count(&self) -> usize {
        self.positions.iter().flatten().count()
    }
}

async fn compare(
    fleet: &Fleet,
    report: &mut DemoReport<'_>,
    events: &[ParsedMessage],
    published: &Published,
    read: &[Message],
    subscriber: LiveSubscriber,
    roles: &Roles,
) -> anyhow::Result<()> {
    let count = published.count();
    report.detail(format_args!(
        "{} acknowledged before the kill, {} after it",
        grouped(published.before as u64),
        grouped((count - published.before) as u64)
    ))?;
    if let Some(after) = published.recovered_after {
        report.detail(format_args!(
            "{:.1} s after the kill, new leaders acknowledged messages in its partitions",
            after.as_secs_f64()
        ))?;
    }
    let failure = published.failure.as_ref().map_or_else(String::new, |why| format!(" ({why})"));
    report
        .check(count == events.len(), format!("{count} of {} events acknowledged{failure}", events.len()))?;
    report.check(
        published.recovered_after.is_some(),
        "publishing continued in the partitions of the killed peer",
    )?;

    report.section("Comparing acknowledged events with stored messages")?;
    let clean = AuditResult::default();
    let result = audit(events, &published.positions, read);
    let reader = fleet.label(roles.reader);
    report.check(
        result == clean,
        format!("pulled from {reader}: {} events, {}", read.len(), result.describe()),
    )?;
    let (received, error) = subscriber.finish(count, TIMEOUT).await;
    let result = audit(events, &published.positions, &received);
    let error = error.map_or_else(String::new, |error| format!(" (the subscription failed: {error})"));
    let label = fleet.label(roles.subscriber);
    let what = format!("subscribed at {label}: {} events, {}{error}", received.len(), result.describe());
    report.check(result == clean, what)
}

async fn restart(
    fleet: &mut Fleet,
    report: &mut DemoReport<'_>,
    topic: &Name,
    read: &[Message],
    roles: &Roles,
) -> anyhow::Result<()> {
    let target = fleet.label(roles.target);
    let client = only(fleet, roles.reader)?;
    let described = wait_for_leaders(&client, topic).await?;
    let busiest = described.partitions.iter().find(|partition| partition.partition == roles.busiest);
    let leader =
        busiest.and_then(|partition| partition.leader.clone()).context("every partition has a leader")?;
    report.section(format_args!(
        "Restarting peer {target}; partition {} is now led by {leader}",
        roles.busiest
    ))?;
    fleet.start(roles.target).await?;
    report.detail(format_args!("peer {target} is ready again"))?;
    let expected: Vec<&Message> = read.iter().filter(|message| message.partition == roles.busiest).collect();
    let replica = read_replica(&client, topic, roles.busiest, &target, expected.len()).await?;
    let same = replica.iter().eq(expected.iter().copied());
    let what = format!(
        "the replica of partition {} at {target} has the same {} events as were pulled from {}",
        roles.busiest,
        expected.len(),
        fleet.label(roles.reader)
    );
    report.check(same, what)
}

/// Reads one replica of a partition after waiting until it has `count` messages.
async fn read_replica(
    client: &Client,
    topic: &Name,
    partition: u16,
    label: &str,
    count: usize,
) -> anyhow::Result<Vec<Message>> {
    let deadline = Instant::now() + TIMEOUT;
    let query = PullQuery {
        partition: Some(partition),
        limit: PullQuery::LIMIT_MAX,
        replica: Some(label.parse()?),
        ..PullQuery::default()
    };
    loop {
        let pulled = client.pull(topic, &query).await;
        match pulled {
            Ok(pulled) if pulled.messages.len() >= count || Instant::now() >= deadline => {
                return Ok(pulled.messages);
            }
            Err(error) if Instant::now() >= deadline => return Err(error.into()),
            _ => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// A client that only uses this peer.
fn only(fleet: &Fleet, vertex: Vertex) -> anyhow::Result<Client> {
    Ok(client_at(fleet, vertex)?.only(fleet.endpoint(vertex).parse()?)?)
}

pub async fn read_all(client: &Client, topic: &Name) -> anyhow::Result<Vec<Message>> {
    let mut consumer = client.consumer(topic).follow(false).build().await?;
    let mut messages = Vec::new();
    loop {
        let chunk = consumer.next_chunk().await?;
        if chunk.is_empty() {
            return Ok(messages);
        }
        messages.extend(chunk);
    }
}

/// Sorts the headers by name: the order of headers in a single HTTP publish is not preserved.
fn canonical(record: &Record) -> Record {
    let mut record = record.clone();
    record.headers.sort();
    record
}

fn magnitude(event: &ParsedMessage) -> f64 {
    let value: Option<serde_json::Value> = serde_json::from_slice(&event.record.value).ok();
    value.and_then(|value| value["mag"].as_f64()).unwrap_or_default()
}

//! `hcube verify`: publishes numbered records, injects faults, and compares the stored records with the
//! acknowledgements. It does the same with the keys of a compacted topic, and with transactions.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use hcube_api::topics::{CreateTopic, Partitions};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::Output;
use hcube_cli_common::signals;
use hcube_client::{Client, Transport};
use hcube_core::ids::Vertex;
use hcube_core::topic::Name;
use hcube_local::fleet::{Fleet, FleetOptions, Lifetime};
use hcube_local::ports;

mod args;
pub(crate) mod check;
mod damage;
mod data_dir;
mod final_read;
mod full_disk;
pub(crate) mod history;
mod injury;
mod kafka;
mod keys;
mod load;
mod load_state;
mod nemesis;
mod outage;
mod proxy;
mod readers;
mod recovery;
mod report;
mod restore;
mod rollback;
mod schedule;
mod severed;
mod tmpfs;
mod transactions;

pub use args::VerifyArgs;
use check::Violations;
use damage::DamageFault;
use full_disk::FullDiskFault;
use history::{History, PartitionKey};
use kafka::KafkaProducer;
use keys::{KeyLoad, KeysReport};
use load::{Load, LoadProducer};
use nemesis::{FaultRecord, Nemesis};
use proxy::Proxies;
use readers::{ReadSampler, Subscription};
use report::Report;
use restore::RestoreCheck;
use rollback::RollbackFault;
use schedule::FaultKinds;
use tmpfs::PeerTmpfs;
use transactions::TransactionLoad;

/// Every topic is read with all transports.
const TRANSPORTS: [Transport; 3] = [Transport::Frames, Transport::Events, Transport::Polls];
/// Number of topics.
const TOPICS: u16 = 2;
/// Partitions per topic.
const PARTITIONS: u16 = 4;
/// Producers per topic.
const PRODUCERS: u16 = 2;
/// Default number of peers.
const PEERS: u16 = 5;
/// Timeout of one attempt. A paused peer keeps its connections open, so clients only notice it by this timeout.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// Total retry time of a request; longer than any fault.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between sampled reads.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// How long publishing continues after the recovery.
const COOL_DOWN: Duration = Duration::from_secs(1);
/// Timeout for subscriptions to receive the remaining records.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for start, recovery and final check, in addition to three times the duration.
const EXTRA_TIME: Duration = Duration::from_secs(600);

/// Runs the command, on a new local hypercube unless another one is selected.
pub async fn run(args: VerifyArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    let kinds = fault_kinds(&args);
    let seed = args.seed.unwrap_or_else(|| rand::random::<u32>().into());
    let report = if connection.is_default {
        run_local(&args, kinds, seed, output).await?
    } else {
        let is_local_only = args.scale.is_some()
            || args.damage.is_some()
            || args.rollback
            || args.full_disk
            || args.peers.is_some()
            || args.tls
            || args.kafka
            || args.restore
            || args.tiering;
        if kinds != FaultKinds::default() || is_local_only {
            bail!(
                "faults, --scale, --peers, --tls, --kafka, --restore and --tiering are only supported on a new local hypercube; remove --endpoint \
                 (HCUBE_ENDPOINT) and the Kubernetes options",
            );
        }
        run_remote(&args, seed, connection, output).await?
    };
    report.print(output)?;
    if !report.passed() {
        bail!("{}", report.summary());
    }
    Ok(())
}

fn fault_kinds(args: &VerifyArgs) -> FaultKinds {
    FaultKinds { kill: args.kill, pause: args.pause, partition: args.partition, wipe: args.wipe }
}

/// Starts a local hypercube, injects faults, and always stops the peers at the end.
async fn run_local(
    args: &VerifyArgs,
    kinds: FaultKinds,
    seed: u64,
    output: &Output,
) -> anyhow::Result<Report> {
    let dir =
        tempfile::Builder::new().prefix("hcube-verify-").tempdir().context("cannot create a directory")?;
    let min = args.scale.map_or_else(|| args.peers.unwrap_or(PEERS), |scale| scale.min);
    for (option, is_set) in
        [("--damage", args.damage.is_some()), ("--rollback", args.rollback), ("--full-disk", args.full_disk)]
    {
        ensure!(!is_set || min >= 3, "{option} needs at least 3 peers, so that good copies remain");
    }
    let max = args.scale.map_or(min, |scale| scale.max);
    let options = FleetOptions {
        peers: Some(min),
        base_port: Some(ports::find_free(max)?),
        listen: args.tls.then_some(Ipv4Addr::LOCALHOST.into()),
        ..FleetOptions::default()
    };
    let fleet = Fleet::open_or_create(dir.path(), options, Lifetime::Attached).await?;
    let disk = args.full_disk.then(|| full_disk::mount(&fleet)).transpose()?;
    let mut fleet = if kinds.partition { fleet.proxied() } else { fleet };
    let proxies = if kinds.partition {
        let peers = (0..max).map(|vertex| (Vertex(vertex), fleet.ports(Vertex(vertex))));
        Some(Proxies::start(peers).await?)
    } else {
        None
    };
    output.info(format_args!("starting {min} peers in {}; seed {seed}", dir.path().display()));
    tokio::select! {
        started = fleet.up() => { started?; }
        () = signals::interrupted() => {
            fleet.relock().await?;
            fleet.down(true).await?;
            bail!("interrupted");
        }
    }
    let nemesis = Nemesis::new(fleet, proxies, min, output);
    let timeout = args.duration * 3 + EXTRA_TIME + Duration::from_secs(args.damage.unwrap_or(0).into());
    let finished = tokio::select! {
        finished = run_faults(args, kinds, seed, &nemesis, disk.as_ref(), dir.path(), output) => finished,
        () = signals::interrupted() => Err(anyhow::anyhow!("interrupted")),
        () = tokio::time::sleep(timeout) => Err(anyhow::anyhow!("timed out after {} s", timeout.as_secs())),
    };
    let stopped = nemesis.stop_all().await;
    let keep = |dir: tempfile::TempDir| {
        if let Some(Err(error)) = disk.as_ref().map(PeerTmpfs::persist) {
            output.info(format_args!("the data in the tmpfs is not kept: {error:#}"));
        }
        dir.keep()
    };
    let mut report = match finished {
        Ok(report) => report,
        Err(error) => {
            if args.keep || !nemesis.problems().is_empty() {
                output.info(format_args!("data and logs of the peers: {}", keep(dir).display()));
            }
            return Err(error);
        }
    };
    stopped?;
    // Keep the data of a failed run for analysis.
    if args.keep || !report.passed() {
        report.set_data_dir(keep(dir));
    }
    Ok(report)
}

async fn run_faults(
    args: &VerifyArgs,
    kinds: FaultKinds,
    seed: u64,
    nemesis: &Nemesis<'_>,
    disk: Option<&PeerTmpfs>,
    dir: &Path,
    output: &Output,
) -> anyhow::Result<Report> {
    let connection = nemesis.connection().await;
    let archive = if args.restore || args.tiering {
        Some(RestoreCheck::enable(dir, args.tiering).await?)
    } else {
        None
    };
    let mut restore = archive.filter(|_| args.restore);
    let workload = Workload::start(args, seed, &connection, nemesis.begun()).await?;
    let duration_ms = u64::try_from(args.duration.as_millis())?;
    let begun_ms = nemesis.now_ms();
    let mut faults = schedule::faults(seed, kinds, duration_ms);
    faults.iter_mut().for_each(|fault| fault.at_ms += begun_ms);
    let sizes = args.scale.map_or_else(Vec::new, |scale| schedule::sizes(scale.min, scale.max));
    output.info(format_args!("publishing {} messages/s for {} s", args.rate, args.duration.as_secs()));
    let mut damage = DamageFault::new(nemesis, seed, args.damage.unwrap_or(0));
    let mut rollback = args.rollback.then(|| RollbackFault::new(nemesis, seed));
    let mut full_disk = disk.map(|disk| FullDiskFault::new(nemesis, disk, seed, args.rate));
    let injected = async {
        let rollbacks = async {
            let Some(fault) = &mut rollback else { return Ok(()) };
            fault.inject(args.duration).await
        };
        let full_disks = async {
            let Some(fault) = &mut full_disk else { return Ok(()) };
            fault.inject(args.duration).await
        };
        let minimum = async {
            tokio::time::sleep(args.duration).await;
            Ok(())
        };
        tokio::try_join!(
            nemesis.inject(&faults),
            nemesis.resize(&sizes, args.duration),
            damage.inject(args.duration),
            rollbacks,
            full_disks,
            minimum
        )
        .map(|_| ())
    };
    let injected = injected.await;
    let needs_scrub = damage.is_repaired || (injected.is_ok() && (args.rollback || args.full_disk));
    match injected {
        // At this point, every peer that was stopped by a fault has been restarted.
        Ok(()) => nemesis.exited_peers().await.into_iter().for_each(|exited| nemesis.report_problem(exited)),
        Err(error) => nemesis.report_problem(format!("{error:#}")),
    }
    output.info("all faults are over; waiting for the recovery");
    // A round that has failed leaves the disk small.
    if let Some(Err(error)) = disk.map(PeerTmpfs::reset_size) {
        nemesis.report_problem(format!("{error:#}"));
    }
    if let Err(error) = nemesis.recover().await {
        nemesis.report_problem(format!("{error:#}"));
    }
    if needs_scrub {
        match recovery::check_copies(nemesis).await {
            Ok(()) => damage.counts.all_copies_good = true,
            Err(error) => nemesis.report_problem(format!("the last scrub has failed: {error:#}")),
        }
    }
    nemesis.panics().await.into_iter().for_each(|panic| nemesis.report_problem(panic));
    tokio::time::sleep(COOL_DOWN).await;
    match nemesis.unidentified_connections() {
        0 => {}
        count => nemesis.report_problem(format!(
            "{count} connections between peers came from an unknown address, so network faults did not affect them"
        )),
    }
    let connection = nemesis.connection().await;
    if let Some(restore) = &mut restore {
        let transactional = workload.transactions.as_ref().map_or(&[][..], TransactionLoad::topics);
        restore.choose_point(&workload.topics, transactional, output).await?;
    }
    let report = workload.finish(&nemesis.fault_records(), nemesis.problems(), &connection, output).await?;
    let report = report.with_damage(args.damage.map(|_| damage.counts));
    let report = report.with_rollback(rollback.map(|fault| fault.counts));
    let report = report.with_full_disk(full_disk.map(|fault| fault.counts));
    Ok(match restore {
        Some(restore) => report.with_restore(restore.finish(nemesis, output).await),
        None => report,
    })
}

/// Runs the workload without faults on an existing hypercube.
async fn run_remote(
    args: &VerifyArgs,
    seed: u64,
    connection: &Connection,
    output: &Output,
) -> anyhow::Result<Report> {
    let connection = match &connection.proxy {
        Some(_) => &with_members(connection).await?,
        None => connection,
    };
    let workload = Workload::start(args, seed, connection, Instant::now()).await?;
    let client = workload.client.clone();
    let compacted = workload.keys.iter().map(KeyLoad::topic);
    let transactional = workload.transactions.iter().flat_map(TransactionLoad::topics);
    let topics: Vec<Name> = workload.topics.iter().chain(compacted).chain(transactional).cloned().collect();
    output.info(format_args!("publishing {} messages/s for {} s", args.rate, args.duration.as_secs()));
    let finished = tokio::select! {
        () = tokio::time::sleep(args.duration) => workload.finish(&[], Vec::new(), connection, output).await,
        () = signals::interrupted() => Err(anyhow::anyhow!("interrupted")),
    };
    for topic in &topics {
        client.delete_topic(topic).await?;
    }
    finished
}

/// Adds the address of every member to the endpoints, so that each peer can be read from directly.
async fn with_members(connection: &Connection) -> anyhow::Result<Connection> {
    let cluster = connection.client()?.cluster().await?;
    let scheme = connection.scheme();
    let members = cluster.members.into_iter().map(|member| format!("{scheme}://{}", member.client_address));
    Ok(connection.with_endpoints(connection.endpoints.iter().cloned().chain(members).collect::<Vec<_>>()))
}

async fn create_topics(client: &Client, prefix: &str) -> anyhow::Result<Vec<Name>> {
    let mut topics = Vec::new();
    for topic in 0..TOPICS {
        let name: Name = format!("{prefix}-{topic}").parse()?;
        let partitions = Partitions::try_from(PARTITIONS)?;
        client.create_topic(&name, &CreateTopic { partitions, ..CreateTopic::default() }).await?;
        topics.push(name);
    }
    Ok(topics)
}

/// All publishers and readers of a run.
struct Workload {
    seed: u64,
    client: Client,
    topics: Vec<Name>,
    subscriptions: Vec<Subscription>,
    sampler: ReadSampler,
    load: Arc<Load>,
    /// The error says why the hypercube cannot compact.
    keys: Result<KeyLoad, String>,
    transactions: Option<TransactionLoad>,
}

impl Workload {
    /// Creates the topics, subscribes, and starts publishing.
    async fn start(
        args: &VerifyArgs,
        seed: u64,
        connection: &Connection,
        begun: Instant,
    ) -> anyhow::Result<Self> {
        let client = client(connection)?;
        if args.transactions {
            transactions::ensure_supported(&client).await?;
        }
        let prefix = format!("verify-{:08x}", rand::random::<u32>());
        let topics = create_topics(&client, &prefix).await?;
        let compacted: Name = format!("{prefix}-keys").parse()?;
        let created = keys::create_topic(&client, &compacted).await?;
        let mut subscriptions = Vec::new();
        let mut producers = Vec::new();
        let mut kafka = Vec::new();
        let addresses = connection.endpoints.iter().map(|endpoint| endpoint.trim_start_matches("http://"));
        let addresses = addresses.collect::<Vec<_>>().join(",");
        let mut turn = 0;
        // Distribute the clients over the peers.
        let mut next_client = || {
            turn += 1;
            self::client(&rotated(connection, turn))
        };
        for (topic, name) in (0u16..).zip(&topics) {
            for transport in TRANSPORTS {
                subscriptions
                    .push(Subscription::start(next_client()?, topic, name.clone(), transport).await?);
            }
            let mut rate = f64::from(args.rate) / f64::from(TOPICS);
            if args.kafka {
                rate /= 2.0;
                subscriptions.push(Subscription::start_kafka("live", &addresses, topic, name)?);
                for is_idempotent in [true, false] {
                    kafka.extend((0..PARTITIONS).map(|partition| KafkaProducer {
                        addresses: addresses.clone(),
                        key: PartitionKey { topic, partition },
                        name: name.clone(),
                        rate: rate / f64::from(2 * PARTITIONS),
                        is_idempotent,
                    }));
                }
            }
            for _ in 0..PRODUCERS {
                producers.push(LoadProducer {
                    client: next_client()?,
                    topic,
                    name: name.clone(),
                    partitions: PARTITIONS,
                    rate: rate / f64::from(PRODUCERS),
                });
            }
        }
        let writers = (0..keys::WRITERS).map(|_| next_client()).collect::<anyhow::Result<_>>()?;
        let clients = connection
            .endpoints
            .iter()
            .map(|endpoint| {
                let only = connection.with_endpoints([endpoint.clone()]).builder()?.discover_members(false);
                Ok(only.retry_timeout(Duration::ZERO).request_timeout(ATTEMPT_TIMEOUT).build()?)
            })
            .collect::<anyhow::Result<Vec<Client>>>()?;
        let transactions = if args.transactions {
            Some(
                TransactionLoad::start(&prefix, connection, &clients, args.kafka.then_some(addresses))
                    .await?,
            )
        } else {
            None
        };
        let load = Arc::new(Load::start(producers, kafka, begun));
        let shared_load = Arc::clone(&load);
        let keys = created.map(|()| KeyLoad::start(compacted, writers, clients.clone()));
        let sampler =
            ReadSampler::start(topics.clone(), clients, SAMPLE_INTERVAL, move || shared_load.ends());
        Ok(Self { seed, client, topics, subscriptions, sampler, load, keys, transactions })
    }

    /// Stops publishing, reads all records, and checks them.
    async fn finish(
        self,
        faults: &[FaultRecord],
        mut problems: Vec<String>,
        connection: &Connection,
        output: &Output,
    ) -> anyhow::Result<Report> {
        self.keys.iter().for_each(KeyLoad::stop);
        self.transactions.iter().for_each(TransactionLoad::stop);
        let samples = self.sampler.finish().await;
        let load = Arc::into_inner(self.load).expect("the sampler has dropped its reference");
        output.info("waiting for the last acknowledgements");
        let published = load.finish().await;
        let mut history = History {
            acked: published.acked.clone(),
            plain: published.plain.clone(),
            samples,
            ..History::default()
        };
        output.info("reading all replicas");
        // A new client without the peers that have left. `collect` retries failed requests.
        let client = connection
            .builder()?
            .request_timeout(ATTEMPT_TIMEOUT * 5)
            .retry_timeout(ATTEMPT_TIMEOUT)
            .build()?;
        let collected = final_read::collect(&client, &self.topics, &mut history).await;
        let ends: BTreeMap<PartitionKey, u64> =
            history.stored.iter().map(|(key, stored)| (*key, stored.len() as u64)).collect();
        for subscription in self.subscriptions {
            let topic = subscription.topic;
            let own = ends.iter().filter(|(key, _)| key.topic == topic).map(|(key, end)| (*key, *end));
            history.subscriptions.push(subscription.finish(&own.collect(), DELIVERY_TIMEOUT).await);
        }
        problems.extend(published.deaths.iter().cloned());
        if published.unacknowledged > 0 {
            problems.extend(published.failures.iter().cloned());
        }
        let mut violations = match collected {
            Ok(()) => check::check(&history),
            Err(error) => {
                // Without the stored records, a check would report all of them as lost.
                problems.push(format!("cannot read the stored records: {error:#}"));
                Violations::default()
            }
        };
        let compaction = match self.keys {
            Ok(keys) => keys.finish(&client, &mut violations, &mut problems).await,
            Err(reason) => KeysReport { skipped: Some(reason), ..KeysReport::default() },
        };
        let transactions = match self.transactions {
            Some(load) => Some(load.finish(&client, &mut violations, &mut problems).await),
            None => None,
        };
        let report = Report::new(self.seed, faults, &published, &history, compaction, violations, problems);
        Ok(report.with_transactions(transactions))
    }
}

/// The same endpoints, beginning with another one for each `turn`.
fn rotated(connection: &Connection, turn: usize) -> Connection {
    let (before, from) = connection.endpoints.split_at(turn % connection.endpoints.len());
    connection.with_endpoints([from, before].concat())
}

fn client(connection: &Connection) -> anyhow::Result<Client> {
    let builder = connection.builder()?.request_timeout(ATTEMPT_TIMEOUT);
    Ok(builder.retry_timeout(RETRY_TIMEOUT).build()?)
}

//! `hcube bench`: measures the latency and throughput of every API.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::Output;
use hcube_cli_common::signals;
use hcube_client::Client;
use hcube_core::topic::Name;
use hcube_local::fleet::{Fleet, FleetOptions, Lifetime};
use hcube_local::ports;

mod args;
mod concurrent;
mod machine;
pub mod pods;
mod report;
mod sequential;
mod threads;

pub use args::BenchArgs;
use machine::MachineBaseline;
use report::BenchReport;
use threads::ThreadMeter;

/// Runs the command, with `--peers` on a new local hypercube.
pub async fn run(args: BenchArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    let dir = match &args.dir {
        Some(parent) => tempfile::Builder::new().prefix("hcube-bench-").tempdir_in(parent),
        None => tempfile::Builder::new().prefix("hcube-bench-").tempdir(),
    };
    let dir = dir.context("cannot create a directory")?;
    let Some(peers) = args.peers else {
        return measure(&args, connection, dir.path(), output).await?.print(output);
    };
    let options = FleetOptions {
        peers: Some(peers),
        base_port: Some(ports::find_free(peers)?),
        listen: args.tls.then_some(Ipv4Addr::LOCALHOST.into()),
        ..FleetOptions::default()
    };
    let mut fleet = Fleet::open_or_create(&dir.path().join("peers"), options, Lifetime::Attached).await?;
    let measured = tokio::select! {
        measured = measure_own(&args, &mut fleet, dir.path(), output) => measured,
        () = signals::interrupted() => Err(anyhow::anyhow!("interrupted")),
    };
    let ended = fleet.down(false).await;
    let report = measured?;
    ended?;
    report.print(output)
}

async fn measure_own(
    args: &BenchArgs,
    fleet: &mut Fleet,
    dir: &Path,
    output: &Output,
) -> anyhow::Result<BenchReport> {
    output.info(format_args!("starting {} peers", fleet.cube().peers()));
    fleet.up().await?;
    measure(args, &fleet.connection(), dir, output).await
}

async fn measure(
    args: &BenchArgs,
    connection: &Connection,
    dir: &Path,
    output: &Output,
) -> anyhow::Result<BenchReport> {
    let client = connection.builder()?.retry_timeout(Duration::from_secs(10)).build()?;
    // Before the slow measurements, to report an unreachable hypercube early.
    let cluster = client.cluster().await?;
    output.info("measuring disk and loopback latency");
    let at = dir.to_owned();
    let machine = tokio::task::spawn_blocking(move || MachineBaseline::measure(&at)).await?;
    let machine = machine.context("cannot measure disk and loopback latency")?;
    let run = BenchRun {
        client,
        prefix: format!("bench-{:08x}", rand::random::<u32>()),
        value: vec![b'x'; args.size as usize].into(),
    };
    let mut rows = sequential::rows(&run, args.requests, output).await?;
    if args.clients > 0 {
        let meter = ThreadMeter::connect(&run.client, &cluster, output).await;
        rows.extend(concurrent::rows(&run, args, &meter, output).await?);
    }
    Ok(BenchReport {
        version: env!("CARGO_PKG_VERSION"),
        optimized: !cfg!(debug_assertions),
        allowed_per_s: machine.allowed_per_s(),
        machine,
        peers: cluster.peers,
        replication: cluster.replication,
        message_bytes: args.size,
        rows,
    })
}

/// Shared by all benchmarks of a run.
struct BenchRun {
    client: Client,
    /// Unique prefix of all names, so that runs do not conflict.
    prefix: String,
    value: bytes::Bytes,
}

impl BenchRun {
    fn name(&self, rest: impl std::fmt::Display) -> Name {
        format!("{}-{rest}", self.prefix).parse().expect("only letters, digits and '-'")
    }

    fn record(&self) -> hcube_core::record::Record {
        hcube_core::record::Record { key: None, headers: Vec::new(), value: self.value.clone() }
    }
}

//! The peer process, see [`hcube_node::run`]. As `hcube-node bench`, a pod of `hcube bench --pods`.

use std::time::Duration;

use clap::Parser;
use hcube_client::Client;
use hcube_load::control::RunTopics;
use hcube_load::pod::{COMMAND_TIMEOUT, LoadPod, RETRY_TIMEOUT};
use hcube_node::run;
use hcube_process::ShutdownSignals;

/// One peer of an hcube hypercube.
#[derive(Debug, Parser)]
#[command(name = "hcube-node", version)]
struct Cli {
    #[command(flatten)]
    args: run::Args,
}

/// A pod of `hcube bench --pods`. It finds its hypercube like any client pod.
#[derive(Debug, Parser)]
#[command(name = "hcube-node bench")]
struct BenchPodCli {
    /// Name of the run
    run: String,
    /// Index of this pod
    #[arg(long, env = "JOB_COMPLETION_INDEX")]
    index: u16,
    /// How long the command waits for its pods
    #[arg(long, value_name = "SECONDS")]
    start_timeout_s: u32,
}

fn main() -> anyhow::Result<()> {
    let mut words = std::env::args_os().skip(1).peekable();
    match words.peek() {
        Some(word) if word == "bench" => bench(BenchPodCli::parse_from(words)),
        _ => run::main_with(&Cli::parse().args, None),
    }
}

#[tokio::main]
async fn bench(args: BenchPodCli) -> anyhow::Result<()> {
    let mut signals = ShutdownSignals::install()?;
    let client = Client::builder_from_env()?.retry_timeout(RETRY_TIMEOUT).build()?;
    let pod = LoadPod {
        topics: RunTopics::of(&args.run)?,
        index: args.index,
        start_timeout: Duration::from_secs(args.start_timeout_s.into()),
        command_timeout: COMMAND_TIMEOUT,
    };
    pod.run(&client, async { _ = signals.recv().await }).await
}

//! Concurrent clients, publishing single messages and batches.

use hcube_api::topics::{CreateTopic, Partitions};
use hcube_cli_common::output::Output;
use hcube_load::clients::{BenchKind, BenchLoad};

use super::report::BenchRow;
use super::threads::ThreadMeter;
use super::{BenchArgs, BenchRun};

/// Partitions that the clients are distributed over.
pub const PARTITIONS: u16 = 16;

/// Measures publishing single messages, publishing batches, and pulling all messages.
pub async fn rows(
    run: &BenchRun,
    args: &BenchArgs,
    meter: &ThreadMeter,
    output: &Output,
) -> anyhow::Result<Vec<BenchRow>> {
    let topic = run.name("concurrent");
    let partitions = Partitions::try_from(PARTITIONS)?;
    run.client.create_topic(&topic, &CreateTopic { partitions, ..CreateTopic::default() }).await?;
    let mut rows = Vec::new();
    for kind in BenchKind::ALL {
        let load = BenchLoad {
            kind,
            partitions: PARTITIONS,
            clients: if kind == BenchKind::Pull { PARTITIONS } else { args.clients },
            message_bytes: args.size,
            messages_max: args.messages.div_ceil(args.clients.into()).into(),
            duration: None,
        };
        output.info(format_args!("{}: {} clients", kind.api(), load.clients));
        let (result, threads) = meter.during(load.run(&run.client, &topic, 0)).await?;
        rows.push(BenchRow::new(kind.api(), load.clients.into(), &result).with_threads(threads));
    }
    run.client.delete_topic(&topic).await?;
    Ok(rows)
}

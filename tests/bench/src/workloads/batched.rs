//! W3: maximum throughput of one topic, with three message sizes.

use anyhow::Result;

use super::topic_with_publisher;
use crate::figures::Figure;
use crate::load::pipelined;
use crate::machine::written::DataDisk;
use crate::payload::{MESSAGE_BYTES, Payloads};
use crate::scale::WorkloadScale;
use crate::system::{Mode, System};

/// Message size, and the metrics for messages per second, megabytes per second and bytes written to disk.
const SIZES: [(usize, &str, &str, &str); 3] = [
    (256, "w3-256", "w3-256-mb", "w3-256-written"),
    (1024, "w3-1k-msgs", "w3-1k", "w3-1k-written"),
    (16 * 1024, "w3-16k-msgs", "w3-16k", "w3-16k-written"),
];

/// Returns messages and megabytes per second, bytes written to disk for each payload byte, and the CPU time for a small message.
pub async fn run<S: System>(system: &S, scale: &WorkloadScale, storage: &DataDisk) -> Result<Vec<Figure>> {
    let mut figures = Vec::new();
    for (bytes, messages_name, megabytes_name, written_name) in SIZES {
        let publisher = topic_with_publisher(system, &format!("w3-{bytes}"), Mode::Batched).await?;
        let writing = storage.begin().await?;
        let before = system.servers().processor_seconds()?;
        let all = pipelined(&publisher, &Payloads::new(bytes), scale.span()).await?;
        if bytes == MESSAGE_BYTES {
            let spent = system.servers().processor_seconds()? - before;
            figures.push(("w3-256-cpu", spent * 1e6 / all.total as f64));
        }
        figures.push((messages_name, all.rate()));
        figures.push((megabytes_name, all.rate() * bytes as f64 / 1e6));
        figures.extend(writing.end(written_name, all.total * bytes as u64).await?);
    }
    Ok(figures)
}

//! W8: resident memory of the servers, and their CPU time while idle.

use std::time::Duration;

use anyhow::Result;

use crate::figures::Figure;

use crate::system::System;

/// Idle time before the measurement.
const REST: Duration = Duration::from_secs(3);
const IDLE: Duration = Duration::from_secs(10);

/// Memory of the largest idle server in MiB, and the mean share of a core in percent.
pub async fn idle<S: System>(system: &S) -> Result<[Figure; 2]> {
    tokio::time::sleep(REST).await;
    let before = system.servers().processor_seconds()?;
    tokio::time::sleep(IDLE).await;
    let spent = system.servers().processor_seconds()? - before;
    let each = system.servers().resident_bytes()?;
    let percent = 100.0 * spent / IDLE.as_secs_f64() / each.len() as f64;
    Ok([("w8-idle", mebibytes(each.into_iter().max().unwrap_or_default())), ("w8-cpu", percent)])
}

/// Memory of all servers after W3, in MiB.
pub fn loaded<S: System>(system: &S) -> Result<Figure> {
    Ok(("w8-loaded", mebibytes(system.servers().resident_bytes()?.into_iter().sum())))
}

fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

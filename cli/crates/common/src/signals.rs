//! Handling of Ctrl-C and SIGTERM.

use hcube_process::ShutdownSignals;

/// Completes on SIGINT or SIGTERM.
pub async fn interrupted() {
    match ShutdownSignals::install() {
        Ok(mut signals) => drop(signals.recv().await),
        // Without handlers the default action ends the process.
        Err(_) => std::future::pending().await,
    }
}

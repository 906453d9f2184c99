//! Aborts the process after errors that would break a guarantee.

use std::fmt::Display;
use std::io::Write;

/// Reports the error and aborts the process at once: nothing more is written, sent or acknowledged.
pub(super) fn fatal(what: &str, error: &dyn Display) -> ! {
    tracing::error!(%error, "{what}: aborting the process");
    // Also report to stderr, in case logging is disabled. An error here cannot be handled.
    let _ = writeln!(std::io::stderr(), "hcube: {what}: {error}; aborting the process");
    std::process::abort()
}

/// Aborts the process if the thread that owns this value panics.
pub(super) struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            fatal("a thread panicked", &"see the panic message above");
        }
    }
}

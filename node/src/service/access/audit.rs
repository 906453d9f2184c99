//! The audit log: a line for every change of topics, access rules and members, and for refused requests.
//!
//! The lines have the target `audit`. `RUST_LOG=audit=info` selects them.

use std::net::IpAddr;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::caller::Caller;

/// Refused requests that are logged per interval. A client without rights must not fill the log.
const REFUSALS_MAX: u32 = 20;
const REFUSALS_INTERVAL: Duration = Duration::from_secs(1);
/// Names in a path have at most 255 characters each.
const PATH_CHARS_MAX: usize = 600;
/// Room for the values of a change, such as a hundred ACLs.
const VALUES_CHARS_MAX: usize = 16_000;

#[derive(Debug, Default)]
pub(crate) struct AuditLog {
    refusals: Mutex<Refusals>,
}

#[derive(Debug, Default)]
struct Refusals {
    interval_start: Option<Instant>,
    count: u32,
    /// Refusals that were not logged.
    suppressed: u32,
}

/// Why a request is in the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AuditOutcome {
    /// The request has changed something.
    Changed,
    /// The sender is unknown, or has no right to do this.
    Refused,
}

/// What the audit log says about a request, in the terms of its protocol.
#[derive(Debug)]
pub(crate) struct AuditedRequest<'r> {
    pub outcome: AuditOutcome,
    pub method: &'r str,
    pub path: &'r str,
    /// Address of the client, or of a proxy before it.
    pub client: IpAddr,
    pub status: u16,
    /// Why it was refused, or the values of its change.
    pub detail: &'r str,
}

impl AuditLog {
    /// Logs a request. `caller` is `None` without a valid token.
    pub fn record(&self, request: &AuditedRequest<'_>, caller: Option<&Caller>) {
        let suppressed = match request.outcome {
            AuditOutcome::Changed => 0,
            AuditOutcome::Refused => {
                let Some(suppressed) = self.refusals().admit(Instant::now()) else { return };
                suppressed
            }
        };
        let identity = caller.map(Caller::name);
        let path: String = request.path.chars().take(PATH_CHARS_MAX).collect();
        let detail_max =
            if request.outcome == AuditOutcome::Changed { VALUES_CHARS_MAX } else { PATH_CHARS_MAX };
        let detail: String = request.detail.chars().take(detail_max).collect();
        tracing::info!(
            target: "audit",
            identity = identity.as_deref().unwrap_or("unknown"),
            token_id = caller.and_then(Caller::token_id).map(tracing::field::display),
            method = %request.method,
            path,
            client = %request.client,
            status = request.status,
            detail = (!detail.is_empty()).then_some(detail.as_str()),
            suppressed = (suppressed > 0).then_some(suppressed),
            "{}",
            match request.outcome {
                AuditOutcome::Changed => "request served",
                AuditOutcome::Refused => "request refused",
            },
        );
    }

    fn refusals(&self) -> MutexGuard<'_, Refusals> {
        self.refusals.lock()
    }
}

impl Refusals {
    /// Returns how many refusals were suppressed before this one, or `None` if this one is suppressed too.
    fn admit(&mut self, now: Instant) -> Option<u32> {
        if self.interval_start.is_none_or(|start| now - start >= REFUSALS_INTERVAL) {
            (self.interval_start, self.count) = (Some(now), 0);
        }
        if self.count == REFUSALS_MAX {
            self.suppressed += 1;
            return None;
        }
        self.count += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_limited_and_counted() {
        let (mut refusals, now) = (Refusals::default(), Instant::now());
        for _ in 0..REFUSALS_MAX {
            assert_eq!(refusals.admit(now), Some(0));
        }
        assert_eq!(refusals.admit(now), None);
        assert_eq!(refusals.admit(now), None);
        assert_eq!(refusals.admit(now + REFUSALS_INTERVAL), Some(2));
        assert_eq!(refusals.admit(now + REFUSALS_INTERVAL), Some(0));
    }
}

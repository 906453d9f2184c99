//! Reports on stderr why a request is taking long.

use std::time::{Duration, Instant};

use hcube_client::Error;
use parking_lot::Mutex;

use crate::output::print_error;

/// Elections and short overloads end within this time, and are not reported.
const SHORT: Duration = Duration::from_secs(2);
/// Minimum time between two lines.
const INTERVAL: Duration = Duration::from_secs(30);

/// Returns an observer for [`hcube_client::ClientBuilder::on_retry`].
pub fn reporter() -> impl Fn(&Error, Duration) + Send + Sync + 'static {
    let reported = Mutex::new(None);
    move |error, elapsed| {
        let mut reported = reported.lock();
        let now = Instant::now();
        if is_due(error, elapsed, reported.map(|at| now.duration_since(at))) {
            *reported = Some(now);
            print_error(format_args!("{error}; retrying"));
        }
    }
}

/// A failed connection is often a mistake in the address, so it is reported at once.
fn is_due(error: &Error, elapsed: Duration, since_last: Option<Duration>) -> bool {
    let is_long = elapsed >= SHORT || !matches!(error, Error::Problem(_));
    is_long && since_last.is_none_or(|since| since >= INTERVAL)
}

#[cfg(test)]
mod tests {
    use hcube_client::api::{Code, Problem};

    use super::*;

    #[test]
    fn short_elections_are_not_reported() {
        let no_leader = Error::from(Problem::new(Code::NoLeader, "election"));
        let refused = Error::Unreachable { endpoint: "http://a".into(), reason: "refused".into() };
        assert!(!is_due(&no_leader, Duration::ZERO, None));
        assert!(is_due(&no_leader, SHORT, None));
        assert!(is_due(&refused, Duration::ZERO, None));
        assert!(!is_due(&refused, Duration::ZERO, Some(SHORT)));
        assert!(is_due(&refused, Duration::ZERO, Some(INTERVAL)));
    }
}

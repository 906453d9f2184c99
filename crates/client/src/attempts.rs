//! Retry policy of a request: next peer, backoff and deadline.

use std::collections::BTreeSet;
use std::time::Duration;

use hcube_api::Code;
use hcube_api::error::Retry;
use hcube_core::ids::Vertex;
use tokio::time::{Instant, sleep};

use crate::config::RetryObserver;
use crate::endpoints::{Directory, EndpointUrl};
use crate::error::Error;
use crate::http::HttpClient;

/// Maximum backoff after the first round of attempts. It doubles with each round.
const BACKOFF_FIRST: Duration = Duration::from_millis(40);
/// Maximum backoff between two rounds. `Retry-After` may be longer.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The attempts of one request.
pub(crate) struct Attempts<'d> {
    directory: &'d Directory,
    http: &'d HttpClient,
    started: Instant,
    deadline: Instant,
    /// The vertex whose peer is tried first. The caller clears it after a failure.
    pub(crate) prefer: Option<Vertex>,
    /// Whether it is safe to send the request again after it may have been executed.
    pub(crate) is_idempotent: bool,
    /// Whether only the replica at one vertex can serve the request.
    pub(crate) is_pinned: bool,
    /// Whether an earlier attempt may have been executed.
    pub(crate) maybe_executed: bool,
    /// How often a peer refused the token.
    refused_tokens: u32,
    tried: BTreeSet<EndpointUrl>,
    rounds: u32,
    /// The last problem that a peer responded with. It explains more than a later timeout or a lost connection.
    reason: Option<Error>,
    /// Is called before each backoff.
    pub(crate) observer: Option<&'d RetryObserver>,
}

impl<'d> Attempts<'d> {
    /// Starts now. Retries end after `retry_timeout`.
    pub(crate) fn new(directory: &'d Directory, http: &'d HttpClient, retry_timeout: Duration) -> Self {
        let started = Instant::now();
        Self {
            directory,
            http,
            started,
            deadline: started + retry_timeout,
            prefer: None,
            is_idempotent: true,
            is_pinned: false,
            maybe_executed: false,
            refused_tokens: 0,
            tried: BTreeSet::new(),
            rounds: 0,
            reason: None,
            observer: None,
        }
    }

    /// Continues after an attempt that began at `started` and failed with this error.
    ///
    /// # Errors
    /// [`Error::RetriesExhausted`] if no time is left.
    pub(crate) fn resume(&mut self, started: Instant, error: Error) -> Result<(), Error> {
        self.started = started;
        self.maybe_executed |= error.maybe_executed();
        if matches!(error, Error::Problem(_)) && error.is_retriable() {
            self.reason = Some(error.clone());
        }
        if self.time_left().is_zero() { Err(self.exhausted(error)) } else { Ok(()) }
    }

    fn exhausted(&self, last: Error) -> Error {
        last.exhausted(self.started.elapsed(), self.maybe_executed)
    }

    /// Returns the peer for the next attempt.
    pub(crate) fn endpoint(&self) -> EndpointUrl {
        let candidates = self.directory.candidates(self.prefer, Instant::now());
        let untried = candidates.iter().find(|endpoint| !self.tried.contains(*endpoint));
        untried.or(candidates.first()).expect("a client has at least one endpoint").clone()
    }

    /// Returns the time until the deadline.
    pub(crate) fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Records a failed attempt and waits until the next one should start.
    ///
    /// # Errors
    /// The error of the attempt if a retry is useless or unsafe, [`Error::RetriesExhausted`] after the deadline.
    pub(crate) async fn failed(&mut self, endpoint: &EndpointUrl, error: Error) -> Result<(), Error> {
        self.maybe_executed |= error.maybe_executed();
        let is_unauthorized = error.code() == Some(Code::Unauthorized);
        if is_unauthorized && self.http.reload_token() {
            self.refused_tokens += 1;
            if self.refused_tokens == 1 {
                // The same peer may accept the current token.
                return Ok(());
            }
        }
        if matches!(error, Error::Problem(_)) {
            self.reason = Some(error.clone());
        }
        self.tried.insert(endpoint.clone());
        let candidates = self.directory.candidates(self.prefer, Instant::now());
        let others_left = candidates.iter().any(|endpoint| !self.tried.contains(endpoint));
        let is_final = match error.retry() {
            // The CA file may lag behind a rotation. Some addresses of members may not be in their certificates.
            Retry::Never if matches!(error, Error::Tls { .. }) => !self.http.reload_ca() && !others_left,
            // Access rules and signing keys of a peer may lag behind those of another one.
            Retry::Never if is_unauthorized => self.refused_tokens != 2 || !others_left,
            Retry::Never => true,
            Retry::Later => match error.code() {
                Some(Code::Damaged) => self.is_pinned,
                Some(Code::UnknownHost) => !others_left,
                _ => false,
            },
            Retry::IfIdempotent => !self.is_idempotent,
        };
        if is_final {
            let elapsed = self.started.elapsed();
            return Err(if self.maybe_executed { error.after_unknown_outcome(elapsed) } else { error });
        }
        let pause = if others_left && error.is_peer_failure() {
            Duration::ZERO
        } else {
            if !others_left {
                self.tried.clear();
            }
            self.rounds += 1;
            let retry_after = error.problem().and_then(|problem| problem.retry_after_ms).unwrap_or(0);
            backoff(self.rounds, rand::random()).max(Duration::from_millis(retry_after.min(60_000)))
        };
        let error = self.reason.clone().unwrap_or(error);
        if Instant::now() + pause >= self.deadline {
            return Err(self.exhausted(error));
        }
        tracing::debug!(%endpoint, %error, pause_ms = pause.as_millis(), "request failed, retrying");
        if let Some(observer) = self.observer.filter(|_| !pause.is_zero()) {
            observer.0(&error, self.started.elapsed());
        }
        sleep(pause).await;
        Ok(())
    }
}

/// Returns the backoff after a number of rounds, with a jitter from 0 to 1.
fn backoff(rounds: u32, jitter: f64) -> Duration {
    let longest = BACKOFF_FIRST.saturating_mul(1 << rounds.saturating_sub(1).min(10)).min(BACKOFF_MAX);
    longest.mul_f64(0.5 + jitter / 2.0)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use hcube_api::Problem;

    use super::*;
    use crate::http::{CaSetting, HttpSettings};
    use crate::token::TokenSetting;
    use crate::watched_file::FileSource;

    fn directory() -> Directory {
        Directory::new(&["http://a", "http://b"].map(|text| text.parse().unwrap()))
    }

    fn http() -> HttpClient {
        HttpClient::new(HttpSettings::default(), false).unwrap()
    }

    fn refused(endpoint: &EndpointUrl) -> Error {
        Error::Unreachable { endpoint: endpoint.to_string(), reason: "refused".into() }
    }

    #[test]
    fn backoff_grows_up_to_its_maximum() {
        assert_eq!(backoff(1, 1.0), BACKOFF_FIRST);
        assert_eq!(backoff(1, 0.0), BACKOFF_FIRST / 2);
        assert_eq!(backoff(3, 1.0), BACKOFF_FIRST * 4);
        assert_eq!(backoff(u32::MAX, 1.0), BACKOFF_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn backoff_starts_after_all_peers_have_failed() {
        let (directory, http) = (directory(), http());
        let mut attempts = Attempts::new(&directory, &http, Duration::from_secs(10));
        let started = Instant::now();
        let first = attempts.endpoint();
        attempts.failed(&first, refused(&first)).await.unwrap();
        assert_eq!(started.elapsed(), Duration::ZERO);
        let second = attempts.endpoint();
        assert_ne!(first, second);
        attempts.failed(&second, refused(&second)).await.unwrap();
        assert!(started.elapsed() >= BACKOFF_FIRST / 2);
        assert!(!attempts.maybe_executed);
    }

    #[tokio::test(start_paused = true)]
    async fn retry_after_and_deadline_are_respected() {
        let (directory, http) = (directory(), http());
        let mut attempts = Attempts::new(&directory, &http, Duration::from_secs(4));
        let started = Instant::now();
        let busy = || Error::from(Problem::new(Code::Overloaded, "busy").retry_after_ms(3_000));
        let endpoint = attempts.endpoint();
        attempts.failed(&endpoint, busy()).await.unwrap();
        assert!(started.elapsed() >= Duration::from_secs(3));
        let error = attempts.failed(&endpoint, busy()).await.unwrap_err();
        assert!(started.elapsed() < Duration::from_secs(4));
        assert!(
            matches!(error, Error::RetriesExhausted { after_ms: 3_000.., maybe_executed: false, .. }),
            "{error:?}"
        );
        assert_eq!(error.code(), Some(Code::Overloaded));
    }

    #[tokio::test(start_paused = true)]
    async fn the_reason_of_a_peer_is_kept_when_later_attempts_time_out() {
        let (directory, http) = (directory(), http());
        let observed = Arc::new(Mutex::new(Vec::new()));
        let observer = RetryObserver(Arc::new({
            let observed = observed.clone();
            move |error: &Error, _elapsed| observed.lock().unwrap().push(error.code())
        }));
        let mut attempts = Attempts::new(&directory, &http, Duration::from_secs(1));
        attempts.observer = Some(&observer);
        let mut failure = Error::from(Problem::new(Code::NoLeader, "no majority"));
        let error = loop {
            let endpoint = attempts.endpoint();
            if let Err(error) = attempts.failed(&endpoint, failure).await {
                break error;
            }
            failure = Error::Timeout { endpoint: endpoint.to_string(), timeout: Duration::from_secs(1) };
        };
        assert_eq!(error.code(), Some(Code::NoLeader));
        assert!(error.maybe_executed());
        let observed = observed.lock().unwrap();
        assert!(observed.len() > 1 && observed.iter().all(|code| *code == Some(Code::NoLeader)));
    }

    #[tokio::test(start_paused = true)]
    async fn the_reason_of_an_earlier_attempt_is_reported_when_no_time_is_left() {
        let (directory, http) = (directory(), http());
        let started = Instant::now();
        sleep(Duration::from_secs(8)).await;
        let full = || Error::from(Problem::new(Code::DiskFull, "disk full"));
        let mut attempts = Attempts::new(&directory, &http, Duration::ZERO);
        let error = attempts.resume(started, full()).unwrap_err();
        assert!(matches!(error, Error::RetriesExhausted { after_ms: 8_000, .. }), "{error:?}");
        assert_eq!(error.code(), Some(Code::DiskFull));

        let mut attempts = Attempts::new(&directory, &http, Duration::from_millis(1));
        attempts.resume(started, full()).unwrap();
        let endpoint = attempts.endpoint();
        let late = Error::Timeout { endpoint: endpoint.to_string(), timeout: Duration::from_millis(1) };
        sleep(Duration::from_millis(1)).await;
        assert_eq!(attempts.failed(&endpoint, late).await.unwrap_err().code(), Some(Code::DiskFull));
    }

    #[tokio::test]
    async fn requests_that_may_have_been_executed_are_retried_only_if_idempotent() {
        let (directory, http) = (directory(), http());
        let unknown = || Error::from(Problem::new(Code::PublishUnknown, "late"));
        let mut attempts = Attempts::new(&directory, &http, Duration::from_secs(10));
        let endpoint = attempts.endpoint();
        attempts.failed(&endpoint, unknown()).await.unwrap();
        assert!(attempts.maybe_executed);
        attempts.is_idempotent = false;
        assert!(attempts.failed(&endpoint, unknown()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_final_error_keeps_the_unknown_outcome_of_an_earlier_attempt() {
        let (directory, http) = (directory(), http());
        let mut finals = [Code::UnknownTopic, Code::Forbidden, Code::Unauthorized, Code::Fenced]
            .map(|code| Error::from(Problem::new(code, "refused")))
            .to_vec();
        finals.push(Error::Tls { endpoint: "https://b".into(), reason: "unknown CA".into() });
        finals.push(Error::InvalidArgument("bad header".into()));
        for last in finals {
            for is_lost in [false, true] {
                let mut attempts = Attempts::new(&directory, &http, Duration::from_secs(10));
                let first = attempts.endpoint();
                let lost = Error::Disconnected { endpoint: first.to_string(), reason: "reset".into() };
                attempts.failed(&first, if is_lost { lost } else { refused(&first) }).await.unwrap();
                let second = attempts.endpoint();
                let error = attempts.failed(&second, last.clone()).await.unwrap_err();
                assert_eq!(error.maybe_executed(), is_lost, "{error:?}");
                assert_eq!((error.code(), error.is_retriable()), (last.code(), false));
                assert_eq!(matches!(error, Error::Problem(_)), matches!(last, Error::Problem(_)));
            }
        }
    }

    #[tokio::test]
    async fn another_peer_may_have_a_trusted_certificate() {
        let (directory, http) = (directory(), http());
        let mut attempts = Attempts::new(&directory, &http, Duration::from_secs(10));
        for is_last in [false, true] {
            let endpoint = attempts.endpoint();
            let untrusted = Error::Tls { endpoint: endpoint.to_string(), reason: "unknown CA".into() };
            let result = attempts.failed(&endpoint, untrusted).await;
            assert_eq!(matches!(result, Err(Error::Tls { .. })), is_last);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_untrusted_certificate_is_retried_while_the_ca_file_may_change() {
        let (directory, dir) = (directory(), tempfile::tempdir().unwrap());
        let ca = dir.path().join("ca.crt");
        std::fs::write(&ca, hcube_tls::Authority::new("test").unwrap().certificates_pem()).unwrap();
        let settings = HttpSettings { ca: CaSetting::File(FileSource::Disk(ca)), ..HttpSettings::default() };
        let http = HttpClient::new(settings, true).unwrap();
        let mut attempts = Attempts::new(&directory, &http, Duration::from_secs(60));
        let (started, mut failures) = (Instant::now(), 0);
        let error = loop {
            let endpoint = attempts.endpoint();
            let untrusted = Error::Tls { endpoint: endpoint.to_string(), reason: "unknown CA".into() };
            failures += 1;
            if let Err(error) = attempts.failed(&endpoint, untrusted).await {
                break error;
            }
        };
        assert!(
            matches!(&error, Error::RetriesExhausted { last, .. } if matches!(**last, Error::Tls { .. })),
            "{error:?}"
        );
        assert!(started.elapsed() >= Duration::from_secs(58));
        assert!(failures < 300, "{failures} attempts in a minute at two peers");
    }

    #[tokio::test]
    async fn a_refused_token_is_read_again_and_sent_to_another_peer() {
        let (directory, dir) = (directory(), tempfile::tempdir().unwrap());
        let refused = || Error::from(Problem::new(Code::Unauthorized, "expired"));
        let token = dir.path().join("token");
        std::fs::write(&token, "old").unwrap();
        let settings =
            HttpSettings { token: Some(TokenSetting::File(token.clone())), ..HttpSettings::default() };
        let client = HttpClient::new(settings, false).unwrap();
        let mut attempts = Attempts::new(&directory, &client, Duration::from_secs(10));
        let first = attempts.endpoint();
        std::fs::write(&token, "new").unwrap();
        attempts.failed(&first, refused()).await.unwrap();
        assert_eq!(client.authorization("https://a").unwrap(), "Bearer new");
        assert_eq!(attempts.endpoint(), first);
        attempts.failed(&first, refused()).await.unwrap();
        let second = attempts.endpoint();
        assert_ne!(second, first);
        assert_eq!(attempts.failed(&second, refused()).await.unwrap_err().code(), Some(Code::Unauthorized));

        let without_token = http();
        let mut attempts = Attempts::new(&directory, &without_token, Duration::from_secs(10));
        assert!(attempts.failed(&first, refused()).await.is_err(), "no peer accepts a missing token");
    }

    #[tokio::test]
    async fn a_damaged_replica_is_final_only_for_pinned_requests() {
        let (directory, http) = (directory(), http());
        let damaged = || Error::from(Problem::new(Code::Damaged, "bad frame"));
        let mut attempts = Attempts::new(&directory, &http, Duration::from_secs(10));
        let endpoint = attempts.endpoint();
        attempts.failed(&endpoint, damaged()).await.unwrap();
        attempts.is_pinned = true;
        assert!(attempts.failed(&endpoint, damaged()).await.is_err());
    }
}

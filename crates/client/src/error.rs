//! Errors of the client, and whether a retry may help.

use std::time::Duration;

use hcube_api::error::Retry;
use hcube_api::{Code, Problem};

mod tls;

/// The client adds this member to a problem if an earlier attempt may have been executed. A new variant of [`Error`] would break
/// programs that match on it.
const MAYBE_EXECUTED: &str = "maybe_executed";

/// Why a request failed.
///
/// The type is cheap to clone, because all messages of a failed batch share one error.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The peer responded with a problem.
    #[error("{0}")]
    Problem(Box<Problem>),
    /// The connection could not be opened. The request was not sent.
    #[error("cannot connect to {endpoint}: {reason}")]
    Unreachable {
        /// Base URL of the peer.
        endpoint: String,
        /// Cause of the failure.
        reason: String,
    },
    /// The TLS handshake failed, so the request was not sent.
    #[error("no secure connection to {endpoint}: {reason}")]
    Tls {
        /// Base URL of the peer.
        endpoint: String,
        /// Cause of the failure and what to do.
        reason: String,
    },
    /// The connection was closed after the request may have been sent.
    #[error("lost the connection to {endpoint}: {reason}")]
    Disconnected {
        /// Base URL of the peer.
        endpoint: String,
        /// Cause of the failure.
        reason: String,
    },
    /// The peer did not respond within the timeout of one attempt.
    #[error("{endpoint} did not respond within {timeout:?}")]
    Timeout {
        /// Base URL of the peer.
        endpoint: String,
        /// Timeout of the attempt.
        timeout: Duration,
    },
    /// The response does not match the API. The endpoint may be another service.
    #[error("invalid response from {endpoint}: {reason}")]
    InvalidResponse {
        /// Base URL of the peer.
        endpoint: String,
        /// Description of the mismatch.
        reason: String,
    },
    /// All attempts failed until the retry timeout, or a retry could not be sent after an attempt that may have been executed.
    #[error("gave up after {:?} of retries; last error: {last}", Duration::from_millis(*after_ms))]
    RetriesExhausted {
        /// Time since the first attempt, in milliseconds.
        after_ms: u64,
        /// Whether one of the attempts may have been executed.
        maybe_executed: bool,
        /// The last problem that a peer responded with, otherwise the error of the last attempt.
        last: Box<Error>,
    },
    /// An argument is invalid. Nothing was sent.
    #[error("{0}")]
    InvalidArgument(String),
}

impl Error {
    /// Returns the problem that the peer responded with, also if it was the last error of several attempts.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Problem(problem) => Some(problem),
            Self::RetriesExhausted { last, .. } => last.problem(),
            _ => None,
        }
    }

    /// Returns the code of that problem.
    #[must_use]
    pub fn code(&self) -> Option<Code> {
        self.problem().map(|problem| problem.code)
    }

    /// Whether the same request may succeed later. If [`Error::maybe_executed`] is true as well, retry it only if it is
    /// idempotent.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        self.retry() != Retry::Never
    }

    /// Whether the request may have been executed despite the error. This includes a refusal that follows an attempt with an unknown
    /// outcome.
    #[must_use]
    pub fn maybe_executed(&self) -> bool {
        match self {
            Self::RetriesExhausted { maybe_executed, .. } => *maybe_executed,
            // The response was not an error response.
            Self::InvalidResponse { .. } => true,
            Self::Problem(problem) if problem.extra.contains_key(MAYBE_EXECUTED) => true,
            other => other.retry() == Retry::IfIdempotent,
        }
    }

    /// Returns the error of a request whose earlier attempt may have been executed. The first attempt began `elapsed` ago.
    pub(crate) fn after_unknown_outcome(self, elapsed: Duration) -> Self {
        match self {
            error if error.maybe_executed() => error,
            Self::Problem(problem) => problem.with(MAYBE_EXECUTED, true).into(),
            Self::RetriesExhausted { last, .. } => last.exhausted(elapsed, true),
            unsent => unsent.exhausted(elapsed, true),
        }
    }

    pub(crate) fn exhausted(self, elapsed: Duration, maybe_executed: bool) -> Self {
        let after_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        Self::RetriesExhausted { after_ms, maybe_executed, last: Box::new(self) }
    }

    pub(crate) fn retry(&self) -> Retry {
        match self {
            // The peer did not execute the request, and another peer may accept its host name.
            Self::Problem(problem) if problem.code == Code::UnknownHost => Retry::Later,
            Self::Problem(problem) => problem.retry(),
            Self::Unreachable { .. } => Retry::Later,
            Self::Disconnected { .. } | Self::Timeout { .. } => Retry::IfIdempotent,
            Self::RetriesExhausted { last, .. } => last.retry(),
            Self::Tls { .. } | Self::InvalidResponse { .. } | Self::InvalidArgument(_) => Retry::Never,
        }
    }

    /// Whether the error concerns only this peer, so that another one can be tried immediately.
    pub(crate) fn is_peer_failure(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::Tls { .. }
            | Self::Disconnected { .. }
            | Self::Timeout { .. } => true,
            Self::Problem(problem) => {
                matches!(problem.code, Code::NotReady | Code::Damaged | Code::UnknownHost)
            }
            _ => false,
        }
    }

    /// Converts an error of the HTTP client.
    pub(crate) fn from_transport(endpoint: &str, error: &reqwest::Error) -> Self {
        let endpoint = endpoint.to_owned();
        if let Some(reason) = tls::explain(error) {
            return Self::Tls { endpoint, reason };
        }
        let reason = root_cause(error);
        if error.is_builder() {
            Self::InvalidArgument(reason)
        } else if error.is_connect() {
            Self::Unreachable { endpoint, reason }
        } else {
            Self::Disconnected { endpoint, reason }
        }
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self::Problem(Box::new(problem))
    }
}

/// Returns the message of the innermost source of an error.
#[must_use]
pub fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(code: Code) -> Error {
        Problem::new(code, "why").into()
    }

    #[test]
    fn invalid_requests_are_not_retried() {
        for code in [Code::UnknownTopic, Code::Fenced, Code::SequenceGap, Code::InvalidName] {
            assert!(!problem(code).is_retriable() && !problem(code).maybe_executed(), "{code}");
        }
        assert!(!Error::InvalidArgument("x".into()).is_retriable());
        let untrusted = Error::Tls { endpoint: "https://a".into(), reason: "unknown CA".into() };
        assert!(!untrusted.is_retriable() && !untrusted.maybe_executed());
    }

    #[test]
    fn unknown_outcomes_differ_from_refusals() {
        assert!(problem(Code::PublishUnknown).maybe_executed());
        assert!(!problem(Code::NoLeader).maybe_executed());
        assert!(problem(Code::NoLeader).is_retriable());
        let endpoint = || "http://a".to_owned();
        assert!(Error::Timeout { endpoint: endpoint(), timeout: Duration::from_secs(12) }.maybe_executed());
        let refused = Error::Unreachable { endpoint: endpoint(), reason: "refused".into() };
        assert!(!refused.maybe_executed() && refused.is_peer_failure());
        let last = Box::new(refused);
        let exhausted = Error::RetriesExhausted { after_ms: 5, maybe_executed: true, last };
        assert!(exhausted.maybe_executed() && exhausted.is_retriable());
    }

    #[test]
    fn an_unknown_host_name_is_retried_at_another_peer() {
        let error = problem(Code::UnknownHost);
        assert!(error.is_retriable() && error.is_peer_failure());
        assert_eq!(error.code(), Some(Code::UnknownHost));
        assert_eq!(error.to_string(), "unknown-host: why");
    }
}

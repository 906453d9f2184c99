//! Problems that several handlers return, and the translation of broker errors into problems.

mod change;

use hcube_api::messages::BatchAck;
use hcube_api::topics::RetentionPolicy;
use hcube_api::{Code, Problem};
use hcube_core::topic::Name;
use hcube_protocol::Error;
use hcube_protocol::transaction::TransactionError;

/// Milliseconds after which a client may retry a request that exceeded a limit, or that came before the peer was ready.
pub(crate) const RETRY_AFTER_MS: u64 = 1_000;
/// Milliseconds after which a shard has usually elected a new leader.
const ELECTION_RETRY_MS: u64 = 500;
/// Milliseconds after which a slot may have expired idle producers.
const PRODUCERS_RETRY_MS: u64 = 10_000;
/// Milliseconds after which retention may have freed space on a full disk.
const DISK_RETRY_MS: u64 = 5_000;

/// The member `reason` of problems that only transactions have.
pub(crate) const UNKNOWN_TRANSACTIONAL_ID: &str = "unknown-transactional-id";
pub(crate) const TRANSACTION_STATE: &str = "transaction-state";
/// The `reason` of damage that no replica can repair.
pub(crate) const MESSAGES_LOST: &str = "messages-lost";

const STAMP: &str = "stamp";

/// The stamp for the repeat of a request that was refused for its own.
pub(crate) fn valid_stamp(problem: &Problem) -> Option<u64> {
    problem.extra.get(STAMP)?.as_u64()
}

/// The kind of a request, as far as the problem for an unknown outcome depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// A publish with a producer ID, which is safe to repeat.
    IdempotentPublish,
    /// A publish without a producer ID.
    Publish,
    Other,
}

/// Translates an error of the broker.
pub(crate) fn from_broker(error: &Error, kind: RequestKind) -> Problem {
    let as_is = |code| Problem::new(code, error.to_string());
    match error {
        Error::UnknownTopic => as_is(Code::UnknownTopic),
        Error::TopicExists(topic) => {
            let retention = serde_json::to_value(RetentionPolicy::from(topic.retention));
            as_is(Code::TopicExists)
                .with("partitions", topic.partitions)
                .with("retention", retention.unwrap_or_default())
        }
        Error::TooManyTopics
        | Error::StateFull
        | Error::AccessTooLarge
        | Error::TooManyGroups
        | Error::Quota(_) => as_is(Code::LimitReached),
        Error::UnknownGroup => as_is(Code::UnknownGroup),
        Error::GroupOrder => as_is(Code::GroupExists),
        Error::GroupFull => as_is(Code::GroupFull).retry_after_ms(RETRY_AFTER_MS),
        Error::Invalid(_) => as_is(Code::InvalidArgument),
        Error::OutOfRange { log_start, high_watermark, .. } => as_is(Code::OffsetOutOfRange)
            .with("start_offset", *log_start)
            .with("high_watermark", *high_watermark),
        Error::SequenceGap { expected } => as_is(Code::SequenceGap).with("expected", *expected),
        // The batch is stored, but its offset is no longer known.
        Error::SequenceTooOld => as_is(Code::UnknownProducer).with("is_stored", true),
        Error::Fenced { epoch } => as_is(Code::Fenced).with("epoch", *epoch),
        Error::UnknownProducer => as_is(Code::UnknownProducer),
        Error::TooManyProducers => as_is(Code::TooManyProducers).retry_after_ms(PRODUCERS_RETRY_MS),
        Error::NoLeader | Error::NotLeader(_) | Error::OutOfOrder { .. } => {
            Problem::new(Code::NoLeader, Error::NoLeader.to_string()).retry_after_ms(ELECTION_RETRY_MS)
        }
        Error::OldLeader => not_ready(&error.to_string()),
        Error::Removed => left_cluster(),
        Error::OutcomeUnknown => unknown_outcome(kind),
        Error::ReplicaNotFound => as_is(Code::ReplicaNotHere),
        Error::Overloaded => as_is(Code::Overloaded).retry_after_ms(ELECTION_RETRY_MS),
        Error::Conflict => as_is(Code::Overloaded).with("conflict", true).retry_after_ms(ELECTION_RETRY_MS),
        Error::DiskFull => as_is(Code::DiskFull).retry_after_ms(DISK_RETRY_MS),
        Error::Transaction(refusal) => match refusal {
            TransactionError::UnknownId => {
                as_is(Code::UnknownProducer).with("reason", UNKNOWN_TRANSACTIONAL_ID)
            }
            TransactionError::Fenced => as_is(Code::Fenced),
            TransactionError::InvalidState => as_is(Code::InvalidArgument).with("reason", TRANSACTION_STATE),
            TransactionError::Busy | TransactionError::TooManyOpen => {
                as_is(Code::Overloaded).retry_after_ms(RETRY_AFTER_MS)
            }
            TransactionError::TooManyIds | TransactionError::TooLarge => as_is(Code::LimitReached),
            TransactionError::OldStamp(valid) => as_is(Code::Overloaded).with(STAMP, *valid),
        },
        Error::Change(refusal) => change::problem(refusal),
        Error::Damaged { partition, first, end } => {
            let detail = format!(
                "{error}; read from offset {end}, or have an administrator run `hcube topic skip-lost`"
            );
            let problem = Problem { status: 410, ..Problem::new(Code::Damaged, detail) };
            problem
                .with("reason", MESSAGES_LOST)
                .with("partition", *partition)
                .with("first_offset", *first)
                .with("end_offset", *end)
        }
        Error::Store(_) => {
            // The error names the store, which only administrators see.
            tracing::debug!(%error, "remote records could not be read");
            let detail = "these messages are in the archive only, and its store cannot be read now; see `hcube archive status`";
            Problem::new(Code::Overloaded, detail)
                .with("reason", "store-unavailable")
                .retry_after_ms(RETRY_AFTER_MS)
        }
        Error::Read(_) => {
            // The error names local files, so it goes to the log and not to the client.
            tracing::error!(%error, "records could not be read");
            Problem::new(Code::Damaged, "this peer cannot read the records; read them from another replica")
                .retry_after_ms(ELECTION_RETRY_MS)
        }
    }
}

fn unknown_outcome(kind: RequestKind) -> Problem {
    match kind {
        RequestKind::IdempotentPublish => Problem::new(
            Code::PublishUnknown,
            "timed out before the outcome was known; repeat the publish with the same producer and sequence to get its \
             offset",
        ),
        RequestKind::Publish => Problem::new(
            Code::PublishUnknown,
            "timed out before the outcome was known; the message may be stored, and repeating a publish without a \
             producer ID may store it twice",
        ),
        RequestKind::Other => Problem::new(
            Code::Timeout,
            "timed out before the outcome was known; the change may have been made",
        ),
    }
}

/// The problem of a peer that does not accept requests yet, or no longer.
pub(crate) fn not_ready(detail: &str) -> Problem {
    Problem::new(Code::NotReady, detail).retry_after_ms(RETRY_AFTER_MS)
}

/// The problem of something that not all peers support yet.
pub(crate) fn needs_level(what: &str, level: u32) -> Problem {
    Problem::invalid(format!("{what} needs feature level {level}; finish the upgrade first"))
}

/// The problem of a peer that reaches no leader, while others may.
pub(crate) fn isolated() -> Problem {
    not_ready("this peer has lost its connections to the others; use another peer")
}

/// The problem of a peer that others can replace at less delay.
pub(crate) fn ill() -> Problem {
    not_ready("the disk or the network of this peer is failing; use another peer, and run `hcube doctor`")
}

/// The problem of a peer that was removed from its hypercube.
pub(crate) fn left_cluster() -> Problem {
    not_ready("this peer was removed from its hypercube; use another peer").with("reason", "removed")
}

pub(crate) fn shutting_down() -> Problem {
    not_ready("the peer is shutting down")
}

/// The problem of a request that exceeds a limit on `what`.
pub(crate) fn overloaded(what: &str) -> Problem {
    let detail =
        format!("this peer has reached its limit of {what} in flight; retry later or use another peer");
    Problem::new(Code::Overloaded, detail).retry_after_ms(RETRY_AFTER_MS)
}

pub(crate) fn unknown_topic(name: &Name) -> Problem {
    Problem::new(Code::UnknownTopic, format!("topic {name} does not exist"))
}

/// Whether a request may have failed because this peer has old metadata of the topic. A batch that was stored in part must
/// not be repeated.
pub(crate) fn may_be_stale_topic(problem: &Problem) -> bool {
    match problem.code {
        Code::UnknownTopic | Code::UnknownPartition => BatchAck::from_problem(problem).is_none(),
        code => code == Code::InvalidCursor,
    }
}

/// The problem of a client that needs a message at each offset.
pub(crate) fn holes_unsupported(topic: &Name) -> Problem {
    let detail = format!(
        "topic {topic} is compacted, so some offsets have no message; update hcube-client or the command hcube to read it"
    );
    Problem::new(Code::NotAcceptable, detail).with("reason", "holes-unsupported")
}

#[cfg(test)]
mod tests {
    use hcube_api::error::Retry;
    use hcube_core::ids::NodeId;

    use super::*;

    #[test]
    fn a_publish_with_an_unknown_outcome_has_its_own_code() {
        for kind in [RequestKind::IdempotentPublish, RequestKind::Publish] {
            let problem = from_broker(&Error::OutcomeUnknown, kind);
            assert_eq!((problem.code, problem.status), (Code::PublishUnknown, 504));
        }
        assert_eq!(from_broker(&Error::OutcomeUnknown, RequestKind::Other).code, Code::Timeout);
    }

    #[test]
    fn requests_that_had_no_effect_may_be_retried() {
        let not_led = [Error::NoLeader, Error::NotLeader(Some(NodeId(1))), Error::Removed];
        for error in not_led.into_iter().chain([Error::Overloaded, Error::DiskFull, Error::TooManyProducers])
        {
            let problem = from_broker(&error, RequestKind::Publish);
            assert_eq!(problem.retry(), Retry::Later, "{error}");
            assert!(problem.retry_after_ms.is_some(), "{error}");
        }
    }

    #[test]
    fn topics_that_changed_meanwhile_are_looked_up_again() {
        let is_stale = |code| may_be_stale_topic(&Problem::new(code, ""));
        assert!([Code::UnknownTopic, Code::UnknownPartition, Code::InvalidCursor].into_iter().all(is_stale));
        assert!(!is_stale(Code::OffsetOutOfRange));
    }

    #[test]
    fn problems_carry_the_values_of_the_error() {
        let error = Error::OutOfRange { wanted: 1, log_start: 5, high_watermark: 9 };
        let out_of_range = from_broker(&error, RequestKind::Other);
        assert_eq!((out_of_range.status, &out_of_range.extra["start_offset"]), (416, &5.into()));
        let gap = from_broker(&Error::SequenceGap { expected: 3 }, RequestKind::Publish);
        assert_eq!(gap.extra["expected"], 3);
    }
}

//! Kafka's error codes.

use hcube_api::{Code, Problem};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::ErrorCode;

/// The code of a success.
pub(super) const NONE: i16 = 0;

/// The error code for a publish or a change.
pub(super) fn code(problem: &Problem) -> i16 {
    code_or(problem, ErrorCode::NotEnoughReplicas)
}

/// The error code for a read. Consumers only repeat a read after codes that Kafka uses for reads, and fail after others.
pub(super) fn read_code(problem: &Problem) -> i16 {
    match problem.code {
        Code::DiskFull | Code::Timeout => ErrorCode::ReplicaNotAvailable.into(),
        _ => code_or(problem, ErrorCode::ReplicaNotAvailable),
    }
}

/// `temporary` is the code after which clients repeat this kind of request.
pub(super) fn code_or(problem: &Problem, temporary: ErrorCode) -> i16 {
    let code = match problem.code {
        Code::UnknownTopic if problem.extra.contains_key("by_id") => ErrorCode::UnknownTopicId,
        Code::UnknownTopic | Code::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        Code::TopicExists => ErrorCode::TopicAlreadyExists,
        Code::InvalidName => ErrorCode::InvalidTopicException,
        Code::InvalidArgument if problem.extra.contains_key("acks") => ErrorCode::InvalidRequiredAcks,
        Code::InvalidArgument => ErrorCode::InvalidRequest,
        Code::InvalidBatch => ErrorCode::CorruptMessage,
        Code::MessageTooLarge | Code::BatchTooLarge => ErrorCode::MessageTooLarge,
        Code::OffsetOutOfRange => ErrorCode::OffsetOutOfRange,
        Code::DiskFull => ErrorCode::KafkaStorageError,
        Code::LimitReached => ErrorCode::PolicyViolation,
        Code::SequenceGap => ErrorCode::OutOfOrderSequenceNumber,
        Code::Fenced => ErrorCode::InvalidProducerEpoch,
        // The batch is stored, but its offset is no longer known.
        Code::UnknownProducer if problem.extra.contains_key("is_stored") => {
            ErrorCode::DuplicateSequenceNumber
        }
        Code::UnknownProducer => ErrorCode::UnknownProducerId,
        Code::PublishUnknown | Code::Timeout => ErrorCode::RequestTimedOut,
        Code::Unauthorized => ErrorCode::SaslAuthenticationFailed,
        Code::Forbidden => ErrorCode::TopicAuthorizationFailed,
        // Nothing was changed, and clients repeat the request.
        Code::NoLeader
        | Code::MajorityLost
        | Code::NotReady
        | Code::Overloaded
        | Code::TooManyRequests
        | Code::TooManyProducers
        | Code::Damaged
        | Code::Stale => temporary,
        _ => ErrorCode::UnknownServerError,
    };
    i16::from(code)
}

/// The error code of a problem with the settings of a topic.
pub(super) fn settings_code(problem: &Problem) -> i16 {
    match problem.extra.get("setting").and_then(|setting| setting.as_str()) {
        Some("partitions") => ErrorCode::InvalidPartitions.into(),
        Some("replicas") => ErrorCode::InvalidReplicationFactor.into(),
        Some(_) => ErrorCode::InvalidConfig.into(),
        None => code(problem),
    }
}

/// The detail of a problem, for the people who read a client's log.
pub(super) fn message(problem: &Problem) -> Option<KafkaString> {
    Some(problem.detail.to_string().into())
}

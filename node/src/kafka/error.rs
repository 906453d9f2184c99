//! Kafka's error codes.

use hcube_api::keys::has_reason;
use hcube_api::{Code, Problem};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::ErrorCode;

use super::quotas::limits::MUTATION_RATE;
use crate::service::access::caller::{
    REFUSED_CLUSTER, REFUSED_GROUP, REFUSED_TRANSACTIONAL_ID, RESERVED_TOPIC,
};
use crate::service::error::{MESSAGES_LOST, TRANSACTION_STATE, UNKNOWN_TRANSACTIONAL_ID};

/// The code of a success.
pub(super) const NONE: i16 = 0;

/// Why a request gets no response. Kafka has no error for a whole request, so its connection is closed.
#[derive(Debug)]
pub(super) struct Unanswered(pub Problem);

impl From<Problem> for Unanswered {
    fn from(problem: Problem) -> Self {
        Self(problem)
    }
}

impl From<kacrab_protocol::ProtocolError> for Unanswered {
    fn from(error: kacrab_protocol::ProtocolError) -> Self {
        Self(Problem::invalid(error.to_string()))
    }
}

/// Why a part of a request has failed.
#[derive(Debug, Clone)]
pub(super) enum KafkaError {
    /// A problem that all protocols have. Its code depends on the kind of the request.
    Service(Problem),
    /// One that only Kafka's protocol has, with its message.
    Protocol(ErrorCode, String),
    /// The same for a batch, with the indexes of the records that cause it. Producers may send the others again.
    Records(ErrorCode, String, Vec<u32>),
}

impl From<Problem> for KafkaError {
    fn from(problem: Problem) -> Self {
        Self::Service(problem)
    }
}

impl KafkaError {
    pub fn exactly(code: ErrorCode, message: impl Into<String>) -> Self {
        Self::Protocol(code, message.into())
    }

    /// `translate` has the codes of this kind of request.
    pub fn code(&self, translate: impl FnOnce(&Problem) -> i16) -> i16 {
        match self {
            Self::Service(problem) => translate(problem),
            Self::Protocol(code, _) | Self::Records(code, ..) => (*code).into(),
        }
    }

    pub fn message(&self) -> Option<KafkaString> {
        match self {
            Self::Service(problem) => message(problem),
            Self::Protocol(_, message) | Self::Records(_, message, _) => Some(message.clone().into()),
        }
    }
}

/// The error code for a change of a topic.
pub(super) fn code(problem: &Problem) -> i16 {
    if has_reason(problem, MUTATION_RATE) {
        return ErrorCode::ThrottlingQuotaExceeded.into();
    }
    code_or(problem, ErrorCode::NotEnoughReplicas)
}

/// The error code for a request about users or ACLs. Tools repeat a change after `NotController`.
pub(super) fn accounts_code(problem: &Problem) -> i16 {
    code_or(problem, ErrorCode::NotController)
}

/// The error code for a publish.
pub(super) fn publish_code(problem: &Problem) -> i16 {
    match problem.code {
        // Only after this code do producers request metadata, and find a peer that reaches the leader.
        Code::NoLeader | Code::MajorityLost | Code::NotReady => ErrorCode::NotLeaderOrFollower.into(),
        // Kafka's code for its internal topics.
        Code::Forbidden if has_reason(problem, RESERVED_TOPIC) => ErrorCode::InvalidTopicException.into(),
        _ => code(problem),
    }
}

/// Whether clients send a request again after this code. The table of the library lacks the error of a full disk.
pub(super) fn is_repeated(code: ErrorCode) -> bool {
    code == ErrorCode::KafkaStorageError || code.is_retriable()
}

/// The error code for a read. All clients request metadata after a temporary one, and repeat the read.
pub(super) fn read_code(problem: &Problem) -> i16 {
    match problem.code {
        Code::DiskFull | Code::Timeout => ErrorCode::NotLeaderOrFollower.into(),
        _ => code_or(problem, ErrorCode::NotLeaderOrFollower),
    }
}

/// `temporary` is the code after which clients repeat this kind of request.
pub(super) fn code_or(problem: &Problem, temporary: ErrorCode) -> i16 {
    let code = match problem.code {
        _ if has_reason(problem, UNKNOWN_TRANSACTIONAL_ID) => ErrorCode::InvalidProducerIdMapping,
        // Consumers pass this code to their application.
        _ if has_reason(problem, MESSAGES_LOST) => ErrorCode::CorruptMessage,
        _ if has_reason(problem, TRANSACTION_STATE) => ErrorCode::InvalidTxnState,
        Code::UnknownTopic | Code::UnknownPartition => ErrorCode::UnknownTopicOrPartition,
        Code::TopicExists => ErrorCode::TopicAlreadyExists,
        Code::InvalidName => ErrorCode::InvalidTopicException,
        Code::InvalidArgument => ErrorCode::InvalidRequest,
        Code::InvalidBatch => ErrorCode::CorruptMessage,
        Code::MessageTooLarge | Code::BatchTooLarge => ErrorCode::MessageTooLarge,
        Code::OffsetOutOfRange => ErrorCode::OffsetOutOfRange,
        Code::DiskFull => ErrorCode::KafkaStorageError,
        Code::LimitReached => ErrorCode::PolicyViolation,
        Code::SequenceGap => ErrorCode::OutOfOrderSequenceNumber,
        Code::Fenced => ErrorCode::InvalidProducerEpoch,
        // The batch may differ from the stored one. Clients would take `DuplicateSequenceNumber` for a success.
        Code::UnknownProducer if problem.extra.contains_key("is_stored") => {
            ErrorCode::OutOfOrderSequenceNumber
        }
        Code::UnknownProducer => ErrorCode::UnknownProducerId,
        Code::PublishUnknown | Code::Timeout => ErrorCode::RequestTimedOut,
        Code::Unauthorized => ErrorCode::SaslAuthenticationFailed,
        Code::Forbidden if has_reason(problem, REFUSED_GROUP) => ErrorCode::GroupAuthorizationFailed,
        Code::Forbidden if has_reason(problem, REFUSED_TRANSACTIONAL_ID) => {
            ErrorCode::TransactionalIdAuthorizationFailed
        }
        Code::Forbidden if has_reason(problem, REFUSED_CLUSTER) => ErrorCode::ClusterAuthorizationFailed,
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
        Some("assignment") => ErrorCode::InvalidReplicaAssignment.into(),
        Some(_) => ErrorCode::InvalidConfig.into(),
        None => code(problem),
    }
}

/// The detail of a problem, for the people who read a client's log.
pub(super) fn message(problem: &Problem) -> Option<KafkaString> {
    Some(problem.detail.to_string().into())
}

/// The status that HTTP has for the problem behind an error code.
pub(super) fn status(code: i16) -> u16 {
    use ErrorCode as Kafka;
    let code = match Kafka::from(code) {
        Kafka::SaslAuthenticationFailed => Code::Unauthorized,
        Kafka::TopicAuthorizationFailed
        | Kafka::GroupAuthorizationFailed
        | Kafka::ClusterAuthorizationFailed
        | Kafka::TransactionalIdAuthorizationFailed => Code::Forbidden,
        Kafka::UnknownTopicOrPartition | Kafka::UnknownTopicId => Code::UnknownTopic,
        Kafka::UnknownProducerId => Code::UnknownProducer,
        Kafka::GroupIdNotFound | Kafka::UnknownMemberId => Code::UnknownGroup,
        Kafka::TopicAlreadyExists => Code::TopicExists,
        Kafka::OutOfOrderSequenceNumber => Code::SequenceGap,
        Kafka::InvalidProducerEpoch
        | Kafka::ProducerFenced
        | Kafka::IllegalGeneration
        | Kafka::RebalanceInProgress
        | Kafka::FencedInstanceId
        | Kafka::FencedMemberEpoch
        | Kafka::StaleMemberEpoch
        | Kafka::UnreleasedInstanceId
        | Kafka::NonEmptyGroup => Code::Fenced,
        Kafka::CorruptMessage | Kafka::InvalidRecord => Code::InvalidBatch,
        Kafka::MessageTooLarge | Kafka::RecordListTooLarge => Code::MessageTooLarge,
        Kafka::OffsetOutOfRange => Code::OffsetOutOfRange,
        Kafka::KafkaStorageError => Code::DiskFull,
        Kafka::PolicyViolation | Kafka::GroupMaxSizeReached => Code::LimitReached,
        Kafka::ThrottlingQuotaExceeded => Code::TooManyRequests,
        Kafka::RequestTimedOut => Code::Timeout,
        Kafka::UnknownServerError => Code::Internal,
        other if other.is_retriable() => Code::NoLeader,
        _ => Code::InvalidArgument,
    };
    code.status().as_u16()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_stays_open_after_each_temporary_problem() {
        for code in
            [Code::DiskFull, Code::NoLeader, Code::Overloaded, Code::PublishUnknown, Code::TooManyProducers]
        {
            assert!(is_repeated(publish_code(&Problem::new(code, "")).into()), "{code:?}");
        }
    }

    #[test]
    fn a_problem_has_the_same_status_as_over_http() {
        for code in [
            Code::UnknownTopic,
            Code::UnknownPartition,
            Code::TopicExists,
            Code::InvalidName,
            Code::InvalidArgument,
            Code::InvalidBatch,
            Code::BatchTooLarge,
            Code::OffsetOutOfRange,
            Code::DiskFull,
            Code::LimitReached,
            Code::SequenceGap,
            Code::Fenced,
            Code::PublishUnknown,
            Code::Unauthorized,
            Code::Forbidden,
            Code::NoLeader,
            Code::Overloaded,
            Code::Internal,
        ] {
            let problem = Problem::new(code, "");
            assert_eq!(status(publish_code(&problem)), problem.status, "{code:?}");
        }
    }
}

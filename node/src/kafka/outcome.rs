//! The result of a request, for metrics and the audit log. It is read from the response, so it is the one that the client sees.

use bytes::BytesMut;
use hcube_api::Code;
use hcube_core::topic::KAFKA_GROUPS;
use kacrab_protocol::generated::{self as messages, ErrorCode};
use kacrab_protocol::{KafkaString, KafkaUuid};

use super::error;
use super::names::topic_id;
use crate::service::Service;
use crate::service::access::ending::is_refusal;

/// The status of a response without an error.
const OK: u16 = 200;
/// Refused topics and groups that one line of the audit log names at most.
const REFUSED_MAX: usize = 16;

/// The errors of a response.
#[derive(Debug, Default)]
pub(super) struct KafkaOutcome {
    /// The status of the first refusal, or else of the first error.
    failure: Option<u16>,
    /// Refused topics and groups. Newer requests have the ID of a topic instead of its name.
    refused: Vec<(KafkaString, KafkaUuid)>,
    /// The group of a request whose response does not name it, or the user of a login.
    pub group: KafkaString,
    /// Whether a consumer has received no record.
    pub is_empty: bool,
}

impl KafkaOutcome {
    /// The status that HTTP has for this result.
    pub fn status(&self) -> u16 {
        self.failure.unwrap_or(OK)
    }

    /// Sets the result of a request that gets no response, or whose response is not inspected.
    pub fn fail(&mut self, status: u16) {
        self.failure = Some(status);
    }

    /// Whether another peer may have a leader or records that this one lacks.
    pub fn lacks_progress(&self) -> bool {
        self.is_empty || [Code::NoLeader, Code::Timeout].iter().any(|code| code.status() == self.status())
    }

    /// The refused topics and groups, separated by commas.
    pub fn refused_names(&self, service: &Service) -> String {
        let by_id = |id| {
            let meta = service.node.handle()?.meta();
            Some(meta.topic_by_id(topic_id(id))?.name.to_string())
        };
        let names = self.refused.iter().map(|(name, id)| by_id(*id).unwrap_or_else(|| name.to_string()));
        let names: Vec<String> = names.filter(|name| !name.is_empty()).collect();
        if names.is_empty() { self.group.to_string() } else { names.join(",") }
    }

    pub fn add(&mut self, code: i16) {
        self.add_named(code, &KafkaString::default());
    }

    fn add_named(&mut self, code: i16, name: &KafkaString) {
        self.add_topic(code, name, KafkaUuid::ZERO);
    }

    pub fn add_topic(&mut self, code: i16, name: &KafkaString, id: KafkaUuid) {
        if code == error::NONE {
            return;
        }
        // A publish to the topic of the groups is refused with the code of an invalid name.
        let is_internal = ErrorCode::from(code) == ErrorCode::InvalidTopicException
            && (name.as_str() == KAFKA_GROUPS || !id.is_nil());
        let status = if is_internal { Code::Forbidden.status().as_u16() } else { error::status(code) };
        if !is_refusal(status) {
            self.failure.get_or_insert(status);
            return;
        }
        if self.refused.is_empty() {
            self.failure = Some(status);
        }
        let subject = (name.clone(), id);
        if self.refused.len() < REFUSED_MAX && !self.refused.contains(&subject) {
            self.refused.push(subject);
        }
    }
}

/// The response to an admitted request.
pub(super) trait KafkaResponse {
    fn set_throttle_ms(&mut self, throttle_ms: i32);

    /// Adds all error codes of the response.
    fn report(&self, outcome: &mut KafkaOutcome);

    fn encode(&self, out: &mut BytesMut, version: i16) -> kacrab_protocol::Result<()>;
}

/// Implements [`KafkaResponse`]. Each block is the body of `report`.
macro_rules! responses {
    (|$response:ident, $outcome:ident| $($($name:ident)|+ => $report:block)*) => {$($(
        impl KafkaResponse for messages::$name {
            fn set_throttle_ms(&mut self, throttle_ms: i32) {
                self.throttle_time_ms = throttle_ms;
            }

            fn report(&self, $outcome: &mut KafkaOutcome) {
                let $response = self;
                $report
            }

            fn encode(&self, out: &mut BytesMut, version: i16) -> kacrab_protocol::Result<()> {
                self.write(out, version)
            }
        }
    )+)*};
}

/// Adds the error codes of a list of results with names.
macro_rules! named {
    ($outcome:ident, $results:expr, $name:ident) => {
        for result in &$results {
            $outcome.add_named(result.error_code, &result.$name);
        }
    };
}

/// Adds the error codes of the partitions in a list of topics.
macro_rules! partitions {
    ($outcome:ident, $topics:expr, $partitions:ident, $add:ident($name:ident $(, $id:ident)?)) => {
        for topic in &$topics {
            for partition in &topic.$partitions {
                $outcome.$add(partition.error_code, &topic.$name $(, topic.$id)?);
            }
        }
    };
}

responses! { |response, outcome|
    ProduceResponseData => {
        partitions!(outcome, response.responses, partition_responses, add_topic(name, topic_id));
    }
    ListOffsetsResponseData | DeleteRecordsResponseData | TxnOffsetCommitResponseData | DescribeProducersResponseData => {
        partitions!(outcome, response.topics, partitions, add_named(name));
    }
    MetadataResponseData => {
        for topic in &response.topics {
            outcome.add_topic(topic.error_code, &topic.name.clone().unwrap_or_default(), topic.topic_id);
        }
    }
    DeleteTopicsResponseData => {
        for topic in &response.responses {
            outcome.add_topic(topic.error_code, &topic.name.clone().unwrap_or_default(), topic.topic_id);
        }
    }
    AddPartitionsToTxnResponseData => {
        for topic in &response.results_by_topic_v3_and_below {
            topic.results_by_partition.iter().for_each(|result| outcome.add_named(result.partition_error_code, &topic.name));
        }
    }
    DescribeTransactionsResponseData => { named!(outcome, response.transaction_states, transactional_id); }
    CreateTopicsResponseData => { named!(outcome, response.topics, name); }
    CreatePartitionsResponseData => { named!(outcome, response.results, name); }
    DescribeConfigsResponseData => { named!(outcome, response.results, resource_name); }
    AlterConfigsResponseData | IncrementalAlterConfigsResponseData => {
        named!(outcome, response.responses, resource_name);
    }
    OffsetCommitResponseData => {
        partitions!(outcome, response.topics, partitions, add_topic(name, topic_id));
    }
    AlterPartitionReassignmentsResponseData => {
        outcome.add(response.error_code);
        partitions!(outcome, response.responses, partitions, add_named(name));
    }
    OffsetDeleteResponseData => {
        outcome.add(response.error_code);
        partitions!(outcome, response.topics, partitions, add_named(name));
    }
    OffsetFetchResponseData => {
        outcome.add(response.error_code);
        partitions!(outcome, response.topics, partitions, add_named(name));
        named!(outcome, response.groups, group_id);
        for group in &response.groups {
            partitions!(outcome, group.topics, partitions, add_topic(name, topic_id));
        }
    }
    FindCoordinatorResponseData => {
        outcome.add(response.error_code);
        named!(outcome, response.coordinators, key);
    }
    DescribeGroupsResponseData | ConsumerGroupDescribeResponseData => {
        named!(outcome, response.groups, group_id);
    }
    DeleteGroupsResponseData => { named!(outcome, response.results, group_id); }
    DescribeUserScramCredentialsResponseData => {
        outcome.add(response.error_code);
        named!(outcome, response.results, user);
    }
    AlterUserScramCredentialsResponseData => { named!(outcome, response.results, user); }
    AlterClientQuotasResponseData => { response.entries.iter().for_each(|entry| outcome.add(entry.error_code)); }
    CreateAclsResponseData => { response.results.iter().for_each(|result| outcome.add(result.error_code)); }
    DeleteAclsResponseData => {
        response.filter_results.iter().for_each(|result| outcome.add(result.error_code));
    }
    JoinGroupResponseData | SyncGroupResponseData | HeartbeatResponseData | LeaveGroupResponseData
    | ConsumerGroupHeartbeatResponseData | ListGroupsResponseData | InitProducerIdResponseData
    | AddOffsetsToTxnResponseData | EndTxnResponseData | ListTransactionsResponseData
    | DescribeClientQuotasResponseData | ListPartitionReassignmentsResponseData
    | DescribeAclsResponseData | DescribeLogDirsResponseData | DescribeClusterResponseData => {
        outcome.add(response.error_code);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_counts_before_other_errors_and_names_each_topic_once() {
        let mut outcome = KafkaOutcome::default();
        let mut add = |code: ErrorCode, name| {
            outcome.add_named(code.into(), &KafkaString::from_static(name));
            outcome.status()
        };
        assert_eq!(add(ErrorCode::None, "a"), 200);
        assert_eq!(add(ErrorCode::UnknownTopicOrPartition, "b"), 404);
        assert_eq!(add(ErrorCode::NotLeaderOrFollower, "c"), 404);
        for name in ["d", "d", "e"] {
            assert_eq!(add(ErrorCode::TopicAuthorizationFailed, name), 403);
        }
        let names: Vec<&str> = outcome.refused.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["d", "e"]);
    }
}

//! The headers of a request and of its response.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes, BytesMut};
use hcube_api::Problem;
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::{
    ApiKey, ApiVersion, ApiVersionsResponseData, ErrorCode, FinalizedFeatureKey, RequestHeaderData,
    ResponseHeaderData, SupportedFeatureKey,
};
use kacrab_protocol::version::{request_header_version, response_header_version};

use super::frame::frame;
use super::outcome::{KafkaOutcome, KafkaResponse};
use super::quotas::limits::UserLimits;
use super::redirect::ClientRedirects;
use super::transactions::per_connection::ConnectionTransactions;
use crate::service::Service;
use crate::service::access::audit::{AuditOutcome, AuditedRequest};
use crate::service::access::caller::Caller;
use crate::service::access::connection::SharedAddress;
use crate::service::access::ending::{EndedRequest, LOGIN_LABEL};
use crate::service::broker::BrokerClient;

/// The requests that this peer serves, and their versions: those of Kafka 4.
///
/// Clients with old versions of librdkafka do not compress unless `Produce` and `SaslHandshake` begin at version 0. The earliest
/// versions of `Produce` are therefore announced, but not served.
const SERVED: [(ApiKey, i16, i16); 46] = [
    (ApiKey::Produce, 0, 13),
    (ApiKey::Fetch, 4, 17),
    (ApiKey::ListOffsets, 1, 10),
    (ApiKey::Metadata, 0, 13),
    (ApiKey::OffsetCommit, 2, 10),
    (ApiKey::OffsetFetch, 1, 10),
    (ApiKey::FindCoordinator, 0, 6),
    (ApiKey::JoinGroup, 0, 9),
    (ApiKey::Heartbeat, 0, 4),
    (ApiKey::LeaveGroup, 0, 5),
    (ApiKey::SyncGroup, 0, 5),
    (ApiKey::DescribeGroups, 0, 6),
    (ApiKey::ListGroups, 0, 5),
    (ApiKey::SaslHandshake, 0, 1),
    (ApiKey::ApiVersions, 0, 4),
    (ApiKey::CreateTopics, 2, 7),
    (ApiKey::DeleteTopics, 1, 6),
    (ApiKey::DeleteRecords, 0, 2),
    (ApiKey::InitProducerId, 0, 5),
    (ApiKey::AddPartitionsToTxn, 0, 3),
    (ApiKey::AddOffsetsToTxn, 0, 4),
    (ApiKey::EndTxn, 0, 5),
    (ApiKey::TxnOffsetCommit, 0, 5),
    (ApiKey::DescribeAcls, 1, 3),
    (ApiKey::CreateAcls, 1, 3),
    (ApiKey::DeleteAcls, 1, 3),
    (ApiKey::DescribeConfigs, 1, 4),
    (ApiKey::AlterConfigs, 0, 2),
    (ApiKey::DescribeLogDirs, 1, 4),
    (ApiKey::SaslAuthenticate, 0, 2),
    (ApiKey::CreatePartitions, 0, 3),
    (ApiKey::DeleteGroups, 0, 2),
    (ApiKey::IncrementalAlterConfigs, 0, 1),
    (ApiKey::AlterPartitionReassignments, 0, 1),
    (ApiKey::ListPartitionReassignments, 0, 0),
    (ApiKey::OffsetDelete, 0, 0),
    (ApiKey::DescribeClientQuotas, 0, 1),
    (ApiKey::AlterClientQuotas, 0, 1),
    (ApiKey::DescribeUserScramCredentials, 0, 0),
    (ApiKey::AlterUserScramCredentials, 0, 0),
    (ApiKey::DescribeCluster, 0, 2),
    (ApiKey::DescribeProducers, 0, 0),
    (ApiKey::DescribeTransactions, 0, 0),
    (ApiKey::ListTransactions, 0, 2),
    (ApiKey::ConsumerGroupHeartbeat, 0, 1),
    (ApiKey::ConsumerGroupDescribe, 0, 1),
];

/// From this version on, the list of versions has features too.
const FEATURES_VERSION: i16 = 3;
/// Bytes of a header at most, with the name of the client.
const HEADER_BYTES_MAX: usize = 4096;

/// A request with its header.
#[derive(Debug)]
pub(super) struct KafkaRequest {
    pub key: ApiKey,
    pub version: i16,
    pub correlation: i32,
    /// The name that the client gives itself.
    pub client_id: String,
    pub body: Bytes,
    pub began: Instant,
    /// How long the quotas of the client delay its next request.
    pub throttle: Duration,
    pub outcome: KafkaOutcome,
    /// Why its sender was not admitted.
    refusal: String,
}

/// What a request needs to be served.
#[derive(Clone)]
pub(super) struct KafkaContext {
    pub service: Arc<Service>,
    pub broker: BrokerClient,
    /// Address of the client, or of a proxy before it.
    pub client: IpAddr,
    pub client_id: String,
    /// Only for clients that cannot reach each peer at an address of its own. They see a single broker at this one.
    pub shared_address: Option<Arc<SharedAddress>>,
    /// The port of the connection, at a listener for users.
    pub listener_port: Option<u16>,
    pub presence: Arc<ClientPresence>,
    pub redirects: ClientRedirects,
    pub transactions: ConnectionTransactions,
    pub quotas: UserLimits,
}

/// Whether the client of a connection still waits for its responses.
#[derive(Debug, Default)]
pub(super) struct ClientPresence {
    /// It has closed the connection. What it has sent before is still served.
    pub is_closed: AtomicBool,
    /// It has done so while this peer could not serve it. Its remaining commits could replace later ones.
    pub has_given_up: AtomicBool,
}

impl KafkaContext {
    /// Writes a change of a topic, a user or an ACL to the audit log, if it was made. Refusals are logged when their request ends.
    pub fn audit<E>(&self, method: &str, topic: &KafkaString, result: Result<(), E>) {
        if result.is_ok() {
            let outcome = AuditOutcome::Changed;
            let request = AuditedRequest {
                outcome,
                method,
                path: topic.as_str(),
                client: self.client,
                status: 200,
                detail: "",
            };
            self.service.audit.record(&request, Some(&self.broker.caller));
        }
    }
}

/// What a connection does with a frame.
#[derive(Debug)]
pub(super) enum ParsedRequest {
    Request(KafkaRequest),
    /// A request for the supported versions, in a version that is not supported itself. The response lists the supported ones.
    UnknownVersions {
        correlation: i32,
    },
    /// Kafka closes the connection then, too.
    Unsupported {
        key: i16,
        version: i16,
    },
}

impl KafkaRequest {
    pub fn parse(mut frame: Bytes) -> kacrab_protocol::Result<ParsedRequest> {
        let mut numbers = frame.clone();
        let key = kacrab_protocol::primitives::read_i16(&mut numbers)?;
        let version = kacrab_protocol::primitives::read_i16(&mut numbers)?;
        let correlation = kacrab_protocol::primitives::read_i32(&mut numbers)?;
        let served = SERVED.iter().find(|(served, ..)| *served as i16 == key);
        match served {
            Some((key, min, max)) if (*min..=*max).contains(&version) => {
                let mut start = frame.slice(..frame.len().min(HEADER_BYTES_MAX));
                let before = start.len();
                let header =
                    RequestHeaderData::read(&mut start, request_header_version(*key as i16, version))?;
                frame.advance(before - start.len());
                let client_id = header.client_id.unwrap_or_default().to_string();
                Ok(ParsedRequest::Request(Self { version, correlation, client_id, ..Self::new(*key, frame) }))
            }
            Some((ApiKey::ApiVersions, ..)) => Ok(ParsedRequest::UnknownVersions { correlation }),
            _ => Ok(ParsedRequest::Unsupported { key, version }),
        }
    }

    fn new(key: ApiKey, body: Bytes) -> Self {
        Self {
            key,
            version: 0,
            correlation: 0,
            client_id: String::new(),
            body,
            began: Instant::now(),
            throttle: Duration::ZERO,
            outcome: KafkaOutcome::default(),
            refusal: String::new(),
        }
    }

    /// A login without a header.
    pub fn bare_login(message: Bytes) -> Self {
        Self::new(ApiKey::SaslAuthenticate, message)
    }

    /// Ends the request with its [`Self::outcome`]. `caller` is `None` without a valid token.
    pub fn finish(&self, service: &Service, client: IpAddr, caller: Option<&Caller>) {
        let request = EndedRequest {
            label: self.label(),
            method: &format_args!("{:?}", self.key),
            path: &fmt::from_fn(|out| out.write_str(&self.outcome.refused_names(service))),
            client,
            status: self.outcome.status(),
            detail: &self.refusal,
            is_audited: false,
            began: self.began,
        };
        service.finish(&request, caller);
    }

    /// Ends a request whose result is that of its admission.
    pub fn finish_admission(
        &mut self,
        service: &Service,
        client: IpAddr,
        admitted: Result<&Caller, &Problem>,
    ) {
        if let Err(problem) = admitted {
            self.outcome.fail(problem.status);
            self.refusal = problem.detail.to_string();
        }
        self.finish(service, client, admitted.ok());
    }

    /// The value of the label `operation` in metrics.
    pub fn label(&self) -> &'static str {
        match self.key {
            ApiKey::Produce => "kafka-produce",
            ApiKey::Fetch => "kafka-fetch",
            ApiKey::Metadata => "kafka-metadata",
            ApiKey::ListOffsets => "kafka-list-offsets",
            ApiKey::EndTxn => "kafka-end-transaction",
            ApiKey::SaslAuthenticate => LOGIN_LABEL,
            _ => "kafka-other",
        }
    }

    /// Encodes the response to an admitted request with its throttle time, and keeps its error codes.
    pub fn respond(&mut self, mut response: impl KafkaResponse) -> kacrab_protocol::Result<Bytes> {
        response.set_throttle_ms(self.throttle_ms());
        response.report(&mut self.outcome);
        self.response(|out, version| response.encode(out, version))
    }

    pub fn throttle_ms(&self) -> i32 {
        i32::try_from(self.throttle.as_millis()).unwrap_or(i32::MAX)
    }

    /// Encodes a response with its length and header.
    pub fn response(
        &self,
        write: impl FnOnce(&mut BytesMut, i16) -> kacrab_protocol::Result<()>,
    ) -> kacrab_protocol::Result<Bytes> {
        response(self.correlation, response_header_version(self.key as i16, self.version), |out| {
            write(out, self.version)
        })
    }
}

fn response(
    correlation_id: i32,
    header_version: i16,
    write: impl FnOnce(&mut BytesMut) -> kacrab_protocol::Result<()>,
) -> kacrab_protocol::Result<Bytes> {
    frame(|out| {
        ResponseHeaderData::default().with_correlation_id(correlation_id).write(out, header_version)?;
        write(out)
    })
}

/// The versions that this peer serves. The feature makes clients use the transactions of KIP-890.
pub(super) fn versions_for(version: i16) -> ApiVersionsResponseData {
    if version < FEATURES_VERSION {
        return versions();
    }
    let name = KafkaString::from_static("transaction.version");
    let supported =
        SupportedFeatureKey::default().with_name(name.clone()).with_min_version(1).with_max_version(2);
    let finalized =
        FinalizedFeatureKey::default().with_name(name).with_min_version_level(2).with_max_version_level(2);
    versions()
        .with_supported_features(vec![supported])
        .with_finalized_features_epoch(0)
        .with_finalized_features(vec![finalized])
}

fn versions() -> ApiVersionsResponseData {
    let versions = SERVED.iter().map(|(key, min, max)| {
        ApiVersion::default().with_api_key(*key as i16).with_min_version(*min).with_max_version(*max)
    });
    ApiVersionsResponseData::default().with_api_keys(versions.collect())
}

/// The response to a client that asked for versions in a way which this peer does not know. It has the oldest format.
/// It only lists this request. With the whole list, franz-go would not ask again, and would miss the features.
pub(super) fn unknown_versions(correlation: i32) -> kacrab_protocol::Result<Bytes> {
    let mut body = versions().with_error_code(ErrorCode::UnsupportedVersion.into());
    body.api_keys.retain(|api| api.api_key == ApiKey::ApiVersions as i16);
    response(correlation, 0, |out| body.write(out, 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const INTRODUCTION: &str = "\
# Kafka requests

The requests of [Kafka clients](../kafka.md) that every peer serves. This page is generated from `node/src/kafka/request.rs`.

## Served
| request | key | versions | note |
|---|---|---|---|
";

    const NOT_SERVED: &str = "
## Not served
Peers do not announce the following requests, and close a connection that sends one. Many are only used between Kafka's own
brokers and controllers.

| request | key |
|---|---|
";

    fn note(key: ApiKey) -> &'static str {
        match key {
            ApiKey::Produce => "versions 0 to 2 are only announced, so that old clients compress",
            ApiKey::DescribeAcls | ApiKey::CreateAcls | ApiKey::DeleteAcls => {
                "for [users](../kafka-users.md) and administrators"
            }
            ApiKey::DescribeClientQuotas | ApiKey::AlterClientQuotas => {
                "for [users](../kafka-users.md#quotas)"
            }
            ApiKey::AlterPartitionReassignments => {
                "changes the [reported factor](../kafka.md#replication-factor), and refuses moves"
            }
            ApiKey::CreateTopics | ApiKey::CreatePartitions => {
                "of an assignment, only the numbers of partitions and replicas count"
            }
            ApiKey::OffsetCommit => "offsets have no leader epoch and no retention time of their own",
            ApiKey::ListPartitionReassignments => "the partitions of moving slots",
            _ => "",
        }
    }

    #[test]
    fn the_reference_of_kafka_requests_is_current() {
        let mut page = INTRODUCTION.to_owned();
        for (key, min, max) in SERVED {
            let versions = if min == max { min.to_string() } else { format!("{min} to {max}") };
            page += &format!("| {key:?} | {} | {versions} | {} |\n", key as i16, note(key));
        }
        page += NOT_SERVED;
        let known = (0..=i16::MAX).filter_map(ApiKey::from_i16);
        for key in known.filter(|key| SERVED.iter().all(|(served, ..)| served != key)) {
            page += &format!("| {key:?} | {} |\n", key as i16);
        }
        let path = "../docs/reference/kafka.md";
        if std::env::var_os("HCUBE_BLESS").is_some() {
            std::fs::write(path, &page).unwrap();
        }
        assert!(
            std::fs::read_to_string(path).is_ok_and(|committed| committed == page),
            "docs/reference/kafka.md differs; to update it: HCUBE_BLESS=1 tests/run --stage unit -- reference"
        );
    }

    #[test]
    fn a_newer_client_only_learns_how_to_ask_again() {
        let body = ApiVersionsResponseData::read(&mut unknown_versions(1).unwrap().split_off(8), 0).unwrap();
        let keys: Vec<_> = body.api_keys.iter().map(|api| (api.api_key, api.max_version)).collect();
        assert_eq!(keys, [(ApiKey::ApiVersions as i16, 4)]);
    }
}

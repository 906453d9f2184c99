//! The headers of a request and of its response.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::{Buf as _, Bytes, BytesMut};
use hcube_api::{Code, Problem};
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::{
    ApiKey, ApiVersion, ApiVersionsResponseData, ErrorCode, RequestHeaderData, ResponseHeaderData,
};
use kacrab_protocol::version::{request_header_version, response_header_version};

use super::coordinator::Coordinators;
use super::frame::frame;
use super::gateway::Gateway;
use crate::service::Service;
use crate::service::audit::{AuditOutcome, AuditedRequest};
use crate::service::broker::BrokerClient;

/// The requests that this peer serves, and their versions: those of Kafka 4.
///
/// Clients with old versions of librdkafka do not compress unless `Produce` and `SaslHandshake` begin at version 0. The earliest
/// versions of `Produce` are therefore announced, but not served.
const SERVED: [(ApiKey, i16, i16); 33] = [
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
    (ApiKey::OffsetDelete, 0, 0),
    (ApiKey::DescribeCluster, 0, 2),
    (ApiKey::ConsumerGroupHeartbeat, 0, 1),
    (ApiKey::ConsumerGroupDescribe, 0, 1),
];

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
}

/// What a request needs to be served.
#[derive(Clone)]
pub(super) struct KafkaContext {
    pub service: Arc<Service>,
    pub broker: BrokerClient,
    /// Address of the client, or of a proxy before it.
    pub client: IpAddr,
    pub client_id: String,
    pub coordinators: Arc<Coordinators>,
    /// Only for clients that cannot reach each peer at an address of its own.
    pub gateway: Option<Arc<Gateway>>,
}

impl KafkaContext {
    /// Writes a change of a topic to the audit log.
    pub fn audit(&self, method: &str, topic: &KafkaString, result: Result<(), &Problem>) {
        let outcome = match result {
            Ok(()) => AuditOutcome::Changed,
            Err(problem) if matches!(problem.code, Code::Forbidden | Code::Unauthorized) => {
                AuditOutcome::Refused
            }
            Err(_) => return,
        };
        let status = result.err().map_or(200, |problem| problem.status);
        let request = AuditedRequest { outcome, method, path: topic.as_str(), client: self.client, status };
        self.service.audit.record(&request, Some(&self.broker.caller));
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
        let began = Instant::now();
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
                let (key, body) = (*key, frame);
                Ok(ParsedRequest::Request(Self { key, version, correlation, client_id, body, began }))
            }
            Some((ApiKey::ApiVersions, ..)) => Ok(ParsedRequest::UnknownVersions { correlation }),
            _ => Ok(ParsedRequest::Unsupported { key, version }),
        }
    }

    /// The value of the label `operation` in metrics.
    pub fn label(&self) -> &'static str {
        match self.key {
            ApiKey::Produce => "kafka-produce",
            ApiKey::Fetch => "kafka-fetch",
            ApiKey::Metadata => "kafka-metadata",
            ApiKey::ListOffsets => "kafka-list-offsets",
            _ => "kafka-other",
        }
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

/// The versions that this peer serves.
pub(super) fn versions() -> ApiVersionsResponseData {
    let versions = SERVED.iter().map(|(key, min, max)| {
        ApiVersion::default().with_api_key(*key as i16).with_min_version(*min).with_max_version(*max)
    });
    ApiVersionsResponseData::default().with_api_keys(versions.collect())
}

/// The response to a client that asked for versions in a way which this peer does not know. It has the oldest format.
pub(super) fn unknown_versions(correlation: i32) -> kacrab_protocol::Result<Bytes> {
    let body = versions().with_error_code(ErrorCode::UnsupportedVersion.into());
    response(correlation, 0, |out| body.write(out, 0))
}

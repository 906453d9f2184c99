//! Calls the function for each kind of request.

use std::io;

use anyhow::Context as _;
use bytes::{Bytes, BytesMut};
use kacrab_protocol::Result;
use kacrab_protocol::generated::{
    AlterConfigsRequestData, ApiKey, ConsumerGroupDescribeRequestData, ConsumerGroupDescribeResponseData,
    ConsumerGroupHeartbeatRequestData, ConsumerGroupHeartbeatResponseData, CreateAclsRequestData,
    CreatePartitionsRequestData, CreateTopicsRequestData, DeleteAclsRequestData, DeleteGroupsRequestData,
    DeleteGroupsResponseData, DeleteRecordsRequestData, DeleteTopicsRequestData, DescribeAclsRequestData,
    DescribeClusterRequestData, DescribeConfigsRequestData, DescribeGroupsRequestData,
    DescribeGroupsResponseData, DescribeLogDirsRequestData, FetchRequestData, FindCoordinatorRequestData,
    HeartbeatRequestData, HeartbeatResponseData, IncrementalAlterConfigsRequestData,
    InitProducerIdRequestData, JoinGroupRequestData, JoinGroupResponseData, LeaveGroupRequestData,
    LeaveGroupResponseData, ListGroupsRequestData, ListGroupsResponseData, ListOffsetsRequestData,
    MetadataRequestData, OffsetCommitRequestData, OffsetCommitResponseData, OffsetDeleteRequestData,
    OffsetDeleteResponseData, OffsetFetchRequestData, OffsetFetchResponseData, SyncGroupRequestData,
    SyncGroupResponseData,
};

use super::outcome::KafkaResponse as _;
use super::produce::Upload;
use super::request::{KafkaContext, KafkaRequest};
use super::{
    acls, cluster, commits, consumer_groups, fetch, gateway, groups, log_dirs, offsets, produce, settings,
    topics,
};
use crate::service::memory::Reservation;

impl KafkaRequest {
    /// Serves all requests except `Produce` and those that concern the connection itself. `memory` is that of the response.
    ///
    /// # Errors
    /// If the request is malformed, or a coordinator behind a [gateway] cannot be reached.
    pub async fn serve(&mut self, context: KafkaContext, memory: &mut Reservation) -> anyhow::Result<Bytes> {
        /// Reads the request, calls the function and encodes its result.
        macro_rules! serve {
            ($request:ident, $serve:expr $(, $version:expr)?) => {{
                let request = $request::read(&mut self.body, self.version)?;
                let response = $serve(context, request $(, $version)?).await;
                self.respond(response)
            }};
        }
        /// The response to a request for one group, from this peer or from the one that coordinates it.
        macro_rules! coordinated {
            ($request:expr, $group:expr, $response:ident, $serve:expr $(, $version:expr)?) => {
                match cluster::coordinator_behind_gateway(&context, &$group) {
                    Some(peer) => {
                        let write = |out: &mut BytesMut, version| $request.write(out, version);
                        self.forward(&context, &peer, write, $response::read).await?
                    }
                    None => $serve(context.clone(), $request $(, $version)?).await,
                }
            };
        }
        /// Like `serve`, for a request with the field `group_id`.
        macro_rules! serve_group {
            ($request:ident, $response:ident, $serve:expr $(, $version:expr)?) => {{
                let request = $request::read(&mut self.body, self.version)?;
                self.outcome.group = request.group_id.clone();
                let response = coordinated!(request, request.group_id, $response, $serve $(, $version)?);
                self.respond(response)
            }};
        }
        /// Like `serve`, for a request with a list of groups. They can have different coordinators.
        macro_rules! serve_groups {
            (
                $request:ident { $groups:ident $(: $name:ident)? }, $response:ident { $results:ident },
                $serve:expr $(, $version:expr)?
            ) => {{
                let mut request = $request::read(&mut self.body, self.version)?;
                let mut response = $response::default();
                for group in std::mem::take(&mut request.$groups) {
                    let one = $request { $groups: vec![group.clone()], ..request.clone() };
                    let part = coordinated!(one, group$(.$name)?, $response, $serve $(, $version)?);
                    response.$results.extend(part.$results);
                }
                self.respond(response)
            }};
        }
        let response = match self.key {
            ApiKey::Fetch => {
                let request = FetchRequestData::read(&mut self.body, self.version)?;
                let response = fetch::fetch(context, request, memory).await;
                // A buffer that grows would copy the records again.
                let bytes = response.encoded_len(self.version)?;
                self.respond_reserving(response, bytes)
            }
            ApiKey::ListOffsets => serve!(ListOffsetsRequestData, offsets::list),
            ApiKey::Metadata => {
                let request = MetadataRequestData::read(&mut self.body, self.version)?;
                let all = self.version == 0 && request.topics.as_ref().is_some_and(Vec::is_empty);
                let request = if all { request.with_topics(None) } else { request };
                let response = cluster::metadata(context, request).await;
                self.respond(response)
            }
            ApiKey::CreateTopics => serve!(CreateTopicsRequestData, topics::create),
            ApiKey::DeleteTopics => serve!(DeleteTopicsRequestData, topics::delete),
            ApiKey::DeleteRecords => serve!(DeleteRecordsRequestData, offsets::delete_records),
            ApiKey::InitProducerId => serve!(InitProducerIdRequestData, produce::init_producer),
            ApiKey::DescribeConfigs => serve!(DescribeConfigsRequestData, settings::describe),
            ApiKey::IncrementalAlterConfigs => serve!(IncrementalAlterConfigsRequestData, settings::alter),
            ApiKey::AlterConfigs => serve!(AlterConfigsRequestData, settings::replace),
            ApiKey::DescribeLogDirs => serve!(DescribeLogDirsRequestData, log_dirs::describe),
            ApiKey::DescribeAcls => serve!(DescribeAclsRequestData, acls::describe),
            ApiKey::CreateAcls => serve!(CreateAclsRequestData, acls::create),
            ApiKey::DeleteAcls => serve!(DeleteAclsRequestData, acls::delete),
            ApiKey::CreatePartitions => serve!(CreatePartitionsRequestData, topics::create_partitions),
            ApiKey::DescribeCluster => serve!(DescribeClusterRequestData, cluster::describe),
            ApiKey::FindCoordinator => {
                let request = FindCoordinatorRequestData::read(&mut self.body, self.version)?;
                self.outcome.group = request.key.clone();
                let response = cluster::find_coordinator(context, request, self.version).await;
                self.respond(response)
            }
            ApiKey::JoinGroup => {
                serve_group!(JoinGroupRequestData, JoinGroupResponseData, groups::join, self.version)
            }
            ApiKey::SyncGroup => serve_group!(SyncGroupRequestData, SyncGroupResponseData, groups::sync),
            ApiKey::Heartbeat => serve_group!(HeartbeatRequestData, HeartbeatResponseData, groups::heartbeat),
            ApiKey::LeaveGroup => {
                serve_group!(LeaveGroupRequestData, LeaveGroupResponseData, groups::leave, self.version)
            }
            ApiKey::OffsetCommit => {
                serve_group!(OffsetCommitRequestData, OffsetCommitResponseData, commits::commit)
            }
            ApiKey::OffsetDelete => {
                serve_group!(OffsetDeleteRequestData, OffsetDeleteResponseData, commits::delete)
            }
            ApiKey::ConsumerGroupHeartbeat => serve_group!(
                ConsumerGroupHeartbeatRequestData,
                ConsumerGroupHeartbeatResponseData,
                consumer_groups::heartbeat
            ),
            ApiKey::ConsumerGroupDescribe => serve_groups!(
                ConsumerGroupDescribeRequestData { group_ids },
                ConsumerGroupDescribeResponseData { groups },
                consumer_groups::describe
            ),
            ApiKey::OffsetFetch if self.version < commits::GROUPS_VERSION => {
                serve_group!(OffsetFetchRequestData, OffsetFetchResponseData, commits::fetch, self.version)
            }
            ApiKey::OffsetFetch => serve_groups!(
                OffsetFetchRequestData { groups: group_id },
                OffsetFetchResponseData { groups },
                commits::fetch,
                self.version
            ),
            ApiKey::DescribeGroups => serve_groups!(
                DescribeGroupsRequestData { groups },
                DescribeGroupsResponseData { groups },
                groups::describe,
                self.version
            ),
            ApiKey::DeleteGroups => serve_groups!(
                DeleteGroupsRequestData { groups_names },
                DeleteGroupsResponseData { results },
                groups::delete
            ),
            ApiKey::ListGroups => {
                let request = ListGroupsRequestData::read(&mut self.body, self.version)?;
                let mut response = groups::list(context.clone(), request.clone()).await;
                for peer in cluster::others_behind_gateway(&context) {
                    let write = |out: &mut BytesMut, version| request.write(out, version);
                    // Other peers coordinate the groups of one that has failed.
                    let others = self.forward(&context, &peer, write, ListGroupsResponseData::read).await;
                    response.groups.extend(others.into_iter().flat_map(|response| response.groups));
                }
                self.respond(response)
            }
            ApiKey::Produce | ApiKey::ApiVersions | ApiKey::SaslHandshake | ApiKey::SaslAuthenticate => {
                unreachable!("the connection serves these itself")
            }
            _ => unreachable!("only served requests are parsed"),
        };
        Ok(response?)
    }

    /// Sends a request of this kind and version to another peer.
    async fn forward<T>(
        &self,
        context: &KafkaContext,
        peer: &str,
        write: impl FnOnce(&mut BytesMut, i16) -> Result<()>,
        read: impl FnOnce(&mut Bytes, i16) -> Result<T>,
    ) -> anyhow::Result<T> {
        let gateway = context.gateway.as_ref().context("the client can connect to all peers")?;
        let request = gateway::encode(self.key, self.version, &context.client_id, write)?;
        let response = gateway.send(peer, &request).await?;
        Ok(gateway::decode(self.key, self.version, response, read)?)
    }

    /// Waits for the outcome of the batches. `None` if the client wants no response.
    ///
    /// # Errors
    /// If a batch was refused and the client wants no response. Closing the connection is then the only way to tell it.
    pub async fn produce(&mut self, upload: Upload) -> io::Result<Option<Bytes>> {
        let wants_response = upload.wants_response;
        let response = upload.response().await;
        if wants_response {
            return self.respond(response).map(Some).map_err(io::Error::other);
        }
        response.report(&mut self.outcome);
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        match partitions.find(|partition| partition.error_code != 0) {
            Some(refused) => {
                Err(io::Error::other(format!("a publish failed with error {}", refused.error_code)))
            }
            None => Ok(None),
        }
    }
}

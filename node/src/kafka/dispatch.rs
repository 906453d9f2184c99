//! Calls the function for each kind of request.

use std::io;

use bytes::Bytes;
use futures_util::FutureExt as _;
use kacrab_protocol::generated::{
    AddOffsetsToTxnRequestData, AddPartitionsToTxnRequestData, AlterClientQuotasRequestData,
    AlterConfigsRequestData, AlterPartitionReassignmentsRequestData, AlterUserScramCredentialsRequestData,
    ApiKey, ConsumerGroupDescribeRequestData, ConsumerGroupHeartbeatRequestData, CreateAclsRequestData,
    CreatePartitionsRequestData, CreateTopicsRequestData, DeleteAclsRequestData, DeleteGroupsRequestData,
    DeleteRecordsRequestData, DeleteTopicsRequestData, DescribeAclsRequestData,
    DescribeClientQuotasRequestData, DescribeClusterRequestData, DescribeConfigsRequestData,
    DescribeGroupsRequestData, DescribeLogDirsRequestData, DescribeProducersRequestData,
    DescribeTransactionsRequestData, DescribeUserScramCredentialsRequestData, EndTxnRequestData,
    FindCoordinatorRequestData, HeartbeatRequestData, IncrementalAlterConfigsRequestData,
    InitProducerIdRequestData, JoinGroupRequestData, LeaveGroupRequestData, ListGroupsRequestData,
    ListOffsetsRequestData, ListPartitionReassignmentsRequestData, ListTransactionsRequestData,
    MetadataRequestData, OffsetCommitRequestData, OffsetDeleteRequestData, OffsetFetchRequestData,
    SyncGroupRequestData, TxnOffsetCommitRequestData,
};

use super::decoded_size;
use super::entries::RequestEntries as _;
use super::error::Unanswered;
use super::groups::{self, admin, classic, consumer};
use super::outcome::KafkaResponse as _;
use super::produce::Upload;
use super::request::{KafkaContext, KafkaRequest};
use super::{
    acls, cluster, log_dirs, offsets, produce, quotas, reassignments, settings, topics, transactions, users,
};

impl KafkaRequest {
    /// Serves all requests except `Produce`, `Fetch` and those that concern the connection itself.
    ///
    /// # Errors
    /// If the request is malformed, or has more entries than there is memory for.
    pub async fn serve(&mut self, mut context: KafkaContext) -> Result<Bytes, Unanswered> {
        /// Reads the request, calls the function and encodes its result. A field in braces has the group of the request,
        /// and one in brackets its timeout.
        /// Without the boxes, all handlers would become one function, which compiles slowly.
        macro_rules! serve {
            ($request:ident $({ $group:ident })? $([$timeout:ident])?, $serve:expr $(, $version:expr)?) => {{
                let mut request = $request::read(&mut self.body, self.version)?;
                context.broker.memory.add(request.prepare())?;
                $(self.outcome.group = request.$group.clone();)?
                $(context.broker.limit_timeout(request.$timeout);)?
                let response = $serve(context, request $(, $version)?).boxed().await;
                Ok(self.respond(response)?)
            }};
        }
        context.broker.memory.add(decoded_size::of_beginning(&self.body))?;
        match self.key {
            ApiKey::ListOffsets => serve!(ListOffsetsRequestData[timeout_ms], offsets::list),
            ApiKey::Metadata => serve!(MetadataRequestData, cluster::metadata, self.version),
            ApiKey::CreateTopics => serve!(CreateTopicsRequestData[timeout_ms], topics::create),
            ApiKey::DeleteTopics => serve!(DeleteTopicsRequestData[timeout_ms], topics::delete),
            ApiKey::DeleteRecords => serve!(DeleteRecordsRequestData[timeout_ms], offsets::delete_records),
            ApiKey::InitProducerId => serve!(InitProducerIdRequestData, produce::init_producer, self.version),
            ApiKey::AddPartitionsToTxn => {
                serve!(AddPartitionsToTxnRequestData, transactions::add_partitions, self.version)
            }
            ApiKey::AddOffsetsToTxn => {
                serve!(AddOffsetsToTxnRequestData { group_id }, transactions::add_offsets, self.version)
            }
            ApiKey::TxnOffsetCommit => {
                serve!(TxnOffsetCommitRequestData { group_id }, groups::transactional::commit, self.version)
            }
            ApiKey::EndTxn => serve!(EndTxnRequestData, transactions::end, self.version),
            ApiKey::ListTransactions => serve!(ListTransactionsRequestData, transactions::admin::list),
            ApiKey::DescribeTransactions => {
                serve!(DescribeTransactionsRequestData, transactions::admin::describe)
            }
            ApiKey::DescribeProducers => {
                serve!(DescribeProducersRequestData, transactions::admin::describe_producers)
            }
            ApiKey::DescribeConfigs => serve!(DescribeConfigsRequestData, settings::describe),
            ApiKey::IncrementalAlterConfigs => serve!(IncrementalAlterConfigsRequestData, settings::alter),
            ApiKey::AlterConfigs => serve!(AlterConfigsRequestData, settings::replace),
            ApiKey::DescribeLogDirs => serve!(DescribeLogDirsRequestData, log_dirs::describe),
            ApiKey::DescribeAcls => serve!(DescribeAclsRequestData, acls::describe),
            ApiKey::CreateAcls => serve!(CreateAclsRequestData, acls::create),
            ApiKey::DeleteAcls => serve!(DeleteAclsRequestData, acls::delete),
            ApiKey::DescribeClientQuotas => serve!(DescribeClientQuotasRequestData, quotas::describe),
            ApiKey::AlterClientQuotas => serve!(AlterClientQuotasRequestData, quotas::alter),
            ApiKey::AlterUserScramCredentials => {
                serve!(AlterUserScramCredentialsRequestData, users::alter_credentials)
            }
            ApiKey::DescribeUserScramCredentials => {
                serve!(DescribeUserScramCredentialsRequestData, users::describe_credentials)
            }
            ApiKey::AlterPartitionReassignments => {
                serve!(AlterPartitionReassignmentsRequestData[timeout_ms], reassignments::alter)
            }
            ApiKey::ListPartitionReassignments => {
                serve!(ListPartitionReassignmentsRequestData[timeout_ms], reassignments::list)
            }
            ApiKey::CreatePartitions => {
                serve!(CreatePartitionsRequestData[timeout_ms], topics::create_partitions)
            }
            ApiKey::DescribeCluster => serve!(DescribeClusterRequestData, cluster::describe),
            ApiKey::FindCoordinator => {
                serve!(FindCoordinatorRequestData { key }, cluster::find_coordinator, self.version)
            }
            ApiKey::JoinGroup => serve!(JoinGroupRequestData { group_id }, classic::join, self.version),
            ApiKey::SyncGroup => serve!(SyncGroupRequestData { group_id }, classic::sync),
            ApiKey::Heartbeat => serve!(HeartbeatRequestData { group_id }, classic::heartbeat),
            ApiKey::LeaveGroup => serve!(LeaveGroupRequestData { group_id }, classic::leave, self.version),
            ApiKey::ConsumerGroupHeartbeat => {
                serve!(ConsumerGroupHeartbeatRequestData { group_id }, consumer::heartbeat)
            }
            ApiKey::OffsetCommit => serve!(OffsetCommitRequestData { group_id }, groups::offsets::commit),
            ApiKey::OffsetDelete => serve!(OffsetDeleteRequestData { group_id }, groups::offsets::delete),
            ApiKey::OffsetFetch => {
                serve!(OffsetFetchRequestData { group_id }, groups::offsets::fetch, self.version)
            }
            ApiKey::ListGroups => serve!(ListGroupsRequestData, admin::list),
            ApiKey::DescribeGroups => {
                serve!(DescribeGroupsRequestData, admin::describe_classic, self.version)
            }
            ApiKey::ConsumerGroupDescribe => {
                serve!(ConsumerGroupDescribeRequestData, admin::describe_consumer)
            }
            ApiKey::DeleteGroups => serve!(DeleteGroupsRequestData, admin::delete),
            ApiKey::Produce
            | ApiKey::Fetch
            | ApiKey::ApiVersions
            | ApiKey::SaslHandshake
            | ApiKey::SaslAuthenticate => {
                unreachable!("the connection serves these itself")
            }
            _ => unreachable!("only served requests are parsed"),
        }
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

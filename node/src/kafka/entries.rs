//! The entries of a request: drops repeated ones that would repeat a large result, and estimates the memory of the others.

use std::collections::HashSet;
use std::hash::Hash;

use kacrab_protocol::generated as messages;

use crate::service::limits::response_memory::{ENTRY_BYTES, PARTITION_BYTES};

/// Memory of the settings in the response about a new topic.
const SETTINGS_BYTES: usize = 4 << 10;

/// A request cannot be served without this, so that each new kind gets an estimate.
pub(super) trait RequestEntries {
    /// Returns the memory that the response needs for the entries. Handlers add what they find for them.
    fn prepare(&mut self) -> usize;
}

/// Keeps the first entry with each key.
fn distinct<T, K: Hash + Eq>(entries: &mut Vec<T>, key: impl Fn(&T) -> K) -> usize {
    let mut seen = HashSet::new();
    entries.retain(|entry| seen.insert(key(entry)));
    entries.shrink_to_fit();
    named(entries)
}

/// Keeps each partition once, also if its topic has several entries.
fn distinct_partitions<'r, K: Hash + Eq + Copy>(
    topics: impl Iterator<Item = (K, &'r mut Vec<i32>)>,
) -> usize {
    let mut seen = HashSet::new();
    let sizes = topics.map(|(topic, partitions)| {
        partitions.retain(|partition| seen.insert((topic, *partition)));
        ENTRY_BYTES + PARTITION_BYTES * partitions.len()
    });
    sizes.sum()
}

fn named<T>(entries: &[T]) -> usize {
    ENTRY_BYTES * entries.len()
}

fn nested<T>(topics: &[T], partitions: impl Fn(&T) -> usize) -> usize {
    named(topics) + PARTITION_BYTES * topics.iter().map(partitions).sum::<usize>()
}

/// Implements [`RequestEntries`]. Each expression is the body of `prepare`.
macro_rules! requests {
    ($($($name:ident)|+ => |$request:pat_param| $bytes:expr,)*) => {$($(
        impl RequestEntries for messages::$name {
            fn prepare(&mut self) -> usize {
                let $request = self;
                $bytes
            }
        }
    )+)*};
}

requests! {
    MetadataRequestData => |request| request.topics.as_mut().map_or(0, |topics| {
        distinct(topics, |topic| (topic.topic_id, topic.name.clone().filter(|_| topic.topic_id.is_nil())))
    }),
    OffsetFetchRequestData => |request| {
        let mut whole = HashSet::new();
        request.groups.retain(|group| group.topics.is_some() || whole.insert(group.group_id.clone()));
        let of_groups = request.groups.iter_mut().map(|group| {
            let topics = group.topics.iter_mut().flatten();
            ENTRY_BYTES + distinct_partitions(topics.map(|one| ((&one.name, one.topic_id), &mut one.partition_indexes)))
        });
        let topics = request.topics.iter_mut().flatten();
        of_groups.sum::<usize>() + distinct_partitions(topics.map(|one| (&one.name, &mut one.partition_indexes)))
    },
    // Each partition may have an error message.
    DescribeProducersRequestData => |request| {
        2 * distinct_partitions(request.topics.iter_mut().map(|one| (&one.name, &mut one.partition_indexes)))
    },
    DescribeTransactionsRequestData => |request| distinct(&mut request.transactional_ids, Clone::clone),
    DescribeGroupsRequestData => |request| distinct(&mut request.groups, Clone::clone),
    ConsumerGroupDescribeRequestData => |request| distinct(&mut request.group_ids, Clone::clone),
    DeleteGroupsRequestData => |request| distinct(&mut request.groups_names, Clone::clone),
    FindCoordinatorRequestData => |request| distinct(&mut request.coordinator_keys, Clone::clone),
    ListGroupsRequestData => |request| {
        distinct(&mut request.states_filter, Clone::clone) + distinct(&mut request.types_filter, Clone::clone)
    },
    ListTransactionsRequestData => |request| distinct(&mut request.state_filters, Clone::clone),
    ListOffsetsRequestData | DeleteRecordsRequestData | OffsetCommitRequestData | TxnOffsetCommitRequestData
    | OffsetDeleteRequestData => |request| nested(&request.topics, |topic| topic.partitions.len()),
    AddPartitionsToTxnRequestData => |request| nested(&request.v3_and_below_topics, |topic| topic.partitions.len()),
    CreateTopicsRequestData => |request| SETTINGS_BYTES * request.topics.len(),
    DeleteTopicsRequestData => |request| named(&request.topics) + named(&request.topic_names),
    // Each partition may have an error message.
    AlterPartitionReassignmentsRequestData => |request| 3 * nested(&request.topics, |topic| topic.partitions.len()),
    CreatePartitionsRequestData => |request| named(&request.topics),
    DescribeConfigsRequestData | AlterConfigsRequestData | IncrementalAlterConfigsRequestData
        => |request| named(&request.resources),
    CreateAclsRequestData => |request| named(&request.creations),
    DeleteAclsRequestData => |request| named(&request.filters),
    AlterClientQuotasRequestData => |request| named(&request.entries),
    AlterUserScramCredentialsRequestData => |request| named(&request.deletions) + named(&request.upsertions),
    LeaveGroupRequestData => |request| named(&request.members),
    DescribeUserScramCredentialsRequestData => |request| request.users.as_deref().map_or(0, named),
    // Their responses do not grow with their entries.
    InitProducerIdRequestData | AddOffsetsToTxnRequestData | EndTxnRequestData | DescribeLogDirsRequestData
    | DescribeAclsRequestData | DescribeClientQuotasRequestData | ListPartitionReassignmentsRequestData
    | DescribeClusterRequestData | JoinGroupRequestData | SyncGroupRequestData | HeartbeatRequestData
    | ConsumerGroupHeartbeatRequestData => |_| 0,
}

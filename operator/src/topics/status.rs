//! Fills the status of a HypercubeTopic.

use hcube_api::groups::GroupDescription;
use hcube_api::kafka_groups::KafkaGroupDescription;
use hcube_api::topics::{Partition, TopicDetails};
use hcube_crd::HypercubeTopicStatus;
use hcube_crd::topic::{PartitionPlacement, TopicGroupStatus, TopicKafkaGroupStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// The number of partitions in `status.placement` is limited, so that the status stays small.
const PLACEMENT_MAX: usize = 64;
/// Likewise for `status.kafkaGroups`.
const KAFKA_GROUPS_MAX: usize = 64;
/// Numbers change all the time, and each write of the status triggers a reconcile. So they are updated at this interval.
const UPDATE_SECONDS: i64 = 60;

/// Updates the status. Without `groups` or `kafka_groups`, they keep their status.
pub(super) fn update(
    status: &mut HypercubeTopicStatus,
    details: &TopicDetails,
    groups: Option<&[GroupDescription]>,
    kafka_groups: Option<&[KafkaGroupDescription]>,
    now: Time,
) {
    let live = &details.topic;
    let id = live.id.to_string();
    let groups: Vec<_> = match groups {
        Some(groups) => groups.iter().map(|group| group_status(group, &status.groups)).collect(),
        None => status.groups.clone(),
    };
    let last = status.last_update_time.as_ref().map(|last| now.0.as_second() - last.0.as_second());
    let is_recent = last.is_some_and(|seconds| (0..UPDATE_SECONDS).contains(&seconds));
    let names =
        |groups: &[TopicGroupStatus]| groups.iter().map(|group| group.name.clone()).collect::<Vec<_>>();
    if is_recent && status.topic_id.as_ref() == Some(&id) && names(&status.groups) == names(&groups) {
        return;
    }
    let next = HypercubeTopicStatus {
        topic_id: Some(id),
        messages: details.messages(),
        placement: live.partitions.iter().take(PLACEMENT_MAX).map(placement).collect(),
        lag: groups.iter().map(|group| group.lag).max(),
        groups,
        kafka_groups: match kafka_groups {
            Some(groups) => {
                let groups = groups.iter().take(KAFKA_GROUPS_MAX);
                groups.map(|group| kafka_group_status(group, &status.kafka_groups)).collect()
            }
            None => status.kafka_groups.clone(),
        },
        ..status.clone()
    };
    if next != *status {
        *status = HypercubeTopicStatus { last_update_time: Some(now), ..next };
    }
}

/// The age of a group's oldest message. It rises every second while the group stands still, so it is only updated if it
/// changes by a tenth.
fn shown_age(age: u64, shown: Option<u64>) -> u64 {
    shown.filter(|shown| shown.abs_diff(age) < shown.div_ceil(10)).unwrap_or(age)
}

fn kafka_group_status(
    live: &KafkaGroupDescription,
    before: &[TopicKafkaGroupStatus],
) -> TopicKafkaGroupStatus {
    let name = live.label().to_owned();
    let shown = before.iter().find(|group| group.name == name).map(|group| group.lag_seconds);
    let (members, lag, lag_seconds) = (live.members, live.lag, shown_age(live.lag_seconds, shown));
    TopicKafkaGroupStatus { name, members, lag, lag_seconds }
}

fn group_status(live: &GroupDescription, before: &[TopicGroupStatus]) -> TopicGroupStatus {
    let name = live.group.to_string();
    let shown = before.iter().find(|group| group.name == name).map(|group| group.lag_seconds);
    TopicGroupStatus {
        name,
        lag: live.lag.lag,
        lag_seconds: shown_age(live.lag.lag_seconds, shown),
        in_flight: live.lag.in_flight,
        dead: live.lag.dead,
    }
}

fn placement(partition: &Partition) -> PartitionPlacement {
    let labels = |only_in_sync: bool| {
        let selected =
            partition.replicas.iter().filter(|replica| !only_in_sync || replica.in_sync == Some(true));
        selected.map(|replica| replica.label.to_string()).collect()
    };
    PartitionPlacement {
        partition: partition.partition,
        slot: partition.slot.0,
        leader: partition.leader.as_ref().map(ToString::to_string),
        replicas: labels(false),
        in_sync: labels(true),
    }
}

//! The JSON output of `hcube top`.

use hcube_api::cluster::{MemberState, Rebalance, SlotPlacement, SlotState};
use hcube_api::groups::GroupLag;
use hcube_api::label::Label;
use hcube_core::ids::Slot;
use hcube_core::topic::Name;
use serde::Serialize;

use super::measurements::Measurements;

/// The state of the hypercube with its rates. A rate is null until it has been measured.
#[derive(Debug, Serialize)]
pub struct TopReport {
    /// Time of the report.
    time: String,
    /// Sum of all topics with a known rate.
    messages_per_second: f64,
    members: Vec<MemberReport>,
    slots_without_leader: Vec<Slot>,
    rebalance: Rebalance,
    /// Slots whose replicas are being moved.
    moving: Vec<SlotPlacement>,
    topics: Vec<TopicReport>,
    groups: Vec<GroupReport>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    kafka_groups: Vec<KafkaGroupReport>,
}

#[derive(Debug, Serialize)]
struct MemberReport {
    label: Label,
    state: MemberState,
    /// Number of slots that the peer leads.
    leads: usize,
    /// Number of slots of which the peer has a replica.
    replicas: usize,
    messages_per_second: f64,
}

#[derive(Debug, Serialize)]
struct TopicReport {
    name: Name,
    partitions: u16,
    /// Number of stored messages.
    messages: Option<u64>,
    messages_per_second: Option<f64>,
}

#[derive(Debug, Serialize)]
struct GroupReport {
    topic: Name,
    group: Name,
    #[serde(flatten)]
    lag: GroupLag,
    /// Messages that the group finishes per second.
    messages_per_second: Option<f64>,
}

/// A group of Kafka clients.
#[derive(Debug, Serialize)]
struct KafkaGroupReport {
    topic: Name,
    group: Name,
    /// Its name, if `group` is an alias.
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    /// Number of consumers.
    members: u32,
    lag: u64,
    lag_seconds: u64,
    /// Messages that the group reads per second.
    messages_per_second: Option<f64>,
}

/// Returns the report. `None` if no peer has responded yet.
pub fn report(data: &Measurements) -> Option<TopReport> {
    let cluster = data.cluster.as_ref()?;
    let round = |rate: f64| (rate * 10.0).round() / 10.0;
    let members = cluster.members.iter().map(|member| MemberReport {
        label: member.label.clone(),
        state: member.state,
        leads: cluster.led_by(&member.label),
        replicas: cluster.held_by(&member.label),
        messages_per_second: data.peers.get(&member.vertex).map_or(0.0, |(rate, _)| round(*rate)),
    });
    let topics = data.topics.values().map(|topic| TopicReport {
        name: topic.summary.name.clone(),
        partitions: topic.summary.partitions,
        messages: topic.messages(),
        messages_per_second: topic.per_second().map(round),
    });
    let kafka_groups = data.groups().filter_map(|group| {
        Some(KafkaGroupReport {
            topic: group.description.topic.clone(),
            group: group.description.group.clone(),
            name: group.kafka_name.clone(),
            members: group.kafka_members?,
            lag: group.description.lag.lag,
            lag_seconds: group.description.lag.lag_seconds,
            messages_per_second: group.per_second().map(round),
        })
    });
    let own = data.groups().filter(|group| group.kafka_members.is_none());
    let groups = own.map(|group| GroupReport {
        topic: group.description.topic.clone(),
        group: group.description.group.clone(),
        lag: group.description.lag,
        messages_per_second: group.per_second().map(round),
    });
    Some(TopReport {
        time: jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        messages_per_second: round(data.per_second()),
        members: members.collect(),
        slots_without_leader: cluster
            .slots
            .iter()
            .filter(|slot| slot.leader.is_none())
            .map(|slot| slot.slot)
            .collect(),
        rebalance: cluster.rebalance,
        moving: cluster.slots.iter().filter(|slot| slot.state == SlotState::Moving).cloned().collect(),
        topics: topics.collect(),
        groups: groups.collect(),
        kafka_groups: kafka_groups.collect(),
    })
}

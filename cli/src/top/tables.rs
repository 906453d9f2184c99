//! The table of each view.

use hcube_api::cluster::{MemberState, MemberSummary, SlotPlacement, SlotState};
use hcube_api::groups::{GroupLag, GroupPartition};
use hcube_api::label::Label;
use hcube_cli_common::output::{grouped, one_line};
use hcube_cli_common::route::joined;
use hcube_core::topic::Name;

use super::measurements::{CatchUp, MeasuredGroup, MeasuredTopic, Measurements, moving_replicas};
use super::table::ColumnKind::{Number, Text, Trend};
use super::table::{ColumnKind, Tone, ToneCell, ViewColumn, ViewRow, ViewTable};
use super::view::View;
use crate::cluster::state_name;
use crate::topics::group::about;
use crate::topics::topic::{cleanup_text, is_compacted};

/// Returns the table of a view.
pub fn table_of(view: &View, data: &Measurements) -> ViewTable {
    match view {
        View::Peers => peers(data),
        View::Topics => topics(data),
        View::Groups => groups(data, |_| true),
        View::Slots => slots(data),
        View::Peer(label) => partitions(data, true, |_, slot| slot.leader.as_ref() == Some(label)).only(&[
            "topic",
            "partition",
            "slot",
            "replicas",
            "messages",
            "messages/s",
        ]),
        View::Slot(slot) => partitions(data, true, |_, placement| placement.slot == *slot).only(&[
            "topic",
            "partition",
            "leader",
            "replicas",
            "messages",
            "messages/s",
        ]),
        View::Topic(name) => partitions(data, false, |topic, _| topic.summary.name == *name),
        View::Group(topic, group) => {
            let found = data.topics.get(topic).into_iter().flat_map(|topic| &topic.groups);
            positions(found.into_iter().find(|found| found.description.group == *group))
        }
    }
}

/// The groups of a topic, which its view shows below the partitions.
pub fn groups_of(topic: &Name, data: &Measurements) -> ViewTable {
    groups(data, |group| group.description.topic == *topic)
}

fn column(title: &'static str, kind: ColumnKind, help: &'static str) -> ViewColumn {
    ViewColumn { title, kind, help }
}

const RATE_HELP: &str = "messages published per second";

fn number(number: u64) -> ToneCell {
    ToneCell::new(grouped(number), if number == 0 { Tone::Dim } else { Tone::Plain })
}

fn optional(value: Option<u64>) -> ToneCell {
    value.map_or_else(|| ToneCell::new("-", Tone::Dim), number)
}

fn leader_cell(leader: Option<&Label>) -> ToneCell {
    leader.map_or_else(|| ToneCell::new("none", Tone::Bad), |leader| leader.as_str().into())
}

fn rate_cell(rate: Option<f64>) -> ToneCell {
    match rate {
        None => ToneCell::new("-", Tone::Dim),
        Some(0.0) => ToneCell::new("0", Tone::Dim),
        Some(rate) => rate_text(rate).into(),
    }
}

/// Formats a rate. Only slow ones have a decimal.
pub fn rate_text(rate: f64) -> String {
    if rate > 0.0 && rate < 9.95 { format!("{rate:.1}") } else { grouped(rate.round() as u64) }
}

fn behind(lag: &GroupLag) -> String {
    if lag.lag == 0 { "-".to_owned() } else { about(lag.lag_seconds) }
}

fn peers(data: &Measurements) -> ViewTable {
    let columns = vec![
        column("peer", Text, "vertex of the peer; neighbours differ in one digit"),
        column("state", Text, "whether the peer responds"),
        column("leads", Number, "slots that the peer leads"),
        column("holds", Number, "slots of which the peer has a replica"),
        column("messages/s", Number, "messages published per second to the partitions that the peer leads"),
        column("", Trend, "the same over the last minutes, on one scale for all peers"),
        column("moving", Text, "replicas that arrive at the peer (+) and leave it (-)"),
        column("zone", Text, "failure domain"),
    ];
    let Some(cluster) = &data.cluster else { return ViewTable { columns, ..ViewTable::default() } };
    let max = data.peers.values().map(|(_, history)| history.max()).fold(0.0, f64::max);
    let row = |member: &MemberSummary| {
        let label = &member.label;
        let (rate, trend) =
            data.peers.get(&member.vertex).map_or((None, ToneCell::default()), |(rate, history)| {
                (Some(*rate), history.sparkline(TREND_WIDTH, max).into())
            });
        let moving = match moving_replicas(cluster, label) {
            (0, 0) => ToneCell::default(),
            (arriving, 0) => ToneCell::new(format!("+{arriving}"), Tone::Busy),
            (0, leaving) => ToneCell::new(format!("-{leaving}"), Tone::Busy),
            (arriving, leaving) => ToneCell::new(format!("+{arriving} -{leaving}"), Tone::Busy),
        };
        ViewRow {
            key: label.to_string(),
            cells: vec![
                label.as_str().into(),
                ToneCell::new(state_name(member.state), state_tone(member.state)),
                number(cluster.led_by(label) as u64),
                number(cluster.held_by(label) as u64),
                rate_cell(rate),
                trend,
                moving,
                member.zone.as_str().into(),
            ],
            view: View::Peer(label.clone()),
            // Peers never change places.
            rank: 0.0,
        }
    };
    let rows = cluster.members.iter().map(row).collect();
    ViewTable { title: "peers".into(), columns, rows, if_empty: String::new() }.without_empty_columns()
}

/// Characters of a sparkline that cells contain. The table shows the newest ones that fit.
const TREND_WIDTH: usize = 40;

/// The colour of a state.
pub fn state_tone(state: MemberState) -> Tone {
    match state {
        MemberState::Up => Tone::Plain,
        MemberState::Down => Tone::Bad,
        MemberState::Unknown => Tone::Dim,
        MemberState::Joining | MemberState::Leaving => Tone::Busy,
    }
}

fn topics(data: &Measurements) -> ViewTable {
    let columns = vec![
        column("topic", Text, "name of the topic"),
        column("messages/s", Number, RATE_HELP),
        column("", Trend, "the same over the last minutes, each topic on its own scale"),
        column("messages", Number, "stored messages"),
        column("partitions", Number, "number of partitions"),
        column("groups", Number, "number of consumer groups"),
        column("retention", Text, "how long messages are kept"),
    ];
    let row = |topic: &MeasuredTopic| {
        let MeasuredTopic { summary, history, .. } = topic;
        ViewRow {
            key: summary.name.to_string(),
            cells: vec![
                summary.name.as_str().into(),
                rate_cell(topic.per_second()),
                history.sparkline(TREND_WIDTH, history.max()).into(),
                optional(topic.messages()),
                number(summary.partitions.into()),
                number(summary.groups.into()),
                cleanup_text(summary.retention, is_compacted(topic.compaction.as_ref())).into(),
            ],
            view: View::Topic(summary.name.clone()),
            rank: topic.per_second().unwrap_or(-1.0),
        }
    };
    ViewTable {
        title: "topics".into(),
        columns,
        rows: data.topics.values().map(row).collect(),
        if_empty: "no topics; see `hcube topic create`".into(),
    }
}

fn groups(data: &Measurements, is_meant: impl Fn(&MeasuredGroup) -> bool) -> ViewTable {
    let columns = vec![
        column("group", Text, "name of the consumer group"),
        column("topic", Text, "topic that the group reads"),
        column("lag", Number, "messages that are not finished"),
        column("behind", Number, "age of the oldest message that is not finished"),
        column("done/s", Number, "messages that the group finishes per second"),
        column("", Trend, "the same over the last minutes, each group on its own scale"),
        column(
            "caught up",
            Number,
            "when the lag will be 0 at the current speed; `never` if it does not shrink",
        ),
        column("dead", Number, "messages that were given up; see `hcube group dead`"),
        column("in flight", Number, "messages that consumers are processing"),
        column("retrying", Number, "failed messages that wait for another attempt"),
        column("kind", Text, "`kafka` for groups of Kafka clients, with the number of consumers"),
    ];
    let row = |group: &MeasuredGroup| {
        let is_kafka = group.kafka_members.is_some();
        // Kafka clients have none of these.
        let own = |cell: ToneCell| if is_kafka { ToneCell::new("-", Tone::Dim) } else { cell };
        let description = &group.description;
        let GroupLag { lag, in_flight, retrying, dead, .. } = description.lag;
        let tone = if group.catch_up() == CatchUp::Done { Tone::Plain } else { Tone::Busy };
        let caught_up = match group.catch_up() {
            CatchUp::Done => "yes".into(),
            CatchUp::In(seconds) => ToneCell::new(format!("in {}", about(seconds)), Tone::Busy),
            CatchUp::Never => ToneCell::new("never", Tone::Bad),
            CatchUp::Unknown => ToneCell::new("-", Tone::Dim),
        };
        ViewRow {
            key: format!("{}/{}", description.topic, description.group),
            cells: vec![
                one_line(group.kafka_name.as_deref().unwrap_or(description.group.as_str()))
                    .into_owned()
                    .into(),
                description.topic.as_str().into(),
                ToneCell::new(grouped(lag), if lag == 0 { Tone::Dim } else { tone }),
                ToneCell::new(behind(&description.lag), if lag == 0 { Tone::Dim } else { tone }),
                rate_cell(group.per_second()),
                group.history.sparkline(TREND_WIDTH, group.history.max()).into(),
                caught_up,
                own(ToneCell::new(grouped(dead), if dead == 0 { Tone::Dim } else { Tone::Bad })),
                own(number(in_flight)),
                own(number(retrying)),
                group.kafka_members.map(|members| format!("kafka, {members}")).unwrap_or_default().into(),
            ],
            view: View::Group(description.topic.clone(), description.group.clone()),
            rank: lag as f64,
        }
    };
    ViewTable {
        title: "groups".into(),
        columns,
        rows: data.groups().filter(|group| is_meant(group)).map(row).collect(),
        if_empty: "no consumer groups".into(),
    }
    .without_empty_columns()
}

fn slots(data: &Measurements) -> ViewTable {
    let columns = vec![
        column("slot", Number, "a replicated log, which stores the partitions of several topics"),
        column("state", Text, "`moving` while replicas are moved to other peers"),
        column("leader", Text, "peer that accepts the messages"),
        column("replicas", Text, "peers that store the messages"),
        column("arriving", Text, "replicas that are still being copied"),
        column("leaving", Text, "replicas that will be removed"),
    ];
    let row = |slot: &SlotPlacement| {
        let (state, tone, rank) = match slot {
            SlotPlacement { majority_lost: true, .. } => ("lost", Tone::Bad, 3.0),
            SlotPlacement { leader: None, .. } => ("no leader", Tone::Bad, 2.0),
            SlotPlacement { state: SlotState::Moving, .. } => ("moving", Tone::Busy, 1.0),
            _ => ("in place", Tone::Plain, 0.0),
        };
        let labels = |labels: &[Label]| ToneCell::new(joined(labels, " "), Tone::Busy);
        ViewRow {
            key: slot.slot.to_string(),
            cells: vec![
                slot.slot.to_string().into(),
                ToneCell::new(state, tone),
                leader_cell(slot.leader.as_ref()),
                joined(&slot.replicas, " ").into(),
                labels(&slot.arriving),
                labels(&slot.leaving),
            ],
            view: View::Slot(slot.slot),
            rank,
        }
    };
    let rows = data.cluster.iter().flat_map(|cluster| &cluster.slots).map(row).collect();
    ViewTable { title: "slots".into(), columns, rows, if_empty: String::new() }.without_empty_columns()
}

fn partitions(
    data: &Measurements,
    with_topic: bool,
    is_meant: impl Fn(&MeasuredTopic, &SlotPlacement) -> bool,
) -> ViewTable {
    let mut columns = vec![
        column("topic", Text, "name of the topic"),
        column("partition", Number, "number of the partition"),
        column("slot", Number, "replicated log that stores the partition"),
        column("leader", Text, "peer that accepts the messages"),
        column("replicas", Text, "peers that store the messages"),
        column("messages", Number, "stored messages"),
        column("messages/s", Number, RATE_HELP),
    ];
    let mut rows = Vec::new();
    let topics = data.cluster.iter().flat_map(|cluster| {
        data.topics.values().flat_map(|topic| topic.partitions(cluster).map(move |found| (topic, found)))
    });
    for (topic, (partition, slot)) in topics.filter(|(topic, (_, slot))| is_meant(topic, slot)) {
        let (name, rate) = (&topic.summary.name, topic.partition_per_second(partition));
        rows.push(ViewRow {
            key: format!("{name}/{partition}"),
            cells: vec![
                name.as_str().into(),
                partition.to_string().into(),
                slot.slot.to_string().into(),
                leader_cell(slot.leader.as_ref()),
                joined(&slot.replicas, " ").into(),
                optional(topic.partition_messages(partition)),
                rate_cell(rate),
            ],
            view: if with_topic { View::Topic(name.clone()) } else { View::Slot(slot.slot) },
            rank: if with_topic { rate.unwrap_or(-1.0) } else { 0.0 },
        });
    }
    if !with_topic {
        columns.remove(0);
        rows.iter_mut().for_each(|row| drop(row.cells.remove(0)));
    }
    ViewTable { title: "partitions".into(), columns, rows, if_empty: "no partitions".into() }
}

fn positions(group: Option<&MeasuredGroup>) -> ViewTable {
    let columns = vec![
        column("partition", Number, "number of the partition"),
        column("position", Number, "offset of the oldest message that is not finished"),
        column("end", Number, "offset of the next message to be published"),
        column("lag", Number, "messages that are not finished"),
        column("behind", Number, "age of the oldest message that is not finished"),
        column("in flight", Number, "messages that consumers are processing"),
        column("retrying", Number, "failed messages that wait for another attempt"),
        column("dead", Number, "messages that were given up; see `hcube group dead`"),
        column("expired", Number, "messages that retention deleted before they were finished"),
    ];
    let row = |topic: &Name, partition: &GroupPartition| {
        let GroupLag { lag, in_flight, retrying, dead, expired, .. } = partition.lag;
        ViewRow {
            key: partition.partition.to_string(),
            cells: vec![
                partition.partition.to_string().into(),
                number(partition.position),
                number(partition.high_watermark),
                number(lag),
                behind(&partition.lag).into(),
                number(in_flight),
                number(retrying),
                number(dead),
                number(expired),
            ],
            view: View::Topic(topic.clone()),
            rank: 0.0,
        }
    };
    let is_kafka = group.is_some_and(|group| group.kafka_members.is_some());
    let description = group.map(|group| &group.description);
    let rows = description.into_iter().flat_map(|description| {
        description.partitions.iter().map(|partition| row(&description.topic, partition))
    });
    let table = ViewTable {
        title: "position in each partition".into(),
        columns,
        rows: rows.collect(),
        if_empty: "the group no longer exists".into(),
    };
    if is_kafka { table.only(&["partition", "position", "end", "lag", "behind"]) } else { table }
}

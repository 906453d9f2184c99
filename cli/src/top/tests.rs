//! Frames and keys of `hcube top`, with made-up samples.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hcube_api::cluster::{Cluster, MemberState, MemberSummary, SlotPlacement, SlotState};
use hcube_api::groups::{GroupDescription, GroupLag, GroupOrder, GroupPartition};
use hcube_api::label::Label;
use hcube_api::topics::{
    CompactionMode, OffsetRange, PartitionCompaction, RetentionPolicy, TopicCompaction, TopicSummary,
};
use hcube_core::ids::{NodeId, Slot, TopicId, Vertex};
use hcube_core::topic::Name;
use hcube_metadata::cube::Cube;
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::crossterm::event::{KeyCode, KeyEvent};

use super::draw::draw;
use super::measurements::{CatchUp, Measurements, Sample};
use super::screen::ScreenState;
use super::view::View;
use crate::cluster::tests::cluster as two_peers;

/// A hypercube whose slots have three replicas each.
fn cluster(peers: u16, down: &[u16]) -> Cluster {
    let cube = Cube::new(peers).unwrap();
    let dimension = (16 - (peers - 1).leading_zeros()) as u8;
    let label = |vertex: u16| Label::new(Vertex(vertex), dimension);
    let template = two_peers();
    let member = |vertex| MemberSummary {
        label: label(vertex),
        vertex: Vertex(vertex),
        state: if down.contains(&vertex) { MemberState::Down } else { MemberState::Up },
        node_id: NodeId(u64::from(vertex) + 1),
        ..template.members[0].clone()
    };
    let slot = |slot: u16| {
        let replicas: Vec<u16> = (0..peers.min(3)).map(|offset| (slot + offset) % peers).collect();
        SlotPlacement {
            slot: Slot(slot),
            leader: replicas.iter().find(|vertex| !down.contains(vertex)).map(|vertex| label(*vertex)),
            replicas: replicas.iter().map(|vertex| label(*vertex)).collect(),
            ..template.slots[0].clone()
        }
    };
    Cluster {
        peers,
        dimension,
        members: (0..peers).map(member).collect(),
        edges: cube.edges().map(|(a, b)| [label(a.0), label(b.0)]).collect(),
        slots: (0..64).map(slot).collect(),
        ..template
    }
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn summary(text: &str, id: u128, partitions: u16) -> TopicSummary {
    let retention = RetentionPolicy::default();
    let (owner, offsets) = (String::new(), Vec::new());
    TopicSummary { name: name(text), id: TopicId(id), partitions, owner, retention, groups: 1, offsets }
}

/// A topic with the same number of messages in each partition.
fn topic(summary: &TopicSummary, messages: u64) -> TopicSummary {
    let range = OffsetRange { start_offset: Some(0), high_watermark: Some(messages) };
    TopicSummary { offsets: vec![range; summary.partitions.into()], ..summary.clone() }
}

fn group(name: &str, topic: &TopicSummary, lag: u64) -> GroupDescription {
    let lag = GroupLag { lag, lag_seconds: lag / 100, ..GroupLag::default() };
    let end = topic.offsets[0].high_watermark.unwrap();
    GroupDescription {
        topic: topic.name.clone(),
        group: name.parse().unwrap(),
        order: GroupOrder::None,
        lease_ms: 30_000,
        attempts: 5,
        backoff_ms: Vec::new(),
        lag,
        partitions: vec![GroupPartition { partition: 0, position: end - lag.lag, high_watermark: end, lag }],
    }
}

/// Samples of ten seconds: `orders` grows by 400 messages a second, `quakes` is idle. The group `billing` has a lag.
fn data(cluster: &Cluster) -> (Measurements, Instant) {
    let (orders, quakes) = (summary("orders", 1, 4), summary("quakes", 2, 8));
    let (mut data, begin) = (Measurements::default(), Instant::now());
    let mut now = begin;
    for second in 0..10 {
        now = begin + Duration::from_secs(second);
        let orders = topic(&orders, 5_000 + second * 100);
        let billing = group("billing", &orders, 3_000 - second * 50);
        data.record(now, Sample::Topics(vec![orders, topic(&quakes, 1234)], BTreeMap::new()));
        data.record(now, Sample::Groups(name("orders"), Some(vec![billing])));
        data.record(now, Sample::Cluster(Box::new(cluster.clone())));
    }
    (data, now)
}

fn frame(size: (u16, u16), state: &ScreenState, data: &Measurements, now: Instant) -> String {
    let mut terminal = Terminal::new(TestBackend::new(size.0, size.1)).unwrap();
    terminal.draw(|frame| draw(frame, state, data, now)).unwrap();
    let text = terminal.backend().to_string();
    println!("{text}");
    text
}

fn press(state: &mut ScreenState, data: &Measurements, keys: &[KeyCode]) -> bool {
    keys.iter().any(|key| state.press(KeyEvent::from(*key), data))
}

fn type_text(state: &mut ScreenState, data: &Measurements, text: &str) {
    text.chars().for_each(|character| assert!(!press(state, data, &[KeyCode::Char(character)])));
}

#[test]
fn the_first_screen_shows_a_dead_peer_and_the_traffic() {
    let (data, now) = data(&cluster(8, &[5]));
    let text = frame((80, 24), &ScreenState::default(), &data, now);
    for part in ["×101", "●000", "down: 101", "400 messages/s", "orders", "billing", "2,550"] {
        assert!(text.contains(part), "{part} in\n{text}");
    }
}

#[test]
fn every_size_can_be_drawn() {
    for peers in [1, 2, 3, 5, 8, 12, 16, 40, 1024] {
        let (data, now) = data(&cluster(peers, &[0]));
        for view in View::ALL.into_iter().chain([View::Topic(name("orders"))]) {
            for size in [(80, 24), (120, 40), (20, 5), (1, 1), (300, 3)] {
                let mut state = ScreenState::default();
                type_text(&mut state, &data, &format!(":{}", view.section()));
                press(&mut state, &data, &[KeyCode::Enter, KeyCode::Enter]);
                state.shows_help = size.0 == 20;
                frame(size, &state, &data, now);
            }
        }
    }
    frame((80, 24), &ScreenState::default(), &Measurements::default(), Instant::now());
}

#[test]
fn keys_open_filter_and_close_views() {
    let (data, _) = data(&cluster(8, &[]));
    let mut state = ScreenState::default();
    let view = |state: &ScreenState| state.current().view.to_string();
    type_text(&mut state, &data, ":top");
    press(&mut state, &data, &[KeyCode::Enter]);
    assert_eq!(view(&state), "topics");
    let first = |state: &ScreenState| state.table(&data).0.rows[0].key.clone();
    assert_eq!(first(&state), "orders", "the busiest topic comes first");
    type_text(&mut state, &data, "/quak");
    press(&mut state, &data, &[KeyCode::Enter]);
    assert_eq!((state.table(&data).0.rows.len(), first(&state)), (1, "quakes".to_owned()));
    press(&mut state, &data, &[KeyCode::Enter]);
    assert_eq!(view(&state), "topic quakes");
    press(&mut state, &data, &[KeyCode::Esc]);
    assert_eq!((view(&state), state.current().filter.as_str()), ("topics".to_owned(), "quak"));
    press(&mut state, &data, &[KeyCode::Esc]);
    assert_eq!(state.table(&data).0.rows.len(), 2, "Esc removes the filter first");
    press(&mut state, &data, &[KeyCode::Char('j'), KeyCode::Char('j')]);
    assert_eq!(state.table(&data).1, 1, "the selection stays inside of the table");
    type_text(&mut state, &data, ":nothing");
    press(&mut state, &data, &[KeyCode::Enter]);
    assert!(state.message.is_some());
    press(&mut state, &data, &[KeyCode::Esc]);
    assert_eq!(view(&state), "peers");
    assert!(press(&mut state, &data, &[KeyCode::Char('q')]));
}

#[test]
fn the_selection_follows_its_row_when_the_order_changes() {
    let (mut data, now) = data(&cluster(8, &[]));
    let mut state = ScreenState::default();
    type_text(&mut state, &data, ":topics");
    press(&mut state, &data, &[KeyCode::Enter, KeyCode::Char('j')]);
    let selected = |state: &ScreenState, data: &Measurements| {
        let (table, selected) = state.table(data);
        (selected, table.rows[selected].key.clone())
    };
    assert_eq!(selected(&state, &data), (1, "quakes".to_owned()));
    let busy = topic(&data.topics[&name("quakes")].summary, 1_000_000);
    let orders = data.topics[&name("orders")].summary.clone();
    data.record(now + Duration::from_secs(1), Sample::Topics(vec![orders, busy], BTreeMap::new()));
    assert_eq!(selected(&state, &data), (0, "quakes".to_owned()));
}

#[test]
fn a_topic_that_was_created_again_has_no_rate() {
    let (mut data, now) = data(&cluster(8, &[]));
    assert_eq!(data.topics[&name("orders")].per_second(), Some(400.0));
    let again = summary("orders", 9, 4);
    data.record(now + Duration::from_secs(1), Sample::Topics(vec![topic(&again, 3)], BTreeMap::new()));
    assert_eq!(data.topics[&name("orders")].per_second(), None);
    assert_eq!(data.topics.len(), 1);
}

#[test]
fn a_compacted_topic_has_fewer_messages_than_offsets() {
    let (mut data, now) = data(&cluster(8, &[]));
    let mut partition = PartitionCompaction::default();
    partition.messages = 7;
    for (partitions, messages) in
        [(vec![Some(partition); 2], Some(14)), (vec![Some(partition), None], None), (Vec::new(), Some(200))]
    {
        let compaction = [(name("t"), TopicCompaction::new(CompactionMode::On, partitions))].into();
        data.record(now, Sample::Topics(vec![topic(&summary("t", 9, 2), 100)], compaction));
        assert_eq!(data.topics[&name("t")].messages(), messages);
    }
}

#[test]
fn a_group_catches_up_or_falls_behind() {
    let (mut data, now) = data(&cluster(8, &[]));
    let billing = |data: &Measurements| {
        let group = data.groups().next().unwrap();
        (group.per_second(), group.catch_up())
    };
    // It finishes the new messages of its partition, and 50 older ones a second.
    assert_eq!(billing(&data), (Some(150.0), CatchUp::In(51)));
    let described = topic(&data.topics[&name("orders")].summary, 6_900);
    let slow = group("billing", &described, 3_550);
    data.record(now + Duration::from_secs(1), Sample::Groups(name("orders"), Some(vec![slow])));
    assert_eq!(billing(&data), (Some(0.0), CatchUp::Never));
    data.record(now + Duration::from_secs(2), Sample::Groups(name("orders"), None));
    assert_eq!(billing(&data), (None, CatchUp::Unknown), "the group stays on the screen");
}

#[test]
fn old_data_is_marked_when_no_peer_responds() {
    let (mut data, now) = data(&cluster(8, &[]));
    data.record(now, Sample::Failure("refused".into()));
    let text = frame((80, 24), &ScreenState::default(), &data, now + Duration::from_secs(90));
    assert!(text.contains("no peer responds") && text.contains("90s ago"), "{text}");
    let moving = SlotState::Moving;
    let mut cluster = cluster(8, &[]);
    cluster.rebalance.moving = 1;
    cluster.slots[3].state = moving;
    cluster.slots[3].arriving = vec![Label::new(Vertex(3), 3)];
    data.record(now, Sample::Cluster(Box::new(cluster)));
    let text = frame((80, 24), &ScreenState::default(), &data, now);
    assert!(text.contains("+1") && !text.contains("no peer responds"), "{text}");
}

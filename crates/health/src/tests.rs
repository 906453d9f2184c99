//! Findings for made-up reports of three peers.

use hcube_api::cluster::{Group, MemberState, MemberSummary, Rebalance, SlotPlacement, SlotState};
use hcube_core::ids::{ClusterId, NodeId, Slot, Vertex};

use super::*;

const GIB: u64 = 1 << 30;

fn label(vertex: u16) -> Label {
    Label::new(Vertex(vertex), 2)
}

fn cluster() -> Cluster {
    let all = Vec::from([0, 1, 2].map(label));
    let member = |label: &Label| MemberSummary {
        label: label.clone(),
        vertex: label.vertex(),
        node_id: NodeId(label.vertex().0.into()),
        state: MemberState::Up,
        client_address: String::new(),
        zone: String::new(),
    };
    let slot = SlotPlacement {
        slot: Slot(0),
        leader: Some(label(0)),
        replicas: all.clone(),
        state: SlotState::Settled,
        arriving: Vec::new(),
        leaving: Vec::new(),
        readers: Vec::new(),
        majority_lost: false,
        majority_down: false,
    };
    Cluster {
        cluster_id: ClusterId(1),
        reported_by: label(0),
        version: String::new(),
        peers: 3,
        dimension: 2,
        replication: 3,
        epoch: 1,
        feature_level: feature::NEWEST,
        members: all.iter().map(member).collect(),
        edges: Vec::new(),
        metadata: Group { leader: Some(label(0)), replicas: all },
        slots: vec![slot],
        rebalance: Rebalance::default(),
        losses: Vec::new(),
    }
}

fn reports(vertices: &[u16]) -> ReportedFacts {
    vertices.iter().map(|vertex| (label(*vertex), PeerFacts::default())).collect()
}

fn causes(health: &ClusterHealth) -> String {
    let name = |finding: &HealthFinding| {
        finding.peers.iter().fold(finding.cause.clone(), |text, peer| format!("{text} {peer}"))
    };
    health.findings.iter().map(name).collect::<Vec<_>>().join(", ")
}

fn found(change: impl FnOnce(&mut [PeerFacts; 3])) -> String {
    let mut facts = <[PeerFacts; 3]>::default();
    change(&mut facts);
    causes(&assess(&cluster(), &(0..).map(label).zip(facts).collect()))
}

fn assess(cluster: &Cluster, reports: &ReportedFacts) -> ClusterHealth {
    super::assess(cluster, reports, &ArchiveOverview::default())
}

#[test]
fn a_link_is_down_if_both_ends_have_missed_it_for_long() {
    let link = |there, back, loses_packets| {
        found(|peers| {
            peers[0].links.insert(label(1), there);
            peers[1].links.insert(label(0), back);
            peers[1].loses_packets = loses_packets;
        })
    };
    let long = LinkFact::Missing { for_ms: 60_000 };
    assert_eq!(link(long, long, false), "link-down 00 01");
    assert_eq!(link(long, LinkFact::Missing { for_ms: 200 }, false), "");
    assert_eq!(link(long, LinkFact::Good, false), "");
    assert_eq!(link(LinkFact::Good, LinkFact::Lossy, false), "packet-loss 00 01");
    assert_eq!(link(LinkFact::Lossy, LinkFact::Lossy, true), "packet-loss 01");
}

#[test]
fn a_peer_without_a_report_is_down_cut_off_or_silent() {
    let mut two = reports(&[0, 1]);
    let results = vec![assess(&cluster(), &reports(&[2])), assess(&cluster(), &two)];
    let seen = |running: &[Label]| causes(&seen_from_outside(results.clone(), running).unwrap());
    assert_eq!(seen(&[]), "peer-down 10, under-replicated");
    assert_eq!(seen(&[0, 1, 2].map(label)), "peer-cut-off 10, under-replicated");
    two.get_mut(&label(1)).unwrap().links.insert(label(2), LinkFact::Good);
    assert_eq!(causes(&assess(&cluster(), &two)), "peer-silent 10, under-replicated");
}

#[test]
fn a_peer_whose_links_come_and_go_keeps_one_finding() {
    let of = |link, cut_off| {
        found(|peers| {
            peers[2].links = [0, 1].map(|other| (label(other), link)).into();
            peers[0].links.insert(label(2), link);
            peers[0].cut_off = cut_off;
        })
    };
    assert_eq!(of(LinkFact::Lossy, Vec::new()), "packet-loss 10");
    assert_eq!(of(LinkFact::Lossy, vec![label(2)]), "peer-cut-off 10, under-replicated");
    assert_eq!(of(LinkFact::Good, vec![label(2)]), "", "it has recovered");
    let mut two = reports(&[0, 1]);
    two.get_mut(&label(0)).unwrap().cut_off.push(label(2));
    assert_eq!(causes(&assess(&cluster(), &two)), "peer-cut-off 10, under-replicated");
}

#[test]
fn space_is_low_unless_the_messages_can_double() {
    for (free, total, message_bytes, is_low) in [
        (21 * GIB, 100 * GIB, 70 * GIB, false),
        (19 * GIB, 100 * GIB, 70 * GIB, true),
        (19 * GIB, 1000 * GIB, GIB, false),
        (GIB / 2, 1000 * GIB, 0, true),
        (GIB / 2, GIB, 0, false),
        (GIB / 5, GIB / 2, 0, true),
    ] {
        let disk = DiskFacts { space: Some((free, total)), message_bytes, ..DiskFacts::default() };
        assert_eq!(
            found(|peers| peers[1].disk = disk),
            if is_low { "disk-almost-full 01" } else { "" },
            "{free} of {total}"
        );
    }
}

#[test]
fn the_facts_of_a_peer_name_it() {
    assert_eq!(found(|peers| peers[1].disk.sync_wait_ms = 3_000), "");
    assert_eq!(found(|peers| peers[1].disk.sync_wait_ms = 20_000), "disk-stalled 01");
    assert_eq!(found(|peers| peers[1].clock_offset_ms = -61_400), "clock-off 01");
    assert_eq!(found(|peers| peers[1].slots_ahead_ms = 61_000), "time-ahead");
    assert_eq!(found(|peers| peers[1].data.untrusted_replicas = 1), "log-behind 01");
    assert_eq!(found(|peers| peers[1].data.damaged = 1), "damage 01");
    assert_eq!(found(|peers| peers[1].data.differing_replicas = 1), "replicas-differ 01");
    assert_eq!(found(|peers| peers[1].data.went_back = true), "disk-went-back 01");
    assert_eq!(
        found(|peers| peers[1].data.losses = vec![crate::LossFacts {
            cause: hcube_core::meta::LossCause::Fork,
            slot: None,
            topics: Vec::new()
        }]),
        "data-lost"
    );
    assert_eq!(found(|peers| peers[1].data.stuck_replicas = 1), "log-lost 01");
    assert_eq!(found(|peers| peers[1].data.scrub_overdue_ms = 90_000_000), "scrub-overdue 01");
}

#[test]
fn lost_messages_come_first_and_once() {
    let all = found(|peers| {
        peers[0].disk.is_slow = true;
        for peer in peers {
            peer.data.lost.push(LostOffsets { topic: None, partition: 0, first: 1, last: 2 });
        }
    });
    assert_eq!(all, "messages-lost, disk-slow 00");
}

#[test]
fn slots_need_leaders_and_complete_replicas() {
    let of = |change: fn(&mut Cluster)| {
        let mut cluster = cluster();
        change(&mut cluster);
        causes(&assess(&cluster, &reports(&[0, 1, 2, 3])))
    };
    assert_eq!(of(|cluster| cluster.slots[0].leader = None), "no-leader");
    assert_eq!(of(|cluster| cluster.metadata.leader = None), "no-leader");
    assert_eq!(of(|cluster| cluster.slots[0].majority_lost = true), "majority-lost");
    assert_eq!(of(|cluster| cluster.rebalance.paused = true), "moves-paused");
    assert_eq!(of(|cluster| cluster.feature_level = 3), "old-feature-level");
    assert_eq!(of(|cluster| cluster.slots[0].arriving.push(label(2))), "under-replicated");
    let moving = of(|cluster| {
        cluster.slots[0].arriving.push(label(2));
        cluster.slots[0].leaving.push(label(3));
    });
    assert_eq!(moving, "");
}

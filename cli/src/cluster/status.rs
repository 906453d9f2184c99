//! `hcube cluster status`.

use hcube_api::cluster::{Cluster, DataLoss, MemberState, Rebalance, SlotPlacement, SlotState};
use hcube_cli_common::output::lines::ranges;
use hcube_cli_common::output::{Output, Table, counted};
use hcube_cli_common::route::joined;

/// Prints the status.
pub fn show(cluster: &Cluster, output: &Output) -> anyhow::Result<()> {
    if output.is_json() { output.json(cluster) } else { output.write(render(cluster, output).as_bytes()) }
}

/// Formats the status as text.
pub fn render(cluster: &Cluster, output: &Output) -> String {
    let mut text = format!("{}\n{}", headline(cluster), output.render(&members(cluster)));
    if cluster.slots.iter().any(|slot| slot.state == SlotState::Moving) {
        text.push('\n');
        text.push_str(&output.render(&moves(cluster)));
    }
    text
}

/// Formats the state of peers and slots in one line.
pub fn summary(cluster: &Cluster) -> String {
    let down = cluster.members.iter().filter(|member| member.state == MemberState::Down);
    let down: Vec<&str> = down.map(|member| member.label.as_str()).collect();
    let down = if down.is_empty() { String::new() } else { format!(", down: {}", down.join(" ")) };
    let peers = counted(cluster.peers.into(), "peer");
    format!("{peers}{down}; {}; {}", leaders(cluster), describe_rebalance(&cluster.rebalance))
}

/// Progress of slot moves.
pub fn describe_rebalance(rebalance: &Rebalance) -> String {
    let Rebalance { paused, moving, waiting, under_replicated, without_majority, .. } = *rebalance;
    let mut text = match (moving, waiting) {
        (0, 0) => "every slot is in place".to_owned(),
        _ => format!("{} moving, {waiting} waiting", counted(moving.into(), "slot")),
    };
    if under_replicated > 0 {
        text.push_str(&format!(", {under_replicated} under-replicated"));
    }
    if without_majority > 0 {
        text.push_str(&format!(
            ", {without_majority} without a majority: see `hcube cluster unsafe-recover --help`"
        ));
    }
    if paused {
        text.push_str("; moves are paused");
    }
    text
}

fn losses(losses: &[DataLoss]) -> String {
    losses.iter().map(|loss| format!("data may have been lost: {}\n", describe_loss(loss))).collect()
}

/// Slots that reject messages, with the remedy: start peers that are down, or recover from lost disks.
fn majorities(cluster: &Cluster) -> String {
    let mut text = String::new();
    let down = slots(cluster, |slot| slot.majority_down);
    if !down.is_empty() {
        let peers = cluster.members.iter().filter(|member| member.state == MemberState::Down);
        let peers: Vec<&str> = peers.map(|member| member.label.as_str()).collect();
        let peers =
            if peers.is_empty() { "the peers with their replicas".to_owned() } else { peers.join(" ") };
        text.push_str(&format!(
            "no majority for slots {down}: they accept no messages until more of their peers run; start {peers}\n"
        ));
    }
    let lost = slots_without_majority(cluster);
    if !lost.is_empty() {
        text.push_str(&format!(
            "majority lost of slots {lost}: the disks of most of their replicas are gone; see `hcube cluster \
             unsafe-recover --help`\n"
        ));
    }
    text
}

/// The slots that lost their majority permanently.
pub fn slots_without_majority(cluster: &Cluster) -> String {
    slots(cluster, |slot| slot.majority_lost)
}

/// The numbers of some slots, as ranges.
fn slots(cluster: &Cluster, is_meant: impl Fn(&SlotPlacement) -> bool) -> String {
    let slots = cluster.slots.iter().filter(|slot| is_meant(slot));
    ranges(&slots.map(|slot| slot.slot.0.into()).collect::<Vec<u64>>())
}

/// One recovery that may have lost data.
pub fn describe_loss(loss: &DataLoss) -> String {
    let what = loss.slot.map_or_else(|| "the metadata".to_owned(), |slot| format!("slot {slot}"));
    match loss.survivor {
        Some(node) => format!("{what} was recovered from the replica of node {node} (epoch {})", loss.epoch),
        None => format!("{what} was recreated empty (epoch {})", loss.epoch),
    }
}

fn moves(cluster: &Cluster) -> Table {
    let mut table = Table::new(["slot", "leader", "replicas", "arriving", "leaving"]);
    for slot in cluster.slots.iter().filter(|slot| slot.state == SlotState::Moving) {
        table.row([
            slot.slot.to_string(),
            slot.leader.as_ref().map_or_else(|| "none".to_owned(), ToString::to_string),
            joined(&slot.replicas, " "),
            joined(&slot.arriving, " "),
            joined(&slot.leaving, " "),
        ]);
    }
    table
}

fn leaders(cluster: &Cluster) -> String {
    match slots(cluster, |slot| slot.leader.is_none()).as_str() {
        "" => "every slot has a leader".to_owned(),
        slots => format!("no known leader for slots {slots}"),
    }
}

fn headline(cluster: &Cluster) -> String {
    let slots = leaders(cluster);
    let majorities = majorities(cluster);
    let metadata = cluster.metadata.leader.as_ref().map_or("none", |leader| leader.as_str());
    format!(
        "hypercube {}: {}, {}, {}, {}, hcube {}, feature level {}\n\
         {}, {slots}; metadata leader {metadata}, replicas {}\n\
         {}\n{majorities}{}",
        cluster.cluster_id,
        counted(cluster.peers.into(), "peer"),
        counted(cluster.dimension.into(), "dimension"),
        counted(cluster.edges.len() as u64, "edge"),
        counted(cluster.replication.into(), "replica"),
        cluster.version,
        cluster.feature_level,
        counted(cluster.slots.len() as u64, "slot"),
        joined(&cluster.metadata.replicas, " "),
        describe_rebalance(&cluster.rebalance),
        losses(&cluster.losses),
    )
}

fn members(cluster: &Cluster) -> Table {
    let mut table =
        Table::new(["peer", "state", "node", "leads", "replicas", "neighbours", "client address", "zone"]);
    for member in &cluster.members {
        let label = member.label.as_str();
        let neighbours = cluster.edges.iter().filter_map(|[a, b]| match label {
            _ if a.as_str() == label => Some(b.as_str()),
            _ if b.as_str() == label => Some(a.as_str()),
            _ => None,
        });
        table.row([
            label.to_owned(),
            state_name(member.state).to_owned(),
            member.node_id.to_string(),
            cluster.led_by(&member.label).to_string(),
            cluster.held_by(&member.label).to_string(),
            neighbours.collect::<Vec<_>>().join(" "),
            member.client_address.clone(),
            member.zone.clone(),
        ]);
    }
    table
}

pub fn state_name(state: MemberState) -> &'static str {
    match state {
        MemberState::Up => "up",
        MemberState::Down => "down",
        MemberState::Unknown => "unknown",
        MemberState::Joining => "joining",
        MemberState::Leaving => "leaving",
    }
}

#[cfg(test)]
mod tests {
    use hcube_api::label::Label;
    use hcube_core::ids::{Slot, Vertex};

    use super::*;
    use crate::cluster::tests::cluster;

    #[test]
    fn slots_without_a_leader_are_listed() {
        assert!(headline(&cluster()).contains("slots 1;"), "{}", headline(&cluster()));
        assert!(summary(&cluster()).starts_with("2 peers, down: 1; "), "{}", summary(&cluster()));
    }

    #[test]
    fn majorities_that_are_down_and_lost_have_different_remedies() {
        let mut down = cluster();
        down.slots[1].majority_down = true;
        let text = majorities(&down);
        assert!(text.contains("slots 1:") && text.contains("start 1\n"), "{text}");
        assert!(!text.contains("unsafe-recover"), "{text}");
        let mut lost = cluster();
        lost.slots[1].majority_lost = true;
        assert!(majorities(&lost).contains("unsafe-recover"));
        assert_eq!(majorities(&cluster()), "");
    }

    #[test]
    fn every_peer_shows_its_leaders_and_replicas() {
        let text = members(&cluster()).render(false);
        let rows: Vec<Vec<&str>> =
            text.lines().skip(1).map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(rows[0], ["0", "up", "1", "1", "2", "1", "127.0.0.1:8000"]);
        assert_eq!(rows[1], ["1", "down", "2", "0", "2", "0", "127.0.0.1:8001"]);
    }

    #[test]
    fn moves_and_losses_are_shown() {
        let mut moving = cluster();
        moving.slots[0].state = SlotState::Moving;
        moving.slots[0].leaving = vec![Label::new(Vertex(1), 1)];
        moving.rebalance = Rebalance {
            moving: 1,
            waiting: 2,
            under_replicated: 1,
            without_majority: 1,
            paused: true,
            epoch: 4,
        };
        moving.slots[1].majority_lost = true;
        moving.losses = vec![DataLoss { slot: Some(Slot(1)), epoch: 3, survivor: None }];
        let text = headline(&moving);
        assert!(
            text.contains("1 slot moving, 2 waiting, 1 under-replicated, 1 without a majority"),
            "{text}"
        );
        assert!(text.contains("majority lost of slots 1:"), "{text}");
        assert!(text.contains("slot 1 was recreated empty"), "{text}");
        assert_eq!(moves(&moving).render(false).lines().count(), 2);
        assert_eq!(describe_rebalance(&Rebalance::default()), "every slot is in place");
    }
}

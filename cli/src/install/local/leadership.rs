//! Reports what becomes of the slots that a stopped peer has led.

use std::time::{Duration, Instant};

use hcube_api::cluster::{Cluster, MemberState};
use hcube_api::label::Label;
use hcube_core::ids::{Slot, Vertex};
use hcube_local::fleet::Fleet;

/// Timeout for the status of the hypercube. The peer stops with or without it.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Maximum time until the other peers notice that a peer has stopped.
const NOTICE_TIMEOUT: Duration = Duration::from_millis(500);
/// Elections usually take less than half a second.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(1500);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the slots that a peer leads.
pub async fn slots_led_by(fleet: &Fleet, vertex: Vertex) -> Vec<Slot> {
    let label = fleet.label(vertex);
    let Some(cluster) = status(fleet).await else { return Vec::new() };
    let led = cluster
        .slots
        .iter()
        .filter(|slot| slot.leader.as_ref().is_some_and(|leader| leader.as_str() == label));
    led.map(|slot| slot.slot).collect()
}

/// Describes the leaders of slots after their leader was stopped, and all slots that now lack a majority.
pub async fn describe(fleet: &Fleet, stopped: Vertex, slots: &[Slot]) -> String {
    // Until the other peers notice that it is down, the status would wait for a response of this peer.
    let begun = Instant::now();
    while begun.elapsed() < NOTICE_TIMEOUT
        && let Ok(cluster) = fleet.status().await
        && cluster.members.iter().any(|member| member.vertex == stopped && member.state != MemberState::Down)
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    loop {
        let Some(cluster) = status(fleet).await else { return String::new() };
        let is_electing = cluster.slots.iter().any(|slot| {
            slots.contains(&slot.slot) && slot.leader.is_none() && !slot.majority_down && !slot.majority_lost
        });
        if !is_electing || begun.elapsed() >= ELECTION_TIMEOUT {
            return describe_leaders(&cluster, slots);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn describe_leaders(cluster: &Cluster, slots: &[Slot]) -> String {
    let now = || cluster.slots.iter().filter(|slot| slots.contains(&slot.slot));
    let without = now().filter(|slot| slot.leader.is_none()).count();
    let blocked = cluster.slots.iter().filter(|slot| slot.majority_down || slot.majority_lost).count();
    if blocked > 0 {
        return format!(
            "; {blocked} of {} slots cannot have a leader until more of their peers run",
            cluster.slots.len()
        );
    }
    let led = slots.len();
    let which = |count: usize| match led {
        1 => "its slot".to_owned(),
        _ if count == led => format!("its {led} slots"),
        _ => format!("{count} of its {led} slots"),
    };
    match (led, without) {
        (0, _) => String::new(),
        (1, 0) => "; another peer leads its slot now".to_owned(),
        (_, 0) => format!("; other peers lead its {led} slots now"),
        _ => format!("; electing a new leader for {}, usually within half a second", which(without)),
    }
}

/// Corrects a status with the peers that do not run. It may be cached, and a leader notices the loss of its followers later.
fn mark_down(cluster: &mut Cluster, down: &[String]) {
    let is_down = |label: &Label| down.iter().any(|down| down == label.as_str());
    for slot in &mut cluster.slots {
        slot.leader.take_if(|leader| is_down(leader));
        slot.majority_down |=
            2 * slot.replicas.iter().filter(|label| is_down(label)).count() >= slot.replicas.len();
    }
}

async fn status(fleet: &Fleet) -> Option<Cluster> {
    let client = fleet.client().ok()?;
    let mut cluster = tokio::time::timeout(TIMEOUT, client.whole_cluster()).await.ok()?.ok()?;
    mark_down(&mut cluster, &fleet.down_labels());
    Some(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::cluster;

    #[test]
    fn slots_without_a_new_leader_are_counted() {
        let slots = [Slot(0), Slot(1)];
        assert!(describe_leaders(&cluster(), &slots).contains("for 1 of its 2 slots"));
        let mut blocked = cluster();
        blocked.slots[1].majority_down = true;
        for led in 0..=2 {
            assert!(describe_leaders(&blocked, &slots[..led]).contains("cannot"), "{led}");
        }
        assert!(describe_leaders(&cluster(), &slots[..1]).contains("another peer leads"));
    }

    #[test]
    fn stopped_peers_count_although_the_status_is_older() {
        let labels = [0, 1, 2].map(|vertex| Label::new(Vertex(vertex), 2));
        for (down, expected) in
            [(&["00"][..], (false, false)), (&["01"], (true, false)), (&["01", "10"], (true, true))]
        {
            let mut old = cluster();
            old.slots[0].replicas = labels.to_vec();
            old.slots[0].leader = Some(labels[0].clone());
            mark_down(&mut old, &down.iter().map(ToString::to_string).collect::<Vec<_>>());
            assert_eq!((old.slots[0].leader.is_some(), old.slots[0].majority_down), expected, "{down:?}");
        }
    }
}

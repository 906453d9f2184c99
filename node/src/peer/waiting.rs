//! Logs what this peer waits for, at a slow pace: its membership, other peers, or a majority.

use std::collections::BTreeMap;
use std::time::Duration;

use hcube_core::ids::{NodeId, ShardId};
use hcube_metadata::Meta;
use tokio::sync::watch;
use tokio::time::sleep;

use super::handle::Handle;
use super::links::Links;

/// Time for starting a hypercube, or for an election. The time between two messages doubles from here.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Logs until the future is dropped. The handle is `None` until the node is a member.
pub(crate) async fn log(links: Links, handle: watch::Receiver<Option<Handle>>) {
    let mut pause = PAUSE_MIN;
    loop {
        sleep(pause).await;
        let current = handle.borrow().clone();
        let waits = match current {
            Some(handle) => log_missing(&handle, &links.missing_peers()),
            None => {
                tracing::info!(
                    "this peer waits to be made a member; on a server, `hcube server init` creates a hypercube, and \
                     `hcube server join` joins one"
                );
                true
            }
        };
        pause = if waits { (pause * 2).min(PAUSE_MAX) } else { PAUSE_MIN };
    }
}

/// Logs which peers and which majority are missing. Returns whether there were any.
fn log_missing(handle: &Handle, missing: &BTreeMap<NodeId, Vec<String>>) -> bool {
    let (status, meta) = (handle.status(), handle.meta());
    if !missing.is_empty() {
        tracing::warn!(
            missing = describe(&meta, missing),
            "waiting for peers that cannot be reached; start them, or if they run at other addresses, set HCUBE_PEERS to \
             the address of any peer"
        );
    }
    let has_leader = status.shards.get(&ShardId::META).is_none_or(|shard| shard.leader.is_some());
    if !has_leader && !status.removed {
        let voters: Vec<NodeId> = meta.metadata.voting_nodes().collect();
        let is_connected = |node: &&NodeId| **node == status.node || status.links.contains(node);
        let connected = voters.iter().filter(is_connected).count();
        let (needed, all) = (voters.len() / 2 + 1, voters.len());
        if connected < needed {
            tracing::warn!(
                connected,
                needed,
                "waiting for a majority of the {all} peers that elect the leader of the hypercube"
            );
        } else {
            tracing::warn!(
                "waiting for the leader of the hypercube: there is none, or this peer cannot reach it"
            );
        }
    }
    !missing.is_empty() || !has_leader
}

/// Lists the missing peers by label, with the addresses that were tried.
fn describe(meta: &Meta, missing: &BTreeMap<NodeId, Vec<String>>) -> String {
    let cube = meta.cube();
    let describe = |(node, addresses): (&NodeId, &Vec<String>)| {
        let label =
            meta.members.get(node).map_or_else(|| node.to_string(), |member| cube.label(member.vertex));
        format!("{label} at {}", addresses.join(" and "))
    };
    missing.iter().map(describe).collect::<Vec<_>>().join(", ")
}

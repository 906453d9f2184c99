//! `hcube cluster unsafe-recover`: recovery of slots or of the metadata group after the permanent loss of a majority.

use hcube_api::admin::{Members, Recovered};
use hcube_api::cluster::Cluster;
use hcube_cli_common::output::{Output, Table, counted};
use hcube_core::ids::NodeId;

use super::administration::{Administration, pick};
use super::status::{describe_loss, slots_without_majority};

/// Shows what would be lost, and recovers if `accepted`.
pub async fn run(
    administration: &Administration,
    lost: &[String],
    metadata: bool,
    accepted: bool,
    output: &Output,
) -> anyhow::Result<()> {
    let known = administration.members().await?;
    if metadata {
        return recover_metadata(administration, &current_nodes(&known, lost)?, accepted, output).await;
    }
    let nodes = lost_nodes(&known, lost)?;
    let status = administration.status().await?;
    // An earlier run may have ended the recovery. The labels then name the new peers.
    let are_new = nodes.iter().all(|node| known.members.iter().any(|member| member.node_id == *node));
    if are_new
        && slots_without_majority(&status).is_empty()
        && status.losses.iter().any(|loss| loss.slot.is_some())
        && status.slots.iter().all(|slot| slot.leader.is_some())
    {
        output.info("nothing to do: an earlier recovery is complete, and all slots have a leader");
        return output.document(
            &Recovered { cluster_id: administration.cluster(), losses: Vec::new(), without_majority: 0 },
            table,
        );
    }
    output.info(slots_warning(&status, &nodes));
    anyhow::ensure!(accepted, "nothing was changed; to recover, add --accept-data-loss");
    let cluster = administration.cluster();
    let admins = administration.admins();
    let recovered = admins.call(async |admin| admin.unsafe_recover(cluster, &nodes).await).await?;
    if recovered.losses.is_empty() {
        output.info(
            "no slot was recovered: none lost its majority because of these nodes, or all were recovered before",
        );
    }
    if recovered.without_majority > 0 {
        let remaining = recovered.without_majority;
        output.info(format_args!(
            "{} still without a majority, because other nodes are lost as well",
            counted(remaining.into(), "slot")
        ));
    }
    output.document(&recovered, table)
}

async fn recover_metadata(
    administration: &Administration,
    nodes: &[NodeId],
    accepted: bool,
    output: &Output,
) -> anyhow::Result<()> {
    output.info(metadata_warning(nodes));
    anyhow::ensure!(accepted, "nothing was changed; to recover, add --accept-data-loss");
    let (cluster, admins) = (administration.cluster(), administration.admins());
    let recovered = admins.call(async |admin| admin.unsafe_recover_metadata(cluster, nodes).await).await?;
    if recovered.losses.is_empty() {
        output.info("nothing was changed: the metadata was already recovered without these nodes");
    } else {
        output.info(
            "next, start peers with empty disks at these vertices. If slots lost their majority as well, run \
             `hcube cluster unsafe-recover` without --metadata",
        );
    }
    output.document(&recovered, table)
}

/// The nodes that are members at these vertices.
fn current_nodes(members: &Members, lost: &[String]) -> anyhow::Result<Vec<NodeId>> {
    let node = |text: &String| Ok(pick(members, Some(text), |_| false)?.node_id);
    let mut nodes = lost.iter().map(node).collect::<anyhow::Result<Vec<_>>>()?;
    nodes.sort_unstable();
    nodes.dedup();
    Ok(nodes)
}

/// The replaced nodes of these vertices. If none was replaced, the current member: the server explains the error.
fn lost_nodes(members: &Members, lost: &[String]) -> anyhow::Result<Vec<NodeId>> {
    let mut nodes = Vec::new();
    for text in lost {
        let member = pick(members, Some(text), |_| false)?;
        let replaced =
            members.lost.iter().filter(|lost| lost.vertex == member.vertex).map(|lost| lost.node_id);
        let count = nodes.len();
        nodes.extend(replaced);
        if nodes.len() == count {
            nodes.push(member.node_id);
        }
    }
    nodes.sort_unstable();
    nodes.dedup();
    anyhow::ensure!(!nodes.is_empty(), "--lost is empty: list the vertices whose disks are lost");
    Ok(nodes)
}

fn metadata_warning(nodes: &[NodeId]) -> String {
    let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    format!(
        "The metadata group continues without the nodes {}, from the most complete remaining copy. The latest \
         changes to topics, members and slot moves are gone for good if only the lost disks held them. The \
         lost nodes are refused forever. Make sure that their disks are really gone: if several of them came \
         back, they could form a second hypercube with the same identity.",
        ids.join(" ")
    )
}

fn slots_warning(cluster: &Cluster, nodes: &[NodeId]) -> String {
    let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    let slots = match slots_without_majority(cluster) {
        none if none.is_empty() => "no slot".to_owned(),
        slots => format!("slots {slots}"),
    };
    format!(
        "majority lost: {slots}. A slot is recovered if all of its lost voters are among the nodes {}. It \
         continues with the most complete remaining copy, or empty if there is none. Messages that only the \
         lost disks held are gone for good, including acknowledged ones. From feature level 5 on, the offsets \
         of its partitions jump by billions, so that none is assigned again. Transactions that were in progress may be committed in part.",
        ids.join(" ")
    )
}

fn table(recovered: &Recovered) -> Table {
    let mut table = Table::new(["recovered"]);
    for loss in &recovered.losses {
        table.row([describe_loss(loss)]);
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::tests::cluster;

    #[test]
    fn the_metadata_warning_names_the_nodes() {
        let text = metadata_warning(&[NodeId(2), NodeId(4)]);
        assert!(text.contains("nodes 2 4,"), "{text}");
    }

    #[test]
    fn the_slots_warning_names_slots_and_nodes() {
        let mut stuck = cluster();
        stuck.slots[1].majority_lost = true;
        let text = slots_warning(&stuck, &[NodeId(2), NodeId(4)]);
        assert!(text.contains("slots 1.") && text.contains("nodes 2 4."), "{text}");
        assert!(slots_warning(&cluster(), &[NodeId(2)]).contains("no slot"));
    }
}

//! `hcube cluster plan`. The peers compute the plan with the same function that carries it out.

use hcube_api::cluster::{Plan, PlanQuery, PlannedMove};
use hcube_api::label::Label;
use hcube_api::load::ClusterLoad;
use hcube_cli_common::output::{Output, Table, counted, grouped};
use hcube_cli_common::route::joined;
use hcube_client::Client;
use serde::Serialize;

use super::load;

/// JSON output.
#[derive(Debug, Serialize)]
struct PlanWithLoad {
    #[serde(flatten)]
    plan: Plan,
    #[serde(skip_serializing_if = "Option::is_none")]
    load: Option<ClusterLoad>,
}

/// Requests the plan and prints it.
pub async fn run(
    peers: Option<u16>,
    replication: Option<u8>,
    client: &Client,
    output: &Output,
) -> anyhow::Result<()> {
    let plan = client.plan(&PlanQuery { peers, replication }).await?;
    // The load is that of today's peers.
    let load = if (peers, replication) == (None, None) { load::request(client).await? } else { None };
    if output.is_json() {
        return output.json(&PlanWithLoad { plan, load });
    }
    show(&plan, output)?;
    load.map_or(Ok(()), |load| load::show(&load, output))
}

/// Prints a plan as text.
pub fn show(plan: &Plan, output: &Output) -> anyhow::Result<()> {
    output.line(headline(plan).as_bytes())?;
    if plan.moves.is_empty() { Ok(()) } else { output.table(&moves(plan)) }
}

fn headline(plan: &Plan) -> String {
    let edges = |edges: &[[Label; 2]]| match edges.len() {
        0 => "none".to_owned(),
        _ => edges.iter().map(|edge| joined(edge, "-")).collect::<Vec<_>>().join(" "),
    };
    let copies: usize = plan.moves.iter().map(|step| step.add.len()).sum();
    let unknown = plan.moves.iter().filter(|step| !step.add.is_empty() && step.bytes.is_none()).count();
    let unknown = if unknown == 0 {
        String::new()
    } else {
        format!(", without {} of unknown size", counted(unknown as u64, "slot"))
    };
    format!(
        "{}, {}, {}; labels {}\n\
         edges added: {}\nedges removed: {}\nmetadata voters: {}\n\
         {} to change, {} to copy: {} bytes{unknown}\n",
        counted(plan.peers.into(), "peer"),
        counted(plan.dimension.into(), "dimension"),
        counted(plan.replication.into(), "replica"),
        joined(&plan.labels, " "),
        edges(&plan.edges_added),
        edges(&plan.edges_removed),
        joined(&plan.metadata_voters, " "),
        counted(plan.moves.len() as u64, "slot"),
        counted(copies as u64, "replica"),
        grouped(plan.bytes_total),
    )
}

fn moves(plan: &Plan) -> Table {
    let mut table = Table::new(["slot", "add", "remove", "leader", "bytes", "why"]);
    for step in &plan.moves {
        table.row([
            step.slot.to_string(),
            joined(&step.add, " "),
            joined(&step.remove, " "),
            step.leader.as_ref().map_or_else(|| "unchanged".to_owned(), ToString::to_string),
            step.bytes.map_or_else(|| "-".to_owned(), grouped),
            reason(plan, step).to_owned(),
        ]);
    }
    table
}

fn reason(plan: &Plan, step: &PlannedMove) -> &'static str {
    if step.remove.iter().any(|label| step.add.contains(label)) {
        "a disk was replaced"
    } else if step.add.len() != step.remove.len() {
        "the number of replicas changes"
    } else if step.remove.iter().any(|label| label.vertex().0 >= plan.peers) {
        "a peer leaves"
    } else if step.add.is_empty() {
        "to spread the leaders"
    } else if plan.edges_added.iter().any(|[_, joining]| step.add.contains(joining)) {
        "a peer joins"
    } else {
        "to spread the topics evenly"
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::{Slot, Vertex};

    use super::*;

    #[test]
    fn a_plan_lists_labels_edges_moves_and_bytes() {
        let label = |vertex| Label::new(Vertex(vertex), 2);
        let step = |slot, bytes| PlannedMove {
            slot: Slot(slot),
            add: vec![label(2)],
            remove: vec![label(0)],
            leader: None,
            bytes,
        };
        let plan = Plan {
            epoch: 1,
            peers: 3,
            replication: 1,
            dimension: 2,
            labels: vec![label(0), label(1), label(2)],
            edges_added: vec![[label(0), label(2)]],
            edges_removed: Vec::new(),
            moves: vec![step(4, Some(1234)), step(9, None)],
            bytes_total: 1234,
            metadata_voters: vec![label(0)],
        };
        let text = headline(&plan);
        assert!(text.contains("labels 00 01 10\n") && text.contains("edges added: 00-10\n"), "{text}");
        assert!(text.contains("edges removed: none\n"), "{text}");
        assert!(text.contains("2 replicas to copy: 1,234 bytes, without 1 slot of"), "{text}");
        assert!(moves(&plan).render(false).contains("1,234"));
        let reason_of = |add: &[u16], remove: &[u16]| {
            let [add, remove] = [add, remove].map(|all| all.iter().copied().map(label).collect());
            reason(&plan, &PlannedMove { add, remove, ..step(0, None) })
        };
        assert_eq!(reason_of(&[1], &[3]), "a peer leaves");
        assert_eq!(reason_of(&[2], &[0]), "a peer joins");
        assert_eq!(reason_of(&[1], &[0]), "to spread the topics evenly");
        assert_eq!(reason_of(&[1], &[1]), "a disk was replaced");
        assert_eq!(reason_of(&[1, 2], &[]), "the number of replicas changes");
        assert_eq!(reason_of(&[], &[]), "to spread the leaders");
    }
}

//! Translates refused changes of the metadata into problems, with advice for the administrator.

use hcube_api::{Code, Problem};
use hcube_metadata::ChangeError;

pub(crate) fn problem(refusal: &ChangeError) -> Problem {
    let code = code(refusal);
    if code == Code::Internal {
        // HTTP requests never change a placement directly.
        tracing::error!(%refusal, "unexpected refusal of a change");
    }
    let detail = match advice(refusal) {
        Some(advice) => format!("{refusal}: {advice}"),
        None => refusal.to_string(),
    };
    let problem = Problem::new(code, detail);
    match refusal {
        ChangeError::NotNext { next } => problem.with("next", next.0),
        ChangeError::NotHighest { highest } => problem.with("highest", highest.0),
        ChangeError::TooFewPeers { left, replication } => {
            problem.with("left", *left).with("replication", *replication)
        }
        ChangeError::NotEmpty { node, replicas } => {
            problem.with("node_id", node.0).with("replicas", *replicas)
        }
        ChangeError::VertexTaken { vertex, node } | ChangeError::NotReplaced { vertex, node } => {
            problem.with("vertex", vertex.0).with("node_id", node.0)
        }
        ChangeError::IncarnationUsed { node }
        | ChangeError::Alive(node)
        | ChangeError::UnknownNode(node)
        | ChangeError::Retired(node)
        | ChangeError::Draining(node)
        | ChangeError::NotDraining(node) => problem.with("node_id", node.0),
        _ => problem,
    }
}

fn code(refusal: &ChangeError) -> Code {
    match refusal {
        ChangeError::VertexTaken { .. } => Code::VertexTaken,
        ChangeError::NotNext { .. } => Code::NotNext,
        ChangeError::TooManyPeers => Code::TooManyPeers,
        ChangeError::IncarnationUsed { .. } => Code::IncarnationUsed,
        ChangeError::NotReplaced { .. } => Code::NotReplaced,
        ChangeError::Alive(_) => Code::StillAlive,
        ChangeError::UnknownNode(_) => Code::UnknownNode,
        ChangeError::Retired(_) => Code::NodeRetired,
        ChangeError::NotHighest { .. } => Code::NotHighest,
        ChangeError::TooFewPeers { .. } => Code::TooFewPeers,
        ChangeError::DrainLimit => Code::DrainLimit,
        ChangeError::Draining(_) => Code::DrainInProgress,
        ChangeError::NotDraining(_) => Code::NotDraining,
        ChangeError::NotEmpty { .. } => Code::NotEmpty,
        ChangeError::UnknownTopic => Code::UnknownTopic,
        ChangeError::Text(_) | ChangeError::Replication(_) | ChangeError::TooManyReadReplicas => {
            Code::InvalidArgument
        }
        ChangeError::Stale { .. } => Code::Stale,
        ChangeError::Placement(_) => Code::Internal,
    }
}

/// What the administrator can do, unless the refusal itself says it.
fn advice(refusal: &ChangeError) -> Option<&'static str> {
    match refusal {
        ChangeError::VertexTaken { .. } => {
            Some("use the next free vertex, or set `replaces` to that node if its disk is lost")
        }
        ChangeError::NotNext { .. } => Some("use that vertex"),
        ChangeError::IncarnationUsed { .. } => Some("start the peer with an empty data directory"),
        ChangeError::NotReplaced { .. } => Some("set `replaces` to that node, or use another vertex"),
        ChangeError::Alive(_) => Some("stop its process first, or drain it"),
        ChangeError::UnknownNode(_) => Some("check the list of members"),
        ChangeError::Retired(_) => {
            Some("start its peer with an empty data directory to add it as a new node")
        }
        ChangeError::NotHighest { .. } => Some("drain and remove that one first"),
        ChangeError::DrainLimit => Some("wait until one of them is removed, or cancel its drain"),
        ChangeError::NotDraining(_) => Some("drain it first"),
        ChangeError::NotEmpty { .. } => {
            Some("wait until its drain has finished; the list of members shows the progress")
        }
        ChangeError::UnknownTopic => Some("create it first"),
        ChangeError::TooManyPeers
        | ChangeError::Text(_)
        | ChangeError::TooFewPeers { .. }
        | ChangeError::Draining(_)
        | ChangeError::Replication(_)
        | ChangeError::TooManyReadReplicas
        | ChangeError::Stale { .. }
        | ChangeError::Placement(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::{NodeId, ShardId, Vertex};

    use super::*;

    #[test]
    fn every_refusal_has_its_code_and_values() {
        let (vertex, node) = (Vertex(2), NodeId(3));
        let rows: [(ChangeError, u16, Code); 18] = [
            (ChangeError::VertexTaken { vertex, node }, 409, Code::VertexTaken),
            (ChangeError::NotNext { next: vertex }, 409, Code::NotNext),
            (ChangeError::TooManyPeers, 409, Code::TooManyPeers),
            (ChangeError::Text("the zone".into()), 400, Code::InvalidArgument),
            (ChangeError::IncarnationUsed { node }, 409, Code::IncarnationUsed),
            (ChangeError::NotReplaced { vertex, node }, 409, Code::NotReplaced),
            (ChangeError::Alive(node), 409, Code::StillAlive),
            (ChangeError::UnknownNode(node), 404, Code::UnknownNode),
            (ChangeError::Retired(node), 410, Code::NodeRetired),
            (ChangeError::NotHighest { highest: vertex }, 409, Code::NotHighest),
            (ChangeError::TooFewPeers { left: 2, replication: 3 }, 409, Code::TooFewPeers),
            (ChangeError::DrainLimit, 409, Code::DrainLimit),
            (ChangeError::Draining(node), 409, Code::DrainInProgress),
            (ChangeError::NotDraining(node), 409, Code::NotDraining),
            (ChangeError::NotEmpty { node, replicas: 7 }, 409, Code::NotEmpty),
            (ChangeError::Replication(2), 400, Code::InvalidArgument),
            (ChangeError::UnknownTopic, 404, Code::UnknownTopic),
            (ChangeError::Placement(ShardId(1)), 500, Code::Internal),
        ];
        for (refusal, status, code) in rows {
            let problem = problem(&refusal);
            assert_eq!((problem.status, problem.code), (status, code), "{refusal}");
        }
        let few = problem(&ChangeError::TooFewPeers { left: 2, replication: 3 });
        assert_eq!((&few.extra["left"], &few.extra["replication"]), (&2.into(), &3.into()));
        assert_eq!(problem(&ChangeError::NotHighest { highest: vertex }).extra["highest"], 2);
        assert_eq!(problem(&ChangeError::NotEmpty { node, replicas: 7 }).extra["replicas"], 7);
        assert_eq!(problem(&ChangeError::Alive(node)).extra["node_id"], 3);
    }
}

//! State of the hypercube as a whole.

use hcube_core::ids::{ClusterId, NodeId, Slot, Vertex};
use hcube_core::topic::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::Problem;
use crate::json::{NameSchema, UuidSchema};
use crate::label::Label;

mod majority;
mod plan;
mod query;
mod route;

pub use plan::{Plan, PlanQuery, PlannedMove};
pub use query::ClusterQuery;
pub use route::RouteQuery;

/// Response to `GET /v1/cluster`: the hypercube from the view of the responding peer, or with `whole=true` from that of all
/// members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cluster {
    /// Permanent cluster ID.
    #[schemars(with = "UuidSchema")]
    pub cluster_id: ClusterId,
    /// Vertex of the responding peer.
    pub reported_by: Label,
    /// Version of the responding peer.
    pub version: String,
    /// Number of vertices, N.
    pub peers: u16,
    /// Number of dimensions, D. Labels have D digits.
    pub dimension: u8,
    /// Replication factor, R: the desired number of replicas of each slot.
    pub replication: u8,
    /// Version of the placement. Every change increases it.
    pub epoch: u64,
    /// Version of the formats that all members support. It rises automatically once all members run a
    /// newer version of hcube. Versions that do not support it cannot take part.
    pub feature_level: u32,
    /// The members by vertex.
    pub members: Vec<MemberSummary>,
    /// Pairs of neighbours, whose labels differ in one digit; the lower vertex first.
    pub edges: Vec<[Label; 2]>,
    /// Raft group that stores members, placement and topics.
    pub metadata: Group,
    /// The slots in order.
    pub slots: Vec<SlotPlacement>,
    /// Progress of replica moves.
    pub rebalance: Rebalance,
    /// Data losses that an administrator has accepted.
    pub losses: Vec<DataLoss>,
}

/// Progress of replica moves. Rebalancing is complete when `moving`, `waiting` and `under_replicated` are 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Rebalance {
    /// Version of the placement that these numbers refer to. After a change, ignore responses with a lower epoch.
    pub epoch: u64,
    /// Whether moves are paused.
    pub paused: bool,
    /// Slots whose replicas are being moved.
    pub moving: u32,
    /// Slots whose moves have not started yet.
    pub waiting: u32,
    /// Slots with fewer replicas than desired. Replicas on lost disks do not count.
    pub under_replicated: u32,
    /// Slots that permanently lost the disks of most of their voters. They cannot be published to until
    /// an administrator recovers them with `POST /v1/unsafe-recover`.
    pub without_majority: u32,
}

/// A data loss that an administrator has accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DataLoss {
    /// The slot that was recovered; null for the metadata.
    #[schemars(with = "Option<u16>")]
    pub slot: Option<Slot>,
    /// Version of the placement at the time of the recovery.
    pub epoch: u64,
    /// Node whose replica was used; null if no replica was left and the slot restarted empty.
    #[schemars(with = "Option<u64>")]
    pub survivor: Option<NodeId>,
}

/// State of a member from the view of the responding peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MemberState {
    /// The member responds.
    Up,
    /// The member does not respond.
    Down,
    /// The responding peer has no connection to the member. Does not occur with `whole=true`.
    Unknown,
    /// The member is new and receives its first replicas.
    Joining,
    /// The member is being drained: its replicas move to other members.
    Leaving,
}

/// A member of the hypercube.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberSummary {
    /// Vertex as a label.
    pub label: Label,
    /// Vertex as a number.
    #[schemars(with = "u16")]
    pub vertex: Vertex,
    /// Node ID; never reused.
    #[schemars(with = "u64")]
    pub node_id: NodeId,
    /// State of the member.
    pub state: MemberState,
    /// Address for clients, `host:port`.
    pub client_address: String,
    /// Failure domain; empty if unknown.
    pub zone: String,
}

/// Leader and replicas of a Raft group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Group {
    /// Vertex of the leader; null if unknown.
    pub leader: Option<Label>,
    /// Vertices of the replicas.
    pub replicas: Vec<Label>,
}

/// Whether the replicas of a slot are being moved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum SlotState {
    /// All replicas are in place.
    #[default]
    Settled,
    /// Some replicas are being moved.
    Moving,
}

/// Leader and replicas of a slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SlotPlacement {
    /// The slot.
    #[schemars(with = "u16")]
    pub slot: Slot,
    /// Vertex of the leader; null if unknown.
    pub leader: Option<Label>,
    /// Vertices that should have a replica, including read replicas.
    pub replicas: Vec<Label>,
    /// Whether replicas are being moved.
    pub state: SlotState,
    /// Vertices of `replicas` whose copy is not complete yet. Only peers with a replica of the slot report it.
    pub arriving: Vec<Label>,
    /// Vertices whose replica will be removed.
    pub leaving: Vec<Label>,
    /// Vertices of `replicas` with a read replica.
    pub readers: Vec<Label>,
    /// Whether the slot permanently lost the disks of most of its voters and must be recovered by an
    /// administrator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub majority_lost: bool,
    /// Whether too few voters respond, so that the slot cannot be published to. Unlike `majority_lost`,
    /// it ends when they run again. Only peers with a replica of the slot report it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub majority_down: bool,
}

/// Response to `GET /v1/cluster/route/{topic}`: the route of a publish from the responding peer to the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PartitionRoute {
    /// The topic.
    #[schemars(with = "NameSchema")]
    pub topic: Name,
    /// The partition.
    pub partition: u16,
    /// Slot of the partition.
    #[schemars(with = "u16")]
    pub slot: Slot,
    /// Vertex given by the hash of the partition. Clients try it first.
    pub home: Label,
    /// Vertex of the leader; null if unknown.
    pub leader: Option<Label>,
    /// Vertices of the replicas.
    pub replicas: Vec<Label>,
    /// Vertices on the route, including both ends; empty if the leader is unknown.
    pub path: Vec<Label>,
}

/// Response to `/healthz`, and to `/readyz` if the peer is ready.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// Always `ok`.
    pub status: String,
}

impl Cluster {
    /// Returns the number of slots that a peer leads.
    #[must_use]
    pub fn led_by(&self, peer: &Label) -> usize {
        self.slots.iter().filter(|slot| slot.leader.as_ref() == Some(peer)).count()
    }

    /// Returns the number of slots of which a peer has a replica.
    #[must_use]
    pub fn held_by(&self, peer: &Label) -> usize {
        self.slots.iter().filter(|slot| slot.replicas.contains(peer)).count()
    }
}

impl Health {
    /// The only valid value.
    #[must_use]
    pub fn ok() -> Self {
        Self { status: "ok".into() }
    }
}

/// Validates a replication factor.
pub(crate) fn check_replication(replication: u8) -> Result<(), Problem> {
    if [1, 3, 5, 7].contains(&replication) {
        Ok(())
    } else {
        Err(Problem::invalid(format!("replication must be 1, 3, 5 or 7, not {replication}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_have_the_documented_form() {
        let text =
            r#"{"topic":"t","partition":0,"slot":9,"home":"001","leader":null,"replicas":["001"],"path":[]}"#;
        let route: PartitionRoute = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&route).unwrap(), text);
    }

    #[test]
    fn slots_have_the_documented_form() {
        let text = r#"{"slot":9,"leader":"01","replicas":["01","10","11"],"state":"moving","arriving":["11"],"leaving":["00"],"readers":["10"]}"#;
        let slot: SlotPlacement = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&slot).unwrap(), text);
        assert!(!slot.majority_lost && !slot.majority_down);
    }

    #[test]
    fn responses_of_newer_peers_are_accepted() {
        // Only requests refuse unknown fields.
        assert!(serde_json::from_str::<Health>(r#"{"status":"ok","since_ms":5}"#).is_ok());
    }
}

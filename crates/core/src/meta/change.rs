//! Changes of the members.

use serde::{Deserialize, Serialize};

use crate::ids::{Incarnation, NodeId, Vertex};

/// A peer that joins the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMember {
    /// Id of the peer's disk.
    pub incarnation: Incarnation,
    /// The next free vertex, or the vertex of the replaced node.
    pub vertex: Vertex,
    /// Failure domain. Empty if unknown.
    pub zone: String,
    /// Address for other peers, `host:port`.
    pub peer_address: String,
    /// Address for clients, `host:port`.
    pub client_address: String,
    /// The node to replace, whose disk is lost.
    pub replaces: Option<NodeId>,
}

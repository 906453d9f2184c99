//! Request and response bodies of the administration port.

mod join;
mod members;
mod pod;
mod recovery;
mod scrub;

use hcube_core::ids::{ClusterId, Incarnation, NodeId, Vertex};
use hcube_core::limits;
use hcube_core::meta::Founder;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::check_replication;
use crate::error::Problem;
use crate::json::UuidSchema;

pub use join::{INVITATION_PREFIX, JoinServer, ServerSecrets, is_invitation};
pub use pod::{DiscardDirectory, FailedLookup, PodDiagnosis, UnusableDirectory};
pub use recovery::{Recovered, UnsafeRecover};
pub use scrub::{LostMessages, LostOffsetRange, PeerScrub, ScrubStatus, SkipLost, SlotLoss, StartScrub};

pub use members::{
    AddMember, ClusterRef, LostMember, MemberStatus, Members, PatchCluster, ReadReplicas, Removed,
    SetReadReplicas, cluster_query,
};

/// Body of `POST /v1/bootstrap`, which creates a hypercube. Send it to exactly one peer. Repeating it has no
/// effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Bootstrap {
    /// Permanent cluster ID, chosen by the client.
    #[schemars(with = "UuidSchema")]
    pub cluster_id: ClusterId,
    /// Number of slots, S: a power of two up to 4,096. Defaults to 64.
    #[serde(default = "slots_default")]
    #[schemars(extend("minimum" = 1, "maximum" = 4096))]
    pub slots: u16,
    /// Replication factor, R: 1, 3, 5 or 7. Defaults to 3.
    #[serde(default = "replication_default")]
    #[schemars(extend("enum" = [1, 3, 5, 7]))]
    pub replication: u8,
    /// The first members. Their vertices are 0 to N - 1.
    pub founders: Vec<BootstrapMember>,
}

/// One of the first members of a hypercube.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BootstrapMember {
    /// Incarnation from the identity endpoint of the peer.
    #[schemars(with = "UuidSchema")]
    pub incarnation: Incarnation,
    /// Vertex of the peer.
    #[schemars(with = "u16")]
    pub vertex: Vertex,
    /// Address for other peers, `host:port`.
    pub peer_address: String,
    /// Address for clients, `host:port`.
    pub client_address: String,
    /// Failure domain; empty if unknown.
    #[serde(default)]
    pub zone: String,
}

fn slots_default() -> u16 {
    limits::SLOTS_DEFAULT
}

fn replication_default() -> u8 {
    limits::REPLICATION_DEFAULT
}

impl Bootstrap {
    /// Validates the fields.
    ///
    /// # Errors
    /// `invalid-argument`.
    pub fn check(&self) -> Result<(), Problem> {
        let refuse = |detail: String| Err(Problem::invalid(detail));
        if !self.slots.is_power_of_two() || self.slots > limits::SLOTS_MAX {
            return refuse(format!(
                "slots must be a power of two up to {}, not {}",
                limits::SLOTS_MAX,
                self.slots
            ));
        }
        check_replication(self.replication)?;
        if self.founders.is_empty() || self.founders.len() > usize::from(limits::PEERS_MAX) {
            return refuse(format!(
                "there must be 1 to {} founders, not {}",
                limits::PEERS_MAX,
                self.founders.len()
            ));
        }
        let mut vertices: Vec<usize> = self.founders.iter().map(|founder| founder.vertex.0.into()).collect();
        vertices.sort_unstable();
        if !vertices.iter().copied().eq(0..self.founders.len()) {
            return refuse("the vertices of the founders must be 0 to N - 1, each once".into());
        }
        let mut disks: Vec<Incarnation> = self.founders.iter().map(|founder| founder.incarnation).collect();
        disks.sort_unstable();
        if disks.windows(2).any(|pair| pair[0] == pair[1]) {
            return refuse("two founders have the same incarnation".into());
        }
        self.founders.iter().try_for_each(BootstrapMember::check)
    }
}

impl BootstrapMember {
    fn check(&self) -> Result<(), Problem> {
        check_addresses(self.vertex, &self.peer_address, &self.client_address, &self.zone)
    }
}

/// Checks that an address is `host:port`.
fn check_address(field: &str, address: &str) -> Result<(), Problem> {
    let parts = address.rsplit_once(':');
    let port = parts.and_then(|(_, port)| crate::headers::decimal::<u16>(port));
    let named = parts.is_some_and(|(host, _)| !host.is_empty());
    if !named || address.len() > limits::ADDRESS_BYTES_MAX || port.is_none_or(|port| port == 0) {
        return Err(Problem::invalid(format!("{field} {address:?} is not host:port")));
    }
    Ok(())
}

/// Validates addresses and zone of a peer.
fn check_addresses(
    vertex: Vertex,
    peer_address: &str,
    client_address: &str,
    zone: &str,
) -> Result<(), Problem> {
    for (field, address) in [("peer_address", peer_address), ("client_address", client_address)] {
        check_address(&format!("vertex {vertex}: {field}"), address)?;
    }
    if zone.len() > limits::ADDRESS_BYTES_MAX {
        let most = limits::ADDRESS_BYTES_MAX;
        return Err(Problem::invalid(format!("vertex {vertex}: the zone has more than {most} bytes")));
    }
    Ok(())
}

impl From<BootstrapMember> for Founder {
    fn from(founder: BootstrapMember) -> Self {
        let BootstrapMember { incarnation, vertex, peer_address, client_address, zone } = founder;
        Self { incarnation, vertex, zone, peer_address, client_address }
    }
}

/// Response to `POST /v1/bootstrap`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Bootstrapped {
    /// Cluster ID.
    #[schemars(with = "UuidSchema")]
    pub cluster_id: ClusterId,
    /// Node IDs of the founders, by vertex.
    #[schemars(with = "Vec<u64>")]
    pub node_ids: Vec<NodeId>,
    /// Whether this request created the hypercube. It is false if an earlier one did.
    pub created: bool,
}

/// Response to `GET /v1/identity`. A peer that belongs to no hypercube has only an incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PeerIdentity {
    /// ID of the data directory, created when the peer first started.
    #[schemars(with = "UuidSchema")]
    pub incarnation: Incarnation,
    /// Cluster ID.
    #[schemars(with = "Option<UuidSchema>")]
    pub cluster_id: Option<ClusterId>,
    /// Node ID.
    #[schemars(with = "Option<u64>")]
    pub node_id: Option<NodeId>,
    /// Vertex.
    #[schemars(with = "Option<u16>")]
    pub vertex: Option<Vertex>,
    /// Whether the peer accepts new clients, as in `GET /readyz`. Missing from older peers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready: Option<bool>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bootstrap(vertices: &[u16]) -> Bootstrap {
        let founder = |&vertex: &u16| BootstrapMember {
            incarnation: Incarnation(u128::from(vertex) + 1),
            vertex: Vertex(vertex),
            peer_address: "127.0.0.1:9000".into(),
            client_address: "[::1]:8000".into(),
            zone: String::new(),
        };
        let founders = vertices.iter().map(founder).collect();
        Bootstrap { cluster_id: ClusterId(1), slots: 64, replication: 3, founders }
    }

    #[test]
    fn slots_and_replication_have_defaults() {
        let text = format!(r#"{{"cluster_id":"{}","founders":[]}}"#, ClusterId(1));
        let read: Bootstrap = serde_json::from_str(&text).unwrap();
        assert_eq!((read.slots, read.replication), (64, 3));
    }

    #[test]
    fn invalid_bootstraps_are_refused() {
        assert_eq!(bootstrap(&[2, 0, 1]).check(), Ok(()));
        assert!(bootstrap(&[]).check().is_err());
        assert!(bootstrap(&[0, 2]).check().is_err());
        assert!(bootstrap(&[0, 0]).check().is_err());
        assert!(Bootstrap { slots: 48, ..bootstrap(&[0]) }.check().is_err());
        assert!(Bootstrap { slots: 8192, ..bootstrap(&[0]) }.check().is_err());
        assert!(Bootstrap { replication: 2, ..bootstrap(&[0]) }.check().is_err());
        for address in ["", "host", ":80", "host:0", "host:+1", "host:99999"] {
            let mut wrong = bootstrap(&[0]);
            wrong.founders[0].peer_address = address.into();
            assert!(wrong.check().is_err(), "{address}");
        }
        let mut twins = bootstrap(&[0, 1]);
        twins.founders[1].incarnation = twins.founders[0].incarnation;
        assert!(twins.check().is_err());
    }
}

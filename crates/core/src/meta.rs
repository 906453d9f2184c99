//! The parts of the metadata that the HTTP API names. The crate `hcube-metadata` has the state machine.

pub mod change;

use serde::{Deserialize, Serialize};

use crate::ids::{Incarnation, Vertex};

/// A peer that takes part in creating a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Founder {
    /// Id of the peer's disk.
    pub incarnation: Incarnation,
    /// Position in the hypercube. The founders have the vertices `0..N`.
    pub vertex: Vertex,
    /// Failure domain. Empty if unknown.
    pub zone: String,
    /// Address for other peers, `host:port`.
    pub peer_address: String,
    /// Address for clients, `host:port`.
    pub client_address: String,
}

/// Why entries of a shard are gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LossCause {
    /// No replica could read them.
    Damage,
    /// Most disks were lost.
    LostDisks,
    /// Most disks went back in time.
    OldDisks,
    /// Disks went back unnoticed, and the shard has continued without the entries of one replica.
    Fork,
    /// The state of one replica differed from the others. No entry is gone.
    OtherState,
}

impl LossCause {
    /// Its name in the API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Damage => "damage",
            Self::LostDisks => "lost-disks",
            Self::OldDisks => "old-disks",
            Self::Fork => "fork",
            Self::OtherState => "other-state",
        }
    }
}

//! Follows a scrub of all peers, also of those that restart or join meanwhile.

use std::collections::BTreeMap;

use hcube_api::admin::{PeerScrub, ScrubStatus, StartScrub};
use hcube_client::Error;
use hcube_core::ids::{ClusterId, NodeId};

use crate::admin_pool::AdminPool;

#[derive(Debug, Default)]
pub struct ScrubRun {
    /// Each peer when its scrub began.
    before: BTreeMap<NodeId, PeerScrub>,
}

impl ScrubRun {
    /// Returns the status, and starts the scrub where that is needed.
    pub async fn poll(&mut self, admins: &AdminPool, cluster: ClusterId) -> Result<ScrubStatus, Error> {
        let mut status = admins.call(async |admin| admin.scrub_status().await).await?;
        while let Some(peer) = status.peers.iter().find(|peer| self.must_start(peer)) {
            let mut request = StartScrub::new(cluster);
            request.node_id = Some(peer.node_id).filter(|_| !self.before.is_empty());
            status = admins.call(async |admin| admin.start_scrub(&request).await).await?;
            let started =
                status.peers.iter().filter(|peer| request.node_id.is_none_or(|node| node == peer.node_id));
            self.before.extend(started.map(|peer| (peer.node_id, peer.clone())));
        }
        Ok(status)
    }

    /// A peer may have crashed before it stored the request.
    fn must_start(&self, peer: &PeerScrub) -> bool {
        self.before
            .get(&peer.node_id)
            .is_none_or(|before| !peer.running && peer.completed_ms <= before.completed_ms)
    }

    /// The files that a peer has repaired during this scrub.
    pub fn repaired(&self, peer: &PeerScrub) -> u64 {
        peer.repaired_files
            .saturating_sub(self.before.get(&peer.node_id).map_or(0, |before| before.repaired_files))
    }
}

/// Whether a peer is still checking or repairing.
pub fn is_busy(peer: &PeerScrub) -> bool {
    peer.running || peer.repairing_files > 0 || peer.untrusted_replicas > 0 || peer.differing_replicas > 0
}

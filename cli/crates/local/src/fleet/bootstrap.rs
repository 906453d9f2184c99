//! Creates a hypercube from new peers.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use hcube_api::admin::{Bootstrap, BootstrapMember, PeerIdentity};
use hcube_cli_common::archive::ArchiveUse;
use hcube_cli_common::output::Output;
use hcube_core::ids::Vertex;

use super::Fleet;
use crate::admin::LocalAdmin;

/// Timeout for the first response of a peer. Opening 10 GiB takes less than 10 s.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

impl Fleet {
    pub fn is_bootstrapped(&self) -> bool {
        self.state.bootstrapped
    }

    /// Collects the identities of all peers, and bootstraps the hypercube.
    pub(super) async fn bootstrap(&mut self, archive: Option<(&ArchiveUse, &Output)>) -> anyhow::Result<()> {
        let admin = self.admin()?;
        let mut members = Vec::new();
        for vertex in self.cube().vertices() {
            let (ports, identity) = (self.ports(vertex), self.identify(&admin, vertex).await?);
            members.push(BootstrapMember {
                incarnation: identity.incarnation,
                vertex,
                peer_address: ports.peer.to_string(),
                client_address: self.client_address(vertex),
                zone: String::new(),
            });
        }
        let bootstrap = Bootstrap {
            cluster_id: self.state.cluster_id,
            slots: self.state.slots,
            replication: self.state.replication,
            founders: members,
        };
        let ports: Vec<_> = self.cube().vertices().map(|vertex| self.ports(vertex).admin).collect();
        let founders = || ports.iter().map(|port| admin.client(*port)).collect::<anyhow::Result<Vec<_>>>();
        if let Some((archive, output)) = archive
            && let Some(slots) = archive.begin(&founders()?, &bootstrap, output).await?
        {
            self.state.slots = slots;
        } else {
            admin.bootstrap(ports[0], &bootstrap).await.context("cannot bootstrap the hypercube")?;
        }
        self.state.bootstrapped = true;
        self.files.store(&self.state)
    }

    /// Waits for the identity of a peer. Fails if its disk belongs to another hypercube.
    pub(super) async fn identify(&self, admin: &LocalAdmin, vertex: Vertex) -> anyhow::Result<PeerIdentity> {
        let begun = Instant::now();
        loop {
            match admin.identity(self.ports(vertex).admin).await {
                Ok(PeerIdentity { cluster_id: Some(other), .. }) if other != self.state.cluster_id => bail!(
                    "{} belongs to another hypercube ({other}), not to {} ({}); move it away to restore the \
                     peer from the others",
                    self.data_dir(vertex).display(),
                    self.dir().display(),
                    self.state.cluster_id
                ),
                Ok(identity) => return Ok(identity),
                Err(error) if begun.elapsed() >= FIRST_RESPONSE_TIMEOUT => {
                    return Err(error.context(self.failure(vertex, "does not respond")));
                }
                Err(_) => self.pause(vertex).await?,
            }
        }
    }
}

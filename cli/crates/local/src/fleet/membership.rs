//! Waits for started peers, and adds or replaces members whose disks are empty.

use std::time::{Duration, Instant};

use anyhow::bail;
use hcube_api::Code;
use hcube_api::admin::{AddMember, Members, PeerIdentity};
use hcube_cli_common::admin_pool::members_of;
use hcube_client::Error;
use hcube_core::ids::{Incarnation, NodeId, Vertex};

use super::Fleet;
use crate::cluster_dir::PendingResize;

/// Timeout for a peer to become ready while all peers run. Opening 10 GiB takes less than 10 s.
const READY_TIMEOUT: Duration = Duration::from_secs(90);
/// Shorter timeout while some peers are down, because the peer may depend on them.
const READY_TIMEOUT_DEGRADED: Duration = Duration::from_secs(20);
/// Shortest timeout while most peers are down, because the peer cannot become ready without them.
const READY_TIMEOUT_MINORITY: Duration = Duration::from_secs(3);
/// Interval between membership checks of a peer that is not ready.
const MEMBERSHIP_INTERVAL: Duration = Duration::from_millis(500);

/// Result of a start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Started {
    Ready,
    /// The peer is ready with an empty disk, and its replicas are being restored.
    Replaced(Vertex),
    /// The peer runs, but depends on peers that are down.
    Waiting {
        /// Number of running peers.
        running: usize,
    },
}

/// Result of [`Fleet::ensure_member`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Membership {
    /// The peer was a member already.
    Member,
    /// The peer was added as a new member.
    Added,
    /// The peer replaced a member whose disk is lost.
    Replaced,
}

/// Why a peer did not become a member.
#[derive(Debug)]
pub enum JoinError {
    /// May succeed later.
    Retriable(anyhow::Error),
    Permanent(anyhow::Error),
}

impl From<Error> for JoinError {
    fn from(error: Error) -> Self {
        // The old member counts as alive until the links to it have been down for a moment.
        if error.is_retriable() || error.code() == Some(Code::StillAlive) {
            Self::Retriable(error.into())
        } else {
            Self::Permanent(error.into())
        }
    }
}

/// The request that makes a peer a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MemberRequest {
    None,
    Add,
    Replace(NodeId),
}

fn member_request(members: &Members, vertex: Vertex, incarnation: Incarnation) -> MemberRequest {
    match members.members.iter().find(|member| member.vertex == vertex) {
        Some(member) if member.incarnation == incarnation => MemberRequest::None,
        Some(member) => MemberRequest::Replace(member.node_id),
        None => MemberRequest::Add,
    }
}

/// Timeout for a peer to become ready, by the number of running peers.
fn ready_timeout(running: usize, peers: usize) -> Duration {
    match running {
        _ if running >= peers => READY_TIMEOUT,
        _ if 2 * running > peers => READY_TIMEOUT_DEGRADED,
        _ => READY_TIMEOUT_MINORITY,
    }
}

impl Fleet {
    /// Waits until all of these peers are ready.
    pub(super) async fn wait_all_ready(&self, vertices: &[Vertex]) -> anyhow::Result<Vec<Started>> {
        let mut started = Vec::new();
        let admin = self.admin()?;
        for &vertex in vertices {
            // Check all identities first, to report a foreign disk early.
            self.identify(&admin, vertex).await?;
        }
        for &vertex in vertices {
            match self.wait_ready(vertex).await? {
                Started::Waiting { .. } => bail!(self.failure(vertex, "is not ready")),
                other => started.push(other),
            }
        }
        Ok(started)
    }

    /// Waits until a running peer is ready. A peer with an empty disk is added or replaces the old member first.
    pub(super) async fn wait_ready(&self, vertex: Vertex) -> anyhow::Result<Started> {
        if matches!(self.state.resize, Some(PendingResize::Shrink { .. }))
            && vertex.0 + 1 == self.cube().peers()
        {
            bail!("peer {} is being removed; continue with `hcube local remove`", self.label(vertex));
        }
        let admin = self.admin()?;
        let identity = self.identify(&admin, vertex).await?;
        let begun = Instant::now();
        let mut checked: Option<Instant> = None;
        let mut started = Started::Ready;
        let mut reason = None;
        loop {
            if self.is_ready(vertex).await {
                return Ok(started);
            }
            if checked.is_none_or(|checked| checked.elapsed() >= MEMBERSHIP_INTERVAL) {
                checked = Some(Instant::now());
                match self.ensure_member(vertex, &identity).await {
                    Ok(Membership::Replaced) => started = Started::Replaced(vertex),
                    Ok(Membership::Member | Membership::Added) => {}
                    Err(JoinError::Retriable(why)) => reason = Some(why),
                    Err(JoinError::Permanent(why)) => return Err(why),
                }
            }
            let running = self.cube().vertices().filter(|vertex| self.running(*vertex).is_some()).count();
            let peers = usize::from(self.cube().peers());
            if begun.elapsed() >= ready_timeout(running, peers) {
                if running < peers {
                    return Ok(Started::Waiting { running });
                }
                let failure = self.failure(vertex, "is not ready");
                return Err(reason.map_or_else(
                    || anyhow::anyhow!("{failure}"),
                    |why| anyhow::anyhow!("{failure}\nresponse of the other peers: {why:#}"),
                ));
            }
            self.pause(vertex).await?;
        }
    }

    /// The identity on the disk of a running peer, with one attempt.
    pub async fn identity(&self, vertex: Vertex) -> anyhow::Result<PeerIdentity> {
        self.admin()?.identity(self.ports(vertex).admin).await
    }

    /// Checks once whether a peer is ready. A peer with an empty disk becomes a member.
    pub async fn check_ready(&self, vertex: Vertex) -> anyhow::Result<bool> {
        if self.running(vertex).is_none() {
            bail!(self.failure(vertex, "has exited"));
        }
        if self.is_ready(vertex).await {
            return Ok(true);
        }
        let admin = self.admin()?;
        if let Ok(identity) = admin.identity(self.ports(vertex).admin).await
            && identity.cluster_id.is_none()
            && let Err(JoinError::Permanent(why)) = self.ensure_member(vertex, &identity).await
        {
            return Err(why);
        }
        Ok(false)
    }

    /// Adds a peer that is not a member yet, with one attempt.
    pub(super) async fn ensure_member(
        &self,
        vertex: Vertex,
        identity: &PeerIdentity,
    ) -> Result<Membership, JoinError> {
        let admins = self.admins(Some(vertex)).map_err(JoinError::Retriable)?;
        let cluster = self.state.cluster_id;
        let members = admins.call(async |admin| members_of(admin, cluster).await).await?;
        let replaces = match (member_request(&members, vertex, identity.incarnation), identity.node_id) {
            (MemberRequest::None, _) => return Ok(Membership::Member),
            // The disk was accepted before, and the peer that listed the members may lag behind. The metadata group
            // returns the member if the disk still belongs to it, and refuses the disk of a former member.
            (_, Some(node)) | (MemberRequest::Replace(node), None) => Some(node),
            (MemberRequest::Add, None) => None,
        };
        let ports = self.ports(vertex);
        let new = AddMember {
            cluster_id: cluster,
            vertex,
            incarnation: identity.incarnation,
            peer_address: ports.peer.to_string(),
            client_address: self.client_address(vertex),
            zone: String::new(),
            replaces,
        };
        let added = admins.call(async |admin| admin.add(&new).await).await.map_err(|error| match error.code() {
            Some(Code::IncarnationUsed) => JoinError::Permanent(anyhow::anyhow!(
                "{} belongs to a former member: peer {} was replaced or removed. Delete this directory to restore \
                 the peer from the others",
                self.data_dir(vertex).display(),
                self.label(vertex)
            )),
            _ => error.into(),
        })?;
        Ok(match replaces {
            // The peer that listed the members was behind.
            _ if identity.node_id.is_some() || !added.is_new => Membership::Member,
            Some(_) => Membership::Replaced,
            None => Membership::Added,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ready_timeout_is_short_without_a_majority() {
        assert_eq!(ready_timeout(8, 8), READY_TIMEOUT);
        assert_eq!(ready_timeout(7, 8), READY_TIMEOUT_DEGRADED);
        assert_eq!(ready_timeout(4, 8), READY_TIMEOUT_MINORITY);
        assert_eq!(ready_timeout(1, 3), READY_TIMEOUT_MINORITY);
        assert_eq!(ready_timeout(1, 1), READY_TIMEOUT);
    }

    #[test]
    fn a_peer_with_another_disk_replaces_the_member() {
        let text = r#"{"cluster_id":"00000000000000000000000000000001","epoch":1,"paused":false,"lost":[],
            "members":[{"vertex":0,"label":"0","node_id":7,"incarnation":"00000000000000000000000000000009",
            "zone":"","peer_address":"a:1","client_address":"a:2","state":"up","replicas":0,"leads":0,
            "arriving":0,"held":0}]}"#;
        let members: Members = serde_json::from_str(text).unwrap();
        assert_eq!(member_request(&members, Vertex(0), Incarnation(9)), MemberRequest::None);
        assert_eq!(member_request(&members, Vertex(0), Incarnation(5)), MemberRequest::Replace(NodeId(7)));
        assert_eq!(member_request(&members, Vertex(1), Incarnation(5)), MemberRequest::Add);
    }
}

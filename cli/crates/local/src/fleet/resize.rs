//! Adds and removes peers in short steps. The target is saved before the first step, and each step derives its action
//! from the current state, so an interrupted resize can continue at any point.

use anyhow::{Context as _, bail};
use hcube_api::Code;
use hcube_api::admin::{MemberStatus, Members};
use hcube_api::cluster::{Cluster, MemberState, Rebalance};
use hcube_cli_common::admin_pool::members_of;
use hcube_client::Client;
use hcube_core::ids::Vertex;
use rustix::process::Signal;

use super::membership::{JoinError, Membership};
use super::{Fleet, POLL};
use crate::cluster_dir::PendingResize;

/// Maximum number of peers, limited by the port ranges.
pub const PEERS_MAX: u16 = 64;
/// Timeout for one status request, including retries.
const STATUS_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(3);

/// Interval between steps while waiting.
pub const RESIZE_INTERVAL: std::time::Duration = POLL.saturating_mul(5);

/// Result of a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StepOutcome {
    /// The resize is complete.
    Finished,
    /// Nothing to do yet.
    Waiting {
        /// Completes the phrase "waiting for ...".
        goal: String,
        /// Number of pending slots.
        pending: u64,
    },
    /// One action was carried out.
    Done(ResizeStep),
}

impl StepOutcome {
    fn waiting(goal: String, pending: u64) -> Self {
        Self::Waiting { goal, pending }
    }
}

/// An action of a resize. The strings are labels.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResizeStep {
    /// The process of a new peer was started.
    Started(String),
    /// A new peer became a member.
    Added(String),
    /// A new peer received its replicas.
    Joined(String),
    /// A drain was started.
    Draining(String),
    /// A peer left the hypercube, and its files were deleted.
    Removed(String),
}

impl Fleet {
    /// Starts or continues adding peers. Returns the target number of peers.
    pub async fn grow(&mut self, count: u16) -> anyhow::Result<u16> {
        let peers = self.cube().peers();
        match self.state.resize {
            Some(PendingResize::Grow { to, .. }) => return Ok(to),
            Some(PendingResize::Shrink { .. }) => self.clear_cancelled_shrink().await?,
            None => {}
        }
        let to = peers.saturating_add(count);
        anyhow::ensure!(to <= PEERS_MAX, "a local hypercube can have at most {PEERS_MAX} peers, not {to}");
        self.save_resize(Some(PendingResize::Grow { to, joining: false }))?;
        Ok(to)
    }

    /// Starts or continues removing the highest vertices, also if they are still being added. Returns the target number of peers.
    pub fn shrink(&mut self, count: u16) -> anyhow::Result<u16> {
        let peers = self.cube().peers();
        if let Some(PendingResize::Shrink { to }) = self.state.resize {
            return Ok(to);
        }
        let to = peers.checked_sub(count).filter(|to| *to > 0);
        let to =
            to.with_context(|| format!("cannot remove {count} of {peers} peers: at least one must remain"))?;
        self.save_resize(Some(PendingResize::Shrink { to }))?;
        Ok(to)
    }

    /// Clears a pending removal whose drain was cancelled by an administrator.
    async fn clear_cancelled_shrink(&mut self) -> anyhow::Result<()> {
        let last = Vertex(self.cube().peers() - 1);
        let members = self.members().await?;
        match member_at(&members, last).map(|member| member.state) {
            None => {
                bail!("peer {} was already removed; continue with `hcube local remove`", self.label(last))
            }
            Some(MemberState::Leaving) => bail!(
                "peer {0} is being removed; finish that with `hcube local remove`, or cancel it with `hcube \
                 cluster cancel {0}`",
                self.label(last)
            ),
            Some(_) => self.save_resize(None),
        }
    }

    /// Carries out the next step of the pending resize.
    pub async fn step(&mut self) -> anyhow::Result<StepOutcome> {
        match self.state.resize {
            None => Ok(StepOutcome::Finished),
            Some(PendingResize::Grow { to, joining }) => self.step_growing(to, joining).await,
            Some(PendingResize::Shrink { to }) => self.step_shrinking(to).await,
        }
    }

    async fn step_growing(&mut self, to: u16, joining: bool) -> anyhow::Result<StepOutcome> {
        let peers = self.cube().peers();
        if !joining {
            if peers >= to {
                self.save_resize(None)?;
                return Ok(StepOutcome::Finished);
            }
            // Check the ports before the change is saved.
            self.ports(Vertex(peers)).check_free(&format!("{peers:b}"), self.dir())?;
            self.state.peers.push(None);
            self.save_resize(Some(PendingResize::Grow { to, joining: true }))?;
        }
        let vertex = Vertex(self.cube().peers() - 1);
        let label = self.label(vertex);
        if self.running(vertex).is_none() {
            if !joining {
                // Leftovers of an earlier peer.
                self.files.remove_files(&self.state.file_name(vertex))?;
            }
            self.launch(vertex)?;
            return Ok(StepOutcome::Done(ResizeStep::Started(label)));
        }
        let admin = self.admin()?;
        let Ok(identity) = admin.identity(self.ports(vertex).admin).await else {
            self.pause(vertex).await?;
            return Ok(StepOutcome::waiting(format!("peer {label} to respond"), 1));
        };
        match self.ensure_member(vertex, &identity).await {
            Ok(Membership::Member) => {}
            Ok(Membership::Added | Membership::Replaced) => {
                return Ok(StepOutcome::Done(ResizeStep::Added(label)));
            }
            Err(JoinError::Retriable(why)) => {
                return Ok(StepOutcome::waiting(format!("peer {label} to be accepted: {why:#}"), 1));
            }
            Err(JoinError::Permanent(why)) => {
                // The peer never became a member, so delete it.
                self.delete_peer(vertex).await?;
                self.save_resize(None)?;
                return Err(why.context(format!("peer {label} cannot join")));
            }
        }
        let cluster = match self.status().await {
            Ok(cluster) => cluster,
            Err(why) => return Ok(StepOutcome::waiting(format!("a response: {why:#}"), 1)),
        };
        let is_known = cluster.members.iter().any(|member| Some(member.node_id) == identity.node_id);
        let pending = pending_slots(&cluster.rebalance);
        // While moves are paused, do not wait for them.
        let is_settled = is_known && (pending == 0 || cluster.rebalance.paused);
        if is_settled && self.is_ready(vertex).await {
            self.save_resize(Some(PendingResize::Grow { to, joining: false }))?;
            return Ok(StepOutcome::Done(ResizeStep::Joined(label)));
        }
        Ok(StepOutcome::waiting(format!("peer {label} to receive its replicas"), pending.max(1)))
    }

    async fn step_shrinking(&mut self, to: u16) -> anyhow::Result<StepOutcome> {
        let peers = self.cube().peers();
        if peers <= to {
            self.save_resize(None)?;
            return Ok(StepOutcome::Finished);
        }
        let vertex = Vertex(peers - 1);
        let label = self.label(vertex);
        let cluster = self.state.cluster_id;
        let members = match self.members().await {
            Ok(members) => members,
            Err(why) => return Ok(StepOutcome::waiting(format!("a response: {why:#}"), 1)),
        };
        let Some(member) = member_at(&members, vertex) else {
            // The list may be from a peer whose disk went back. Only the leader knows that this one is no member.
            let identity = self.admin()?.identity(self.ports(vertex).admin).await;
            if let Some(node) = identity.ok().and_then(|identity| identity.node_id)
                && let Err(error) =
                    self.admins(None)?.call(async |admin| admin.remove(node, cluster).await).await
                && (error.is_retriable() || error.code() == Some(Code::NotEmpty))
            {
                return Ok(StepOutcome::waiting(format!("peer {label} to be removed: {error}"), 1));
            }
            self.delete_peer(vertex).await?;
            return Ok(StepOutcome::Done(ResizeStep::Removed(label)));
        };
        let node = member.node_id;
        let admins = self.admins(None)?;
        if member.state != MemberState::Leaving {
            return match admins.call(async |admin| admin.drain(node, cluster).await).await {
                Ok(_) => Ok(StepOutcome::Done(ResizeStep::Draining(label))),
                Err(error) if error.is_retriable() => {
                    Ok(StepOutcome::waiting(format!("the drain of peer {label} to start: {error}"), 1))
                }
                Err(error) => {
                    self.save_resize(None)?;
                    Err(anyhow::Error::new(error).context(format!("peer {label} cannot leave")))
                }
            };
        }
        if member.held == 0 {
            match admins.call(async |admin| admin.remove(node, cluster).await).await {
                Ok(_) => {
                    self.delete_peer(vertex).await?;
                    return Ok(StepOutcome::Done(ResizeStep::Removed(label)));
                }
                Err(error) if error.is_retriable() || error.code() == Some(Code::NotEmpty) => {}
                Err(error) => {
                    return Err(anyhow::Error::new(error).context(format!("peer {label} cannot be removed")));
                }
            }
        }
        let pending = u64::from(member.held).max(1);
        let goal = match &member.drain_blocker {
            Some(reason) => format!("peer {label} to be drained: {reason}"),
            None => format!("peer {label} to be drained"),
        };
        Ok(StepOutcome::waiting(goal, pending))
    }

    /// The status of the hypercube as one peer sees it.
    pub async fn status(&self) -> anyhow::Result<Cluster> {
        let (cluster, ours) = (self.client()?.cluster().await?, self.state.cluster_id);
        anyhow::ensure!(
            cluster.cluster_id == ours,
            "a peer of another hypercube responds ({}, not {ours})",
            cluster.cluster_id
        );
        Ok(cluster)
    }

    /// Number of slots that are not in place. Fails until the responding peer lists the current disks of `vertices`.
    pub async fn pending_slots(&self, vertices: &[Vertex]) -> anyhow::Result<u64> {
        let admin = self.admin()?;
        let cluster = self.status().await?;
        for &vertex in vertices {
            let identity = admin.identity(self.ports(vertex).admin).await?;
            let is_known = cluster.members.iter().any(|member| Some(member.node_id) == identity.node_id);
            anyhow::ensure!(is_known, "peer {} is not yet known to all other peers", self.label(vertex));
        }
        Ok(pending_slots(&cluster.rebalance))
    }

    /// A client for all running peers.
    pub fn client(&self) -> anyhow::Result<Client> {
        let endpoints: Vec<String> = self.responsive().map(|vertex| self.endpoint(vertex)).collect();
        anyhow::ensure!(
            !endpoints.is_empty(),
            "no peer is running; start the hypercube with `hcube local up`"
        );
        let builder = self.connection().with_endpoints(endpoints).builder()?.discover_members(false);
        Ok(builder.request_timeout(STATUS_TIMEOUT).retry_timeout(STATUS_TIMEOUT).build()?)
    }

    async fn members(&self) -> anyhow::Result<Members> {
        let cluster = self.state.cluster_id;
        Ok(self.admins(None)?.call(async |admin| members_of(admin, cluster).await).await?)
    }

    /// Stops the highest vertex and deletes its files.
    async fn delete_peer(&mut self, vertex: Vertex) -> anyhow::Result<()> {
        self.end(&[vertex], Signal::TERM).await?;
        self.files.remove_files(&self.state.file_name(vertex))?;
        let last = self.state.peers.pop();
        assert!(last == Some(None), "only the highest vertex can be deleted, after it has stopped");
        self.save()
    }

    fn save_resize(&mut self, resize: Option<PendingResize>) -> anyhow::Result<()> {
        self.state.resize = resize;
        self.save()
    }
}

/// Number of slots that still have to move, without those that lost their majority: they need manual recovery.
pub fn pending_slots(rebalance: &Rebalance) -> u64 {
    let Rebalance { moving, waiting, under_replicated, without_majority, .. } = *rebalance;
    let all = (u64::from(moving) + u64::from(waiting)).max(under_replicated.into());
    all.saturating_sub(without_majority.into())
}

fn member_at(members: &Members, vertex: Vertex) -> Option<&MemberStatus> {
    members.members.iter().find(|member| member.vertex == vertex)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::{FleetOptions, Lifetime};

    async fn fleet(dir: &std::path::Path, peers: u16) -> Fleet {
        let options = FleetOptions { peers: Some(peers), base_port: Some(20_000), ..FleetOptions::default() };
        Fleet::open_or_create(dir, options, Lifetime::Attached).await.unwrap()
    }

    #[tokio::test]
    async fn an_interrupted_resize_keeps_its_target() {
        let dir = tempfile::tempdir().unwrap();
        let mut growing = fleet(dir.path(), 3).await;
        std::fs::create_dir(growing.data_dir(Vertex(0))).unwrap();
        assert_eq!(growing.grow(2).await.unwrap(), 5);
        drop(growing);
        let mut again = Fleet::open(dir.path()).await.unwrap();
        assert_eq!(again.grow(1).await.unwrap(), 5, "the saved target is kept");
        assert_eq!(again.shrink(1).unwrap(), 2, "a removal ends the growth");
    }

    #[tokio::test]
    async fn the_number_of_peers_is_limited() {
        let dir = tempfile::tempdir().unwrap();
        let mut three = fleet(dir.path(), 3).await;
        assert!(three.shrink(3).is_err());
        assert!(three.grow(62).await.is_err());
        assert_eq!(three.resize(), None, "a rejected resize is not saved");
        assert_eq!(three.shrink(2).unwrap(), 1);
        assert!(three.grow(1).await.is_err(), "no peer is running to confirm a cancelled drain");
    }

    #[test]
    fn slots_without_a_majority_are_not_pending() {
        let rebalance = Rebalance { moving: 2, waiting: 3, under_replicated: 4, ..Rebalance::default() };
        assert_eq!(pending_slots(&rebalance), 5);
        assert_eq!(pending_slots(&Rebalance { without_majority: 5, ..rebalance }), 0);
        assert_eq!(pending_slots(&Rebalance { under_replicated: 1, ..Rebalance::default() }), 1);
    }
}

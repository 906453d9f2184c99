//! Administration of the selected hypercube, through `--admin`, a port-forward, or the local hypercube's files.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use hcube_api::admin::{MemberStatus, Members};
use hcube_api::cluster::{Cluster, MemberState};
use hcube_cli_common::admin_pool::{AdminPool, read_token};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::Output;
use hcube_cli_common::peer_name;
use hcube_cli_common::progress::Progress;
use hcube_client::Client;
use hcube_core::ids::ClusterId;
use hcube_local::fleet::pending_slots;
use hcube_metadata::cube::Cube;

use crate::cluster::args::AdminArgs;
use crate::install::local;
use crate::k8s::PortForward;

/// Interval between status requests while waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for one status request, including retries.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the answers of a lagging peer may be stale.
const STALE_AFTER: Duration = Duration::from_secs(3);
/// How long a command without a timeout waits while nothing changes and the reason is known, such as a peer that is down.
const BLOCKED_MAX: Duration = Duration::from_secs(120);
/// The same without a known reason. Moving a large slot takes some minutes.
const STALLED_MAX: Duration = Duration::from_secs(1800);

/// Administration clients and a regular client of one hypercube.
pub struct Administration {
    admins: AdminPool,
    client: Client,
    cluster: ClusterId,
}

impl Administration {
    /// Connects to the ports in `--admin`, otherwise to the selected hypercube on Kubernetes or on this machine.
    pub async fn find(
        args: &AdminArgs,
        connection: &Connection,
        forward: Option<&PortForward>,
    ) -> anyhow::Result<Self> {
        if let (Some(forward), []) = (forward, args.admin.as_slice()) {
            return Self::on_kubernetes(forward, connection.token_file.as_deref()).await;
        }
        let ports = if args.admin.is_empty() { &connection.administration } else { &args.admin };
        let endpoints = if connection.is_default { Vec::new() } else { connection.endpoints.clone() };
        let (admins, mut clients) = if ports.is_empty() {
            let fleet = local::open(&args.local).await.map_err(|error| match endpoints.first() {
                Some(other) => error.context(format!("to administer {other}, use --admin and --token-file")),
                None => error,
            })?;
            check_same_cluster(&endpoints, &fleet.endpoints())?;
            // The token of the default hypercube was not given, and --dir may select another one.
            let own = local::default_dir().map(|dir| dir.join("token"));
            match connection.token_file.as_ref().filter(|file| Some(*file) != own.as_ref()) {
                Some(file) => (fleet.admins(None)?.with_token(&read_token(file)?)?, fleet.connection()),
                None => (fleet.admins(None)?, fleet.connection()),
            }
        } else {
            let file = connection.token_file.as_deref().context(
                "--admin needs the administration token of the hypercube: use --token-file (HCUBE_TOKEN_FILE)",
            )?;
            let ports = connection.with_endpoints(ports.as_slice());
            (AdminPool::new(&ports, &read_token(file)?)?, connection.with_endpoints(endpoints))
        };
        let members = admins.call(async |admin| admin.members().await).await?;
        if clients.endpoints.is_empty() {
            let scheme = connection.with_endpoints(ports.as_slice()).scheme();
            let addresses =
                members.members.iter().map(|member| format!("{scheme}://{}", member.client_address));
            clients.endpoints = addresses.collect();
        }
        let client = clients.builder()?;
        let client = client.request_timeout(STATUS_TIMEOUT).retry_timeout(STATUS_TIMEOUT).build()?;
        Ok(Self { admins, client, cluster: members.cluster_id })
    }

    /// Connects to a hypercube on Kubernetes.
    async fn on_kubernetes(forward: &PortForward, token_file: Option<&Path>) -> anyhow::Result<Self> {
        let token = match token_file {
            Some(file) => read_token(file)?,
            None if forward.has_chosen_account => anyhow::bail!(
                "this command needs the administration token, which a ServiceAccount does not have; remove --service-account"
            ),
            None => forward.token().await?,
        };
        let admins = AdminPool::new(&forward.admin_ports(), &token)?;
        let members = admins.call(async |admin| admin.members().await).await?;
        // The ports for clients accept the administration token too.
        let client = forward
            .connection_with(&token)?
            .builder()?
            .request_timeout(STATUS_TIMEOUT)
            .retry_timeout(STATUS_TIMEOUT)
            .build()?;
        Ok(Self { admins, client, cluster: members.cluster_id })
    }

    pub fn admins(&self) -> &AdminPool {
        &self.admins
    }

    /// Says that a rule has no effect, if the hypercube has no TLS.
    pub fn report_open(&self, output: &Output) {
        if !self.admins.has_tls() {
            output.info("this hypercube has no TLS, so any client may do everything; rights and rates need a new one with TLS, as of `hcube local up --tls`");
        }
    }

    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    pub async fn members(&self) -> anyhow::Result<Members> {
        Ok(self.admins.call(async |admin| admin.members().await).await?)
    }

    /// The status as one peer sees it.
    pub async fn status(&self) -> anyhow::Result<Cluster> {
        let cluster = self.client.cluster().await?;
        anyhow::ensure!(
            cluster.cluster_id == self.cluster,
            "--endpoint belongs to hypercube {}, but the administration port to {}",
            cluster.cluster_id,
            self.cluster
        );
        Ok(cluster)
    }

    /// Waits until no slot has to move, in a status of the given metadata epoch or later.
    pub async fn wait_until_settled(
        &self,
        epoch: u64,
        goal: &str,
        timeout: Option<Duration>,
        output: &Output,
    ) -> anyhow::Result<()> {
        let (begun, mut progress) = (Instant::now(), Progress::new(output));
        let mut reason = None;
        loop {
            let status = self.status().await;
            reason = status.as_ref().map_or(reason, peers_down);
            match status {
                Ok(cluster) if cluster.rebalance.epoch >= epoch => match pending_slots(&cluster.rebalance) {
                    0 => break,
                    _ if cluster.rebalance.paused => {
                        progress.end();
                        output.info(
                            "slot moves are paused; resume them with `hcube cluster rebalance --resume`",
                        );
                        return Ok(());
                    }
                    pending => progress.wait(goal, pending),
                },
                Ok(_) => progress.wait_for(goal),
                Err(error) => progress.wait_for(&format!("a response: {error:#}")),
            }
            check_timeout(begun, timeout, goal)?;
            check_progress(&progress, timeout, goal, reason.as_deref())?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        progress.end();
        Ok(())
    }

    /// Waits until a draining member has no replicas, and returns its last status.
    ///
    /// The drain can be cancelled meanwhile: on Kubernetes, the operator cancels drains that it did not start.
    pub async fn wait_until_drained(
        &self,
        drained: &MemberStatus,
        timeout: Option<Duration>,
        output: &Output,
    ) -> anyhow::Result<MemberStatus> {
        let (begun, mut progress) = (Instant::now(), Progress::new(output));
        let mut last_draining = Instant::now();
        let (drain, mut reason) = (format!("the drain of peer {}", drained.label), None);
        loop {
            match self.members().await {
                Ok(members) => match members.members.into_iter().find(|m| m.node_id == drained.node_id) {
                    None => break Ok(drained.clone()),
                    Some(member) if member.held == 0 => break Ok(member),
                    Some(member)
                        if member.state != MemberState::Leaving && last_draining.elapsed() > STALE_AFTER =>
                    {
                        progress.end();
                        anyhow::bail!(
                            "the drain of peer {} was cancelled; on Kubernetes the operator decides which \
                             peers leave: use `kubectl scale` instead",
                            member.label
                        );
                    }
                    Some(member) => {
                        if member.state == MemberState::Leaving {
                            last_draining = Instant::now();
                        }
                        reason = member.drain_blocker;
                        let why = reason.as_ref().map_or_else(String::new, |why| format!(": {why}"));
                        let goal = format!("peer {} to be drained{why}", member.label);
                        progress.wait(&goal, member.held.into());
                    }
                },
                Err(error) => progress.wait_for(&format!("a response: {error:#}")),
            }
            check_timeout(begun, timeout, &drain)?;
            check_progress(&progress, timeout, &drain, reason.as_deref())?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn check_timeout(begun: Instant, timeout: Option<Duration>, goal: &str) -> anyhow::Result<()> {
    match timeout.filter(|timeout| begun.elapsed() >= *timeout) {
        None => Ok(()),
        Some(timeout) => anyhow::bail!(
            "timed out after {timeout:?} waiting for {goal}; the change continues: see `hcube cluster status`"
        ),
    }
}

/// The peers without which slots may be unable to move.
fn peers_down(cluster: &Cluster) -> Option<String> {
    let down = cluster.members.iter().filter(|member| member.state == MemberState::Down);
    let down: Vec<&str> = down.map(|member| member.label.as_str()).collect();
    (!down.is_empty()).then(|| format!("these peers are down: {}", down.join(" ")))
}

/// Fails if nothing has changed for a long time, unless the user has chosen a timeout.
fn check_progress(
    progress: &Progress<'_>,
    timeout: Option<Duration>,
    goal: &str,
    reason: Option<&str>,
) -> anyhow::Result<()> {
    let (stalled, limit) = (progress.stalled_for(), if reason.is_some() { BLOCKED_MAX } else { STALLED_MAX });
    if timeout.is_some() || stalled < limit {
        return Ok(());
    }
    anyhow::bail!(
        "nothing has moved for {} s while waiting for {goal}; {}; the change continues when it can: see `hcube cluster \
         status`",
        stalled.as_secs(),
        reason.unwrap_or("the reason is unknown")
    )
}

/// Prevents administration of the local hypercube when `--endpoint` names another one.
fn check_same_cluster(endpoints: &[String], local: &[String]) -> anyhow::Result<()> {
    let normalize = |text: &str| {
        let address = text.split_once("://").map_or(text, |(_scheme, address)| address);
        address.trim_end_matches('/').replace("localhost", "127.0.0.1")
    };
    let local: Vec<String> = local.iter().map(|text| normalize(text)).collect();
    match endpoints.iter().find(|text| !local.contains(&normalize(text))) {
        None => Ok(()),
        Some(other) => anyhow::bail!(
            "{other} does not belong to the hypercube on this machine; to administer another one, use --admin \
             and --token-file"
        ),
    }
}

/// Finds a member by label or number. Without `text`, returns the highest vertex that matches `fallback`.
pub fn pick<'m>(
    members: &'m Members,
    text: Option<&str>,
    fallback: impl Fn(&MemberStatus) -> bool,
) -> anyhow::Result<&'m MemberStatus> {
    let all = || members.members.iter();
    let found = match text {
        None => all().filter(|member| fallback(member)).max_by_key(|member| member.vertex),
        Some(text) => {
            let peers = all().map(|member| member.vertex.0 + 1).max().unwrap_or_default();
            let vertex = peer_name::find(Cube::new(peers)?, text)?;
            all().find(|member| member.vertex == vertex)
        }
    };
    Ok(found.ok_or_else(|| ExitError::not_found("no peer is being drained"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_must_belong_to_the_local_hypercube() {
        let local = ["http://127.0.0.1:8000".to_owned(), "http://127.0.0.1:8001".into()];
        assert!(check_same_cluster(&[], &[]).is_ok());
        assert!(check_same_cluster(&["localhost:8001/".into()], &local).is_ok());
        assert!(check_same_cluster(&["http://far:8000".into()], &local).is_err());
        assert!(check_same_cluster(&["http://127.0.0.1:9000".into()], &local).is_err());
    }
}

//! `hcube cluster drain`, `cancel`, `rebalance` and `set`.

use hcube_api::cluster::MemberState;
use hcube_cli_common::output::Output;

use super::administration::{Administration, pick};
use super::members;
use super::status::describe_rebalance;
use crate::cluster::args::WaitArgs;

/// Moves all replicas away from a peer.
pub async fn drain(
    administration: &Administration,
    peer: Option<&str>,
    wait: WaitArgs,
    output: &Output,
) -> anyhow::Result<()> {
    let known = administration.members().await?;
    let node = pick(&known, peer, |_| true)?.node_id;
    let cluster = administration.cluster();
    let mut member = administration.admins().call(async |admin| admin.drain(node, cluster).await).await?;
    output.info(format_args!("draining peer {}: its replicas move to other peers", member.label));
    if !wait.no_wait {
        member = administration.wait_until_drained(&member, wait.timeout, output).await?;
        output.info(format_args!("peer {} is drained and can be removed", member.label));
    }
    output.document(&member, members::one)
}

/// Cancels a drain.
pub async fn cancel(
    administration: &Administration,
    peer: Option<&str>,
    output: &Output,
) -> anyhow::Result<()> {
    let known = administration.members().await?;
    let node = pick(&known, peer, |member| member.state == MemberState::Leaving)?.node_id;
    let cluster = administration.cluster();
    let member = administration.admins().call(async |admin| admin.cancel_drain(node, cluster).await).await?;
    output.info(format_args!("the drain of peer {} is cancelled", member.label));
    output.document(&member, members::one)
}

/// Pauses or resumes slot moves if requested, and shows their progress.
pub async fn rebalance(
    administration: &Administration,
    paused: Option<bool>,
    wait: WaitArgs,
    output: &Output,
) -> anyhow::Result<()> {
    let cluster = administration.cluster();
    let mut epoch = 0;
    if let Some(paused) = paused {
        let changed =
            administration.admins().call(async |admin| admin.set_paused(cluster, paused).await).await?;
        epoch = changed.epoch;
    }
    if !wait.no_wait {
        let goal = "slots to reach their target peers";
        administration.wait_until_settled(epoch, goal, wait.timeout, output).await?;
    }
    show_rebalance(administration, output).await
}

/// Changes the number of replicas of every message, and whether the load is balanced.
pub async fn set(
    administration: &Administration,
    replication: Option<u8>,
    balance_by_load: Option<bool>,
    wait: WaitArgs,
    output: &Output,
) -> anyhow::Result<()> {
    let cluster = administration.cluster();
    let admins = administration.admins();
    if let Some(enabled) = balance_by_load {
        admins.call(async |admin| admin.set_balancing(cluster, enabled).await).await?;
        output.info(format_args!("balancing by load: {}", if enabled { "on" } else { "off" }));
    }
    let Some(replication) = replication else { return show_rebalance(administration, output).await };
    let changed = admins.call(async |admin| admin.set_replication(cluster, replication).await).await?;
    output.info(format_args!("replicas of every message: {replication}"));
    if !wait.no_wait {
        let goal = "slots to get their replicas";
        administration.wait_until_settled(changed.epoch, goal, wait.timeout, output).await?;
    }
    show_rebalance(administration, output).await
}

async fn show_rebalance(administration: &Administration, output: &Output) -> anyhow::Result<()> {
    let rebalance = administration.status().await?.rebalance;
    if output.is_json() {
        output.json(&rebalance)
    } else {
        output.line(describe_rebalance(&rebalance).as_bytes())
    }
}

//! `hcube server leave`.
//!
//! Vertices have no gaps, so only the server at the highest vertex can be removed. For any other server, the highest one
//! leaves and takes its place with `hcube server replace`.

use std::time::Duration;

use anyhow::{Context as _, bail};
use hcube_api::admin::{MemberStatus, Members, PeerIdentity};
use hcube_api::cluster::MemberState;
use hcube_cli_common::output::Output;
use hcube_cli_common::progress::Progress;
use hcube_core::limits::REPLICATION_DEFAULT;
use hcube_metadata::placement::effective_replication;

use super::address::{ServerAddress, server_name};
use super::files::{SETTINGS, clear_data};
use super::peer::{OwnPeer, POLL, address_of, known_members};
use super::process;
use crate::cluster::Administration;
use crate::install::server::args::LeaveArgs;

/// Fewer servers cannot have several replicas.
const REPLICATED_SERVERS_MIN: usize = 3;

/// Runs `hcube server leave`.
pub async fn run(args: &LeaveArgs, output: &Output) -> anyhow::Result<()> {
    let peer = OwnPeer::load(&args.dir.config_dir)?;
    let identity = peer.identity().await.with_context(|| {
        format!(
            "the peer of this server does not respond; start it with `{}`. If its disk is lost, another server can take its \
             place with `hcube server replace`",
            process::start_command(&peer.files)
        )
    })?;
    if identity.cluster_id.is_none() {
        check_unknown(&peer).await?;
        return forget(&peer, args.keep_files, output).await;
    }
    let admins = peer.admins(vec![peer.admin_url()?])?;
    let members = match admins.call(async |admin| admin.members().await).await {
        Ok(members) => members,
        // An interrupted run has removed it.
        Err(error) if was_removed(&error) => return forget(&peer, args.keep_files, output).await,
        Err(error) => return Err(error.into()),
    };
    let own = members.members.iter().find(|member| member.incarnation == identity.incarnation);
    let own = own.context("the hypercube does not list this server; see `hcube server status`")?;
    anyhow::ensure!(
        members.members.len() > 1,
        "this is the only server of the hypercube, so it cannot leave. To end the hypercube with all its messages, {} and \
         delete {} and {}",
        process::stop_advice(&peer.files, "disable --now"),
        peer.settings.data_dir().display(),
        peer.files.dir().display()
    );
    let highest = members.members.iter().max_by_key(|member| member.vertex).context("there are members")?;
    if highest.node_id == own.node_id {
        drain_and_remove(&peer, &members, &identity, args.accept_fewer_replicas, output).await?;
    } else {
        give_place(&peer, own, highest, &members, output).await?;
    }
    output.info("this server has left the hypercube");
    forget(&peer, args.keep_files, output).await
}

fn was_removed(error: &hcube_client::Error) -> bool {
    let reason = error.problem().and_then(|problem| problem.extra.get("reason"));
    reason.and_then(serde_json::Value::as_str) == Some("removed")
}

/// Checks that no member has the address of this server, whose disk is empty.
async fn check_unknown(peer: &OwnPeer) -> anyhow::Result<()> {
    let known = known_members(&peer.settings);
    if known.is_empty() {
        return Ok(());
    }
    let admins = peer.admins(known.iter().map(ServerAddress::admin_url).collect())?;
    let members = admins.call(async |admin| admin.members().await).await?;
    let (own, _) = peer.settings.addresses()?;
    anyhow::ensure!(
        members.members.iter().all(|member| member.peer_address != own),
        "this server has lost its disk, but the hypercube still lists it; run `hcube server replace` first"
    );
    Ok(())
}

/// The addresses of the other members that respond.
fn others(members: &Members, own: &PeerIdentity) -> anyhow::Result<Vec<ServerAddress>> {
    let others = members.members.iter().filter(|member| member.incarnation != own.incarnation);
    let others: Vec<ServerAddress> =
        others.filter(|member| member.state == MemberState::Up).filter_map(address_of).collect();
    anyhow::ensure!(
        !others.is_empty(),
        "no other server responds; start the others first, see `hcube cluster status`"
    );
    Ok(others)
}

/// Moves all replicas from this server, which has the highest vertex, and removes it.
pub async fn drain_and_remove(
    peer: &OwnPeer,
    members: &Members,
    identity: &PeerIdentity,
    accept_fewer_replicas: bool,
    output: &Output,
) -> anyhow::Result<()> {
    let own = members.members.iter().find(|member| member.incarnation == identity.incarnation);
    let own = own.context("this server is not a member")?;
    let highest = members.members.iter().max_by_key(|member| member.vertex).context("there are members")?;
    anyhow::ensure!(
        own.vertex == highest.vertex,
        "only {}, the server with the highest label, can take the place of another one; run the command there",
        server_name(&highest.client_address)
    );
    let administration = peer.administration(&others(members, identity)?).await?;
    let (admins, cluster) = (administration.admins(), administration.cluster());
    let replication = administration.status().await?.replication;
    let left = members.members.len() - 1;
    let (replicas, after) =
        (effective_replication(replication, left + 1), effective_replication(replication, left));
    if after < replicas && own.state != MemberState::Leaving && !accept_fewer_replicas {
        bail!(
            "{left} servers would remain, and each message would be on {} instead of {replicas} disks. Add another server first, \
             or accept that with --accept-fewer-replicas",
            if after == 1 { "one disk only".to_owned() } else { after.to_string() }
        );
    }
    let is_lowered = left < usize::from(replication) && own.state != MemberState::Leaving;
    if is_lowered {
        admins.call(async |admin| admin.set_replication(cluster, after).await).await?;
    }
    let member = admins.call(async |admin| admin.drain(own.node_id, cluster).await).await?;
    output.info("the messages of this server move to the other servers");
    administration.wait_until_drained(&member, None, output).await?;
    admins.call(async |admin| admin.remove(own.node_id, cluster).await).await?;
    // The number of replicas grows again with the next servers. An interrupted run may have lowered it before.
    let desired =
        if left < REPLICATED_SERVERS_MIN { replication.max(REPLICATION_DEFAULT) } else { replication };
    if is_lowered || desired != replication {
        admins.call(async |admin| admin.set_replication(cluster, desired).await).await?;
    }
    Ok(())
}

/// Waits until the highest server has left, and then has taken the place of this one.
async fn give_place(
    peer: &OwnPeer,
    own: &MemberStatus,
    highest: &MemberStatus,
    members: &Members,
    output: &Output,
) -> anyhow::Result<()> {
    let (name, own_name) = (server_name(&highest.client_address), server_name(&own.client_address));
    let identity = peer.identity().await?;
    let mut servers = others(members, &identity)?;
    let administration = peer.administration(&servers).await?;
    let replication = administration.status().await?.replication;
    if members.members.len() <= usize::from(replication).max(REPLICATED_SERVERS_MIN) {
        bail!(
            "only {name}, the server with the highest label, can leave a hypercube of {} servers. To take this one out, put a \
             new server in its place: {} here, and run `HCUBE_INVITATION=TOKEN hcube \
             server replace {name} --lost {own_name}` there, with an invitation from `hcube server invite` on {name}",
            members.members.len(),
            process::stop_advice(&peer.files, "stop")
        );
    }
    anyhow::ensure!(
        process::has_service(&peer.files),
        "this server is not the last one, so its peer has to stop while {name} takes its place, and there is no service to stop. \
         Stop the peer, and run `hcube server replace --lost {own_name}` on {name}"
    );
    // The highest server empties its disk, so it cannot respond all the time.
    servers.retain(|server| server.to_string() != name);
    let contact = servers.first().context("no server responds except this one and the last one")?;
    output.info(format_args!(
        "servers leave in the order of their labels, so {name} takes the place of this one. Run this on {name}:\n\n\
         hcube server replace {contact} --lost {own_name}\n"
    ));
    let administration = peer.administration(&servers).await?;
    let is_present = |members: &Members, of: &MemberStatus| {
        members.members.iter().any(|member| member.node_id == of.node_id)
    };
    wait_until(&administration, &format!("{name} to leave its place"), output, |members| {
        !is_present(members, highest)
    })
    .await?;
    output.info(format_args!("stopping this server, so that {name} can take its place"));
    process::stop_service(&peer.files)?;
    let goal = format!("{name} to take the place of this server");
    wait_until(&administration, &goal, output, |members| !is_present(members, own)).await
}

async fn wait_until(
    administration: &Administration,
    goal: &str,
    output: &Output,
    is_reached: impl Fn(&Members) -> bool,
) -> anyhow::Result<()> {
    let mut progress = Progress::new(output);
    loop {
        match administration.members().await {
            Ok(members) if is_reached(&members) => return Ok(()),
            Ok(_) => progress.wait_for(goal),
            Err(error) => progress.wait_for(&format!("a response: {error:#}")),
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Stops the peer for good, and deletes its data and the secrets of the hypercube.
async fn forget(peer: &OwnPeer, keep_files: bool, output: &Output) -> anyhow::Result<()> {
    let data_dir = peer.settings.data_dir();
    if !process::stop_service(&peer.files)? {
        let mut progress = Progress::new(output);
        while peer.identity().await.is_ok() {
            progress.wait_for("the peer of this server to be stopped; press Ctrl-C in its terminal");
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
    // Files that were made by hand stay.
    if keep_files || !peer.files.has(SETTINGS) {
        output.info(format_args!(
            "its data in {} cannot be used again; delete it before this server joins a hypercube",
            data_dir.display()
        ));
        return Ok(());
    }
    clear_data(&data_dir)?;
    peer.files.remove_all()?;
    output.info(format_args!(
        "its files in {} and {} are deleted",
        data_dir.display(),
        peer.files.dir().display()
    ));
    Ok(())
}

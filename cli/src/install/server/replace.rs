//! `hcube server replace`.

use std::time::Instant;

use anyhow::{Context as _, bail};
use hcube_api::Code;
use hcube_api::admin::{MemberStatus, Members};
use hcube_api::cluster::MemberState;
use hcube_cli_common::output::Output;
use hcube_cli_common::progress::Progress;
use hcube_core::ids::Vertex;

use super::address::{ServerAddress, host_of, own_addresses, server_name};
use super::files::{ConfigDir, clear_data};
use super::peer::{OwnPeer, POLL, known_members};
use super::settings::Settings;
use super::{join, leave, process};
use crate::install::server::args::ReplaceArgs;

/// Runs `hcube server replace`.
pub async fn run(args: &ReplaceArgs, output: &Output) -> anyhow::Result<()> {
    let files = ConfigDir::new(&args.peer.dir.config_dir);
    let member = match &args.member {
        Some(text) => ServerAddress::parse(text)?,
        None => known_member(&files)?,
    };
    let (peer, is_changed) =
        join::prepare(files, &member, args.invitation.as_deref(), &args.peer, output).await?;
    let (process, mut identity) = process::start(&peer, is_changed, args.peer.foreground, output).await?;
    let admins = peer.admins(vec![member.admin_url()])?;
    let members = admins.call(async |admin| admin.members().await).await?;
    let lost = match &args.lost {
        Some(text) => find(&members, text)?.clone(),
        None => own(&members, &peer)?.clone(),
    };
    if lost.state == MemberState::Up && lost.incarnation != identity.incarnation {
        output.info(format_args!(
            "{} still responds, so this command waits until `hcube server leave` has stopped it there",
            server_name(&lost.client_address)
        ));
    }
    if join::is_member(&members, &identity, &peer)? && lost.incarnation != identity.incarnation {
        if !process::has_service(&peer.files) {
            bail!(
                "this server is a member itself. To move it, let it leave with `hcube server leave`, and repeat the command \
                 with an invitation"
            );
        }
        leave::drain_and_remove(&peer, &members, &identity, false, output).await?;
        process::restart_service_after(|| clear_data(&peer.settings.data_dir()))?;
        let (_, new) = process::start(&peer, false, false, output).await?;
        identity = new;
    }
    let (begun, mut progress) = (Instant::now(), Progress::new(output));
    loop {
        let members = admins.call(async |admin| admin.members().await).await?;
        if join::is_member(&members, &identity, &peer)? {
            break;
        }
        let is_present = members.members.iter().any(|member| member.node_id == lost.node_id);
        // The server may have left in the meantime.
        let next = Vertex(u16::try_from(members.members.len()).context("there are too many servers")?);
        let (vertex, replaces) = if is_present { (lost.vertex, Some(lost.node_id)) } else { (next, None) };
        match join::add(&admins, &peer, &identity, &members, vertex, replaces, begun).await {
            Ok(true) => {
                progress.info(format_args!("this server takes the place of peer {}", lost.label));
                break;
            }
            Ok(false) => {}
            Err(error) if has_code(&error, Code::StillAlive) => {
                let host = server_name(&lost.client_address);
                let goal = format!("{host} to stop: run `hcube server leave` there, or stop its service");
                progress.wait_for(&goal);
                tokio::time::sleep(POLL).await;
            }
            Err(error) => return Err(error),
        }
    }
    progress.end();
    join::finish(&peer, &member, output).await?;
    process.supervise(&peer.files, output).await
}

fn has_code(error: &anyhow::Error, code: Code) -> bool {
    error
        .chain()
        .filter_map(|cause| cause.downcast_ref::<hcube_client::Error>())
        .any(|error| error.code() == Some(code))
}

/// A member that this server has known, and that can be reached.
fn known_member(files: &ConfigDir) -> anyhow::Result<ServerAddress> {
    let mut known = known_members(&Settings::load(files)?.unwrap_or_default()).into_iter();
    known.find(|address| address.connect().is_ok()).context(
        "this server knows no other server that responds; name one with `hcube server replace ADDRESS`, such as server1",
    )
}

/// Finds a member by its label, host name, IP address or `host:port`.
fn find<'m>(members: &'m Members, text: &str) -> anyhow::Result<&'m MemberStatus> {
    let all = || members.members.iter();
    let by_label = all().find(|member| member.label.as_str() == text);
    let by_address = || {
        let address = ServerAddress::parse(text).ok()?;
        let hosts =
            |member: &&MemberStatus| host_of(&member.client_address).eq_ignore_ascii_case(&address.host);
        let mut found = all().filter(hosts).filter(|member| {
            // Several peers can share a host.
            !text.contains(':') || member.client_address.ends_with(&format!(":{}", address.port))
        });
        found.next().filter(|_| found.next().is_none())
    };
    let names = || all().map(|member| format!("{} ({})", server_name(&member.client_address), member.label));
    let by_name = || all().find(|member| server_name(&member.client_address) == text);
    by_label.or_else(by_name).or_else(by_address).with_context(|| {
        format!("there is no server {text}; servers are {}", names().collect::<Vec<_>>().join(", "))
    })
}

/// Finds the member with the address of this server.
fn own<'m>(members: &'m Members, peer: &OwnPeer) -> anyhow::Result<&'m MemberStatus> {
    let (own, _) = peer.settings.addresses()?;
    let addresses: Vec<String> = own_addresses()?.iter().map(ToString::to_string).collect();
    let same = members.members.iter().find(|member| member.peer_address == own);
    let is_here =
        |member: &&MemberStatus| addresses.iter().any(|address| address == host_of(&member.peer_address));
    let mut here = members.members.iter().filter(is_here);
    // Several servers can share a machine.
    same.or_else(|| here.next().filter(|_| here.next().is_none())).with_context(|| {
        format!("no server of the hypercube has the address {own}; select the one to replace with --lost, such as --lost server2")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members() -> Members {
        let member = |vertex: u16, host: &str| {
            serde_json::json!({"vertex": vertex, "label": format!("{vertex:02b}"), "node_id": vertex + 1,
                "incarnation": format!("{vertex:032x}"), "zone": "", "peer_address": format!("{host}:8100"),
                "client_address": format!("{host}:8000"), "state": "up", "replicas": 0, "leads": 0, "arriving": 0, "held": 0,
                "drain_blocker": null})
        };
        let members = [member(0, "server1"), member(1, "10.0.0.2"), member(2, "[fd00::3]")];
        serde_json::from_value(
            serde_json::json!({"cluster_id": "00000000000000000000000000000001", "epoch": 1,
            "paused": false, "lost": [], "members": members}),
        )
        .unwrap()
    }

    #[test]
    fn servers_are_found_by_label_and_address() {
        let members = members();
        for (text, vertex) in [
            ("00", 0),
            ("Server1", 0),
            ("server1:8000", 0),
            ("10.0.0.2", 1),
            ("fd00::3", 2),
            ("[fd00::3]:8000", 2),
        ] {
            assert_eq!(find(&members, text).unwrap().vertex, Vertex(vertex), "{text}");
        }
        for unknown in ["server2", "11", "server1:9000", ""] {
            assert!(find(&members, unknown).is_err(), "{unknown}");
        }
    }
}

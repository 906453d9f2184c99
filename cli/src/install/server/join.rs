//! `hcube server join`, and the steps that it shares with `hcube server replace`.

use std::net::IpAddr;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, bail};
use hcube_api::Code;
use hcube_api::admin::{AddMember, Members, PeerIdentity, ServerSecrets};
use hcube_api::cluster::MemberState;
use hcube_cli_common::admin_pool::AdminPool;
use hcube_cli_common::output::Output;
use hcube_cli_common::progress::Progress;
use hcube_core::ids::{NodeId, Vertex};

use super::address::{
    ServerAddress, connect, host_of, host_port, is_loopback, is_this_machine, own_addresses,
    resolvable_host_name, resolve,
};
use super::files::{CA, CA_KEY, CLUSTER_ID, ConfigDir, SECRET, TOKEN};
use super::invitation::JoinInvitation;
use super::peer::{OwnPeer, POLL};
use super::settings::Settings;
use super::{process, redundancy};
use crate::install::server::args::{JoinArgs, PeerArgs};

/// Clocks may differ by this much. `hcube doctor` has the same limit.
const CLOCK_OFFSET_MAX_MS: u64 = 5_000;
/// How long the hypercube may take to accept the server, for example during an election.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the other servers may take to connect to this one.
const INVITATION_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout to serve clients once all replicas are in place.
const READY_TIMEOUT: Duration = Duration::from_secs(90);

/// Runs `hcube server join`.
pub async fn run(args: &JoinArgs, output: &Output) -> anyhow::Result<()> {
    let files = ConfigDir::new(&args.peer.dir.config_dir);
    if files.has(CLUSTER_ID) {
        bail!(
            "this server has created a hypercube of its own, see `hcube server status`. If it has no data that you need, \
             {}, delete {} and the data directory, and repeat the command. For \
             a second server on this machine, use another --config-dir, --data-dir and --base-port",
            process::stop_advice(&files, "disable --now"),
            files.dir().display()
        );
    }
    let member = ServerAddress::parse(&args.member)?;
    let (peer, is_changed) = prepare(files, &member, args.invitation.as_deref(), &args.peer, output).await?;
    let (process, identity) = process::start(&peer, is_changed, args.peer.foreground, output).await?;
    let admins = peer.admins(vec![member.admin_url()])?;
    let begun = Instant::now();
    loop {
        let members = admins.call(async |admin| admin.members().await).await?;
        if is_member(&members, &identity, &peer)? {
            break;
        }
        let (own_address, _) = peer.settings.addresses()?;
        if let Some(same) = members.members.iter().find(|member| member.peer_address == own_address) {
            bail!(
                "{own_address} is the address of peer {}, which has another disk. If that disk is lost, run `hcube server \
                 replace {member}`; otherwise select another --address for this server",
                same.label
            );
        }
        let next = u16::try_from(members.members.len()).context("there are too many servers")?;
        if add(&admins, &peer, &identity, &members, Vertex(next), None, begun).await? {
            break;
        }
    }
    finish(&peer, &member, output).await?;
    process.supervise(&peer.files, output).await
}

/// Writes the files of a new server. Returns whether its settings have changed.
pub async fn prepare(
    files: ConfigDir,
    member: &ServerAddress,
    invitation: Option<&str>,
    args: &PeerArgs,
    output: &Output,
) -> anyhow::Result<(OwnPeer, bool)> {
    let invitation = invitation.map(JoinInvitation::parse).transpose()?;
    let mut settings = Settings::prepare(&files, args)?;
    files.create_data_dir(&settings.data_dir())?;
    let (local, mut addresses) = (member.connect()?, own_addresses()?);
    // The address on the network of the other servers comes first.
    addresses.retain(|address| *address != local);
    addresses.insert(0, local);
    let known = args.address.clone().or_else(|| settings.host().map(str::to_owned));
    let mut host = known.clone().or_else(resolvable_host_name).unwrap_or_else(|| local.to_string());
    let is_one_machine = is_this_machine(&member.host);
    anyhow::ensure!(is_one_machine || !is_loopback(&host), "{}", loopback_refused(&host, &member.host));
    if let Some(invitation) = invitation {
        let address = host_port(&host, settings.peer_listen()?.port());
        let secrets = invitation.redeem(member, &address).await?;
        check_clock(&secrets, member)?;
        // On the same machine, a loopback address leads to this server too.
        let is_found =
            is_one_machine && is_this_machine(&host) || is_resolved(&secrets, &addresses, known.is_some());
        if !is_found {
            if known.is_some() {
                bail!(
                    "{member} cannot resolve {host}, the name of this server; add it to DNS or to /etc/hosts on all servers, \
                     or use --address {local}"
                );
            }
            output.info(format_args!(
                "{member} cannot resolve the host name {host}, so the other servers use the address {local}"
            ));
            host = local.to_string();
        }
        for (name, text) in [
            (SECRET, &secrets.secret),
            (TOKEN, &secrets.token),
            (CA_KEY, &secrets.ca_key),
            (CA, &secrets.ca_certificates),
        ] {
            files.create(name, text)?;
        }
    } else if let Some(missing) = [SECRET, TOKEN, CA, CA_KEY].into_iter().find(|name| !files.has(name)) {
        bail!(
            "{} is missing, so this server needs an invitation: run `hcube server invite` on {member}, and use the command \
             that it prints",
            files.path(missing).display()
        );
    }
    settings.set_address(&host, &addresses)?;
    let mut peer = OwnPeer { files, settings };
    let members = peer.admins(vec![member.admin_url()])?.call(async |admin| admin.members().await).await?;
    let (own_address, _) = peer.settings.addresses()?;
    let others = || members.members.iter().filter(|member| member.peer_address != own_address);
    for other in others().map(|other| host_of(&other.peer_address)) {
        anyhow::ensure!(!is_loopback(&host) || is_this_machine(other), "{}", loopback_refused(&host, other));
        anyhow::ensure!(
            is_one_machine || !is_loopback(other),
            "a server of this hypercube has the address {other}, so it only works on the machine {}; for several machines, \
             create a hypercube without `--address {other}`",
            member.host
        );
    }
    for other in others().filter(|other| other.state == MemberState::Up) {
        check_route(&other.peer_address, member)?;
    }
    peer.settings.set_peers(others().map(|member| member.peer_address.as_str()));
    let is_changed = peer.settings.save(&peer.files)?;
    Ok((peer, is_changed))
}

fn loopback_refused(host: &str, other: &str) -> String {
    format!(
        "{host} only works on this machine, but the server {other} is on another one; select an address that it can reach with \
         --address"
    )
}

/// Whether another server finds this one by its name. It may have an address that this machine does not know, for example
/// behind NAT, but only if the user has chosen the name.
fn is_resolved(secrets: &ServerSecrets, addresses: &[IpAddr], is_chosen: bool) -> bool {
    let resolved =
        secrets.resolved.iter().filter_map(|ip| ip.parse::<IpAddr>().ok()).map(|ip| ip.to_canonical());
    let mut resolved = resolved.filter(|ip| !ip.is_loopback());
    if is_chosen { resolved.next().is_some() } else { resolved.any(|ip| addresses.contains(&ip)) }
}

fn check_clock(secrets: &ServerSecrets, member: &ServerAddress) -> anyhow::Result<()> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis();
    let offset = now.abs_diff(secrets.time_ms.into());
    anyhow::ensure!(
        offset <= CLOCK_OFFSET_MAX_MS.into(),
        "the clocks of this server and {member} differ by {} s; set both, for example with `timedatectl set-ntp true`, and \
         repeat the command",
        offset / 1000
    );
    Ok(())
}

/// Checks that this server can connect to the peer port of a member.
fn check_route(peer_address: &str, contacted: &ServerAddress) -> anyhow::Result<()> {
    let (host, port) =
        (host_of(peer_address), peer_address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()));
    let Some(port) = port else { return Ok(()) };
    resolve(host)?;
    connect(host, port).map(|_| ()).with_context(|| {
        format!(
            "this server can reach {contacted}, but not port {port} of {host}, which servers use among themselves; open it in \
             the firewall"
        )
    })
}

/// Whether the disk of this server belongs to a member already. Fails if it belongs to another hypercube.
pub fn is_member(members: &Members, identity: &PeerIdentity, peer: &OwnPeer) -> anyhow::Result<bool> {
    let data_dir = peer.settings.data_dir();
    match identity.cluster_id {
        Some(other) if other != members.cluster_id => bail!(
            "the data in {} belongs to hypercube {other}, not to {}; use another --data-dir, or if you do not need the data, \
             {}, delete it, and repeat the command",
            data_dir.display(),
            members.cluster_id,
            process::stop_advice(&peer.files, "stop")
        ),
        _ => Ok(members.members.iter().any(|member| member.incarnation == identity.incarnation)),
    }
}

/// Adds this server once. Returns false if the caller has to try again with the current members.
pub async fn add(
    admins: &AdminPool,
    peer: &OwnPeer,
    identity: &PeerIdentity,
    members: &Members,
    vertex: Vertex,
    replaces: Option<NodeId>,
    begun: Instant,
) -> anyhow::Result<bool> {
    let (peer_address, client_address) = peer.settings.addresses()?;
    let new = AddMember {
        cluster_id: members.cluster_id,
        vertex,
        incarnation: identity.incarnation,
        peer_address,
        client_address,
        zone: peer.settings.zone().to_owned(),
        replaces,
    };
    let error = match admins.call(async |admin| admin.add(&new).await).await {
        Ok(_) => return Ok(true),
        Err(error) => error,
    };
    let is_conflict = matches!(error.code(), Some(Code::VertexTaken | Code::NotNext));
    if (is_conflict || error.is_retriable()) && begun.elapsed() < ACCEPT_TIMEOUT {
        // Another server may be joining at the same time.
        tokio::time::sleep(POLL).await;
        return Ok(false);
    }
    Err(match error.code() {
        Some(Code::DrainInProgress) => anyhow::Error::new(error)
            .context("another server is leaving; repeat the command when it has left"),
        Some(Code::IncarnationUsed) => anyhow::anyhow!(
            "the data in {} belongs to a server that has left the hypercube or was replaced; {}, delete the data, and \
             repeat the command",
            peer.settings.data_dir().display(),
            process::stop_advice(&peer.files, "stop")
        ),
        _ => anyhow::Error::new(error).context("the hypercube does not accept this server"),
    })
}

/// Waits until this server has its replicas, and describes the result.
pub async fn finish(peer: &OwnPeer, member: &ServerAddress, output: &Output) -> anyhow::Result<()> {
    let (begun, mut progress) = (Instant::now(), Progress::new(output));
    while peer.identity().await.is_ok_and(|identity| identity.cluster_id.is_none()) {
        progress.wait_for("the other servers to connect to this one");
        let (own_address, _) = peer.settings.addresses()?;
        anyhow::ensure!(
            begun.elapsed() < INVITATION_TIMEOUT,
            "no other server has connected to this one, whose address is {own_address}; check that the other servers can \
             resolve and reach it (firewall), and repeat the command"
        );
        tokio::time::sleep(POLL).await;
    }
    progress.end();
    let administration = peer.administration(std::slice::from_ref(member)).await?;
    let epoch = administration.members().await?.epoch;
    administration.wait_until_settled(epoch, "this server to receive its messages", None, output).await?;
    peer.wait_ready(READY_TIMEOUT).await?;
    peer.write_url()?;
    let cluster = administration.status().await?;
    output.info(format_args!("this server belongs to hypercube {}", cluster.cluster_id));
    output.info(redundancy::describe(cluster.members.len(), cluster.replication));
    Ok(())
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::ClusterId;

    use super::*;

    fn secrets(resolved: &[&str]) -> ServerSecrets {
        let text = String::new;
        let mut secrets = ServerSecrets::new(ClusterId(1), text(), text(), (text(), text()));
        secrets.resolved = resolved.iter().map(|ip| (*ip).to_owned()).collect();
        secrets
    }

    #[test]
    fn host_names_must_lead_to_this_server() {
        let own = ["10.0.0.4".parse().unwrap()];
        for (resolved, is_default, is_chosen) in [
            (&["10.0.0.4"][..], true, true),
            (&["::ffff:10.0.0.4"], true, true),
            (&["198.51.100.4"], false, true),
            (&["127.0.1.1"], false, false),
            (&[], false, false),
        ] {
            assert_eq!(is_resolved(&secrets(resolved), &own, false), is_default, "{resolved:?}");
            assert_eq!(is_resolved(&secrets(resolved), &own, true), is_chosen, "{resolved:?}");
        }
    }

    #[test]
    fn wrong_clocks_are_refused() {
        let member = ServerAddress::parse("server1").unwrap();
        let now = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
        let check = |time_ms| {
            let mut secrets = secrets(&[]);
            secrets.time_ms = time_ms;
            check_clock(&secrets, &member).is_ok()
        };
        assert!(check(now) && !check(now - 60_000) && !check(now + 60_000));
    }
}

//! `hcube server init`.

use std::time::{Duration, Instant};

use anyhow::bail;
use hcube_api::admin::{Bootstrap, BootstrapMember, PeerIdentity};
use hcube_cli_common::output::Output;
use hcube_core::ids::{ClusterId, Vertex};
use hcube_core::limits::{REPLICATION_DEFAULT, SLOTS_DEFAULT};
use hcube_tls::Authority;

use super::address::{own_addresses, resolvable_host_name};
use super::files::{CA, CA_KEY, CLUSTER_ID, ConfigDir, SECRET, SETTINGS, TOKEN};
use super::peer::{OwnPeer, POLL};
use super::settings::Settings;
use super::{invite, process, redundancy};
use crate::install::server::args::{InitArgs, PeerArgs};

/// Timeout for the new hypercube to serve clients.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates a hypercube with this server, or continues an interrupted run.
pub async fn run(args: &InitArgs, output: &Output) -> anyhow::Result<()> {
    let usage = args.archive.usage()?;
    let files = ConfigDir::new(&args.peer.dir.config_dir);
    if !files.has(CLUSTER_ID) {
        let present = OwnPeer::load(&args.peer.dir.config_dir).ok();
        let identity = match &present {
            Some(peer) => peer.identity().await.ok(),
            None => None,
        };
        if files.has(SETTINGS) || identity.is_some_and(|identity| identity.cluster_id.is_some()) {
            bail!(
                "this server belongs to another hypercube, or is joining it: see `hcube server status`. To create a new one, \
                 take it out with `hcube server leave` first"
            );
        }
    }
    let (cluster, peer, is_changed) = prepare(files, &args.peer)?;
    args.archive.link_credentials(peer.files.dir()).await?;
    let (process, identity) = process::start(&peer, is_changed, args.peer.foreground, output).await?;
    match identity.cluster_id {
        Some(present) if present != cluster => bail!(
            "the data in {} belongs to hypercube {present}; use another --data-dir, or an empty one",
            peer.settings.data_dir().display()
        ),
        Some(_) if args.archive.restore => bail!(
            "this server has hypercube {cluster} already; continue with it without --restore, or take the server out with `hcube server leave`"
        ),
        Some(_) => output.info(format_args!("this server has created hypercube {cluster} already")),
        None => {
            args.archive.guard_creation(peer.files.dir())?;
            let bootstrap = genesis(cluster, &peer.settings, &identity)?;
            let is_restored = match &usage {
                Some(usage) => usage.begin(&[peer.admin()?], &bootstrap, output).await?.is_some(),
                None => false,
            };
            if !is_restored {
                create(&peer, &bootstrap).await?;
            }
            output.info(format_args!("hypercube {cluster} created"));
        }
    }
    peer.wait_ready(READY_TIMEOUT).await?;
    peer.write_url()?;
    let admins = peer.admins(vec![peer.admin_url()?])?;
    args.archive.finish(peer.files.dir(), &admins, cluster, output).await?;
    let servers = admins.call(async |admin| admin.members().await).await?;
    output.info(redundancy::describe(servers.members.len(), REPLICATION_DEFAULT));
    invite::print(&peer, args.invitation, output).await?;
    process.supervise(&peer.files, output).await
}

/// Creates the hypercube. A slow disk may delay the response beyond the timeout of a request.
async fn create(peer: &OwnPeer, request: &Bootstrap) -> anyhow::Result<()> {
    let (admins, begun) = (peer.admins(vec![peer.admin_url()?])?, Instant::now());
    while let Err(error) = admins.call(async |admin| admin.bootstrap(request).await).await {
        if peer.identity().await.is_ok_and(|identity| identity.cluster_id == Some(request.cluster_id)) {
            break;
        }
        if !error.is_retriable() || begun.elapsed() > READY_TIMEOUT {
            return Err(error.into());
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}

/// Writes all files. The ID of the hypercube is the first one, so that a repeated run creates the same hypercube.
fn prepare(files: ConfigDir, args: &PeerArgs) -> anyhow::Result<(ClusterId, OwnPeer, bool)> {
    let mut settings = Settings::prepare(&files, args)?;
    let addresses = own_addresses()?;
    let host = match (&args.address, settings.host()) {
        (Some(given), _) => given.clone(),
        (None, Some(known)) => known.to_owned(),
        (None, None) => match (resolvable_host_name(), addresses.first()) {
            (Some(name), _) => name,
            (None, Some(address)) => address.to_string(),
            (None, None) => {
                bail!("this machine has no address that others can reach; select one with --address")
            }
        },
    };
    settings.set_address(&host, &addresses)?;
    files.create_data_dir(&settings.data_dir())?;
    let cluster = files.read_or_create(CLUSTER_ID, || Ok(ClusterId(rand::random()).to_string()))?;
    let cluster =
        cluster.parse().map_err(|_| anyhow::anyhow!("{} is damaged", files.path(CLUSTER_ID).display()))?;
    for name in [SECRET, TOKEN] {
        files.read_or_create(name, || {
            Ok(rand::random::<[u8; 32]>().map(|byte| format!("{byte:02x}")).concat())
        })?;
    }
    let key = files.read_or_create(CA_KEY, || Ok(Authority::new("hcube")?.key_pem()))?;
    files.read_or_create(CA, || Ok(Authority::with_key("hcube", &key)?.certificates_pem().to_owned()))?;
    let is_changed = settings.save(&files)?;
    Ok((cluster, OwnPeer { files, settings }, is_changed))
}

fn genesis(cluster: ClusterId, settings: &Settings, identity: &PeerIdentity) -> anyhow::Result<Bootstrap> {
    let (peer_address, client_address) = settings.addresses()?;
    let founder = BootstrapMember {
        incarnation: identity.incarnation,
        vertex: Vertex(0),
        peer_address,
        client_address,
        zone: settings.zone().to_owned(),
    };
    // The number of replicas grows with the first three servers.
    let (slots, replication) = (SLOTS_DEFAULT, REPLICATION_DEFAULT);
    Ok(Bootstrap { cluster_id: cluster, slots, replication, founders: vec![founder] })
}

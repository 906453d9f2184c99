//! `hcube server status`.

use std::path::Path;

use anyhow::Context as _;
use hcube_cli_common::output::{Output, Table};
use hcube_core::ids::ClusterId;
use serde::Serialize;

use super::peer::OwnPeer;
use super::{process, redundancy};
use crate::cluster;

/// JSON output.
#[derive(Debug, Serialize)]
struct ServerStatus {
    /// Name of this server for others.
    address: String,
    config_dir: String,
    data_dir: String,
    cluster_id: Option<ClusterId>,
    /// Label of the peer.
    label: Option<String>,
    servers: usize,
    /// Whether the peer serves clients.
    ready: bool,
    /// What the failure of a server means.
    redundancy: Option<String>,
}

/// Shows the peer of this server, and its hypercube.
pub async fn run(config_dir: &Path, output: &Output) -> anyhow::Result<()> {
    let peer = OwnPeer::load(config_dir)?;
    let identity = peer.identity().await.with_context(|| {
        let start = if process::has_service(&peer.files) {
            "systemctl status hcube".to_owned()
        } else {
            process::run_command(&peer.files)
        };
        format!("the peer of this server does not respond; see `{start}`")
    })?;
    let mut status = ServerStatus {
        address: peer.settings.host().unwrap_or_default().to_owned(),
        config_dir: config_dir.display().to_string(),
        data_dir: peer.settings.data_dir().display().to_string(),
        cluster_id: identity.cluster_id,
        label: None,
        servers: 0,
        ready: peer.is_ready().await?,
        redundancy: None,
    };
    let mut summary = "none; repeat `hcube server init` or `hcube server join`, or take the place of a lost server with `hcube \
                       server replace`"
        .to_owned();
    if identity.cluster_id.is_some() {
        let known = peer.connect(vec![peer.client_url()?]).client()?.cluster().await?;
        let own = known.members.iter().find(|member| Some(member.node_id) == identity.node_id);
        status.label = own.map(|member| member.label.to_string());
        status.servers = known.members.len();
        status.redundancy = Some(redundancy::describe(known.members.len(), known.replication));
        summary = cluster::summary(&known);
    }
    if output.is_json() {
        return output.json(&status);
    }
    let mut table = Table::new(["server", "peer", "ready", "data", "settings"]);
    let label = status.label.clone().unwrap_or_else(|| "none".into());
    let ready = if status.ready { "yes" } else { "no" };
    table.row([
        status.address.clone(),
        label,
        ready.into(),
        status.data_dir.clone(),
        status.config_dir.clone(),
    ]);
    output.table(&table)?;
    output.line(format!("hypercube: {summary}").as_bytes())?;
    match &status.redundancy {
        Some(redundancy) => output.line(redundancy.as_bytes()),
        None => Ok(()),
    }
}

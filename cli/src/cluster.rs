//! `hcube cluster` and `hcube route`.

use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::{Output, printable};
use hcube_cli_common::route;
use hcube_client::Client;

use crate::args::RouteArgs;
use crate::cluster::args::{ClusterCommand, StatusArgs, WaitArgs};
use crate::k8s::PortForward;

mod administration;
pub mod args;
mod changes;
mod clients;
pub mod console;
pub mod doctor;
mod draw;
mod each_peer;
pub mod load;
mod members;
pub mod plan;
mod recovery;
pub mod replica;
pub mod scrub;
mod settings;
mod status;
mod watch;

pub use administration::Administration;
pub use each_peer::peer_at;
pub use status::state_name;
pub use status::summary;

/// Runs `hcube cluster`.
pub async fn run(
    command: ClusterCommand,
    connection: &Connection,
    forward: Option<&PortForward>,
    output: &Output,
) -> anyhow::Result<()> {
    match command {
        ClusterCommand::Status(StatusArgs { watch: true }) => watch::run(connection, output).await,
        ClusterCommand::Status(_) => status::show(&connection.client()?.whole_cluster().await?, output),
        ClusterCommand::Draw { topic, partition, theme } => {
            let client = connection.client()?;
            let route = match &topic {
                Some(topic) => Some(client.route(topic, partition).await?),
                None => None,
            };
            output.write(draw::draw(&client.whole_cluster().await?, route.as_ref(), theme)?.as_bytes())
        }
        ClusterCommand::Plan { peers, replication } => {
            plan::run(peers, replication, &connection.client()?, output).await
        }
        ClusterCommand::Clients(choice) => {
            clients::run(choice.peer.as_deref(), &connection.client()?, output).await
        }
        ClusterCommand::Settings(choice) => {
            settings::run(choice.peer.as_deref(), &connection.client()?, output).await
        }
        ClusterCommand::Metrics { peer } => metrics(peer.as_deref(), &connection.client()?, output).await,
        ClusterCommand::Members { admin } => {
            let administration = Administration::find(&admin, connection, forward).await?;
            output.document(&administration.members().await?, members::table)
        }
        ClusterCommand::Drain { peer, wait, admin } => {
            let administration = Administration::find(&admin, connection, forward).await?;
            changes::drain(&administration, peer.as_deref(), wait, output).await
        }
        ClusterCommand::Cancel { peer, admin } => {
            let administration = Administration::find(&admin, connection, forward).await?;
            changes::cancel(&administration, peer.as_deref(), output).await
        }
        ClusterCommand::Rebalance { pause, resume, wait, timeout, admin } => {
            let administration = Administration::find(&admin, connection, forward).await?;
            let paused = (pause || resume).then_some(pause);
            changes::rebalance(&administration, paused, WaitArgs { no_wait: !wait, timeout }, output).await
        }
        ClusterCommand::Scrub { accept_data_loss, restored, admin } => {
            scrub::run(
                &Administration::find(&admin, connection, forward).await?,
                accept_data_loss,
                restored,
                output,
            )
            .await
        }
        ClusterCommand::UnsafeRecover { lost, metadata, accept_data_loss, admin } => {
            let administration = Administration::find(&admin, connection, forward).await?;
            recovery::run(&administration, &lost, metadata, accept_data_loss, output).await
        }
        ClusterCommand::Set { replication, balance_by_load, wait, admin } => {
            let administration = Administration::find(&admin, connection, forward).await?;
            changes::set(&administration, replication, balance_by_load, wait, output).await
        }
    }
}

/// Runs `hcube cluster metrics`.
async fn metrics(peer: Option<&str>, client: &Client, output: &Output) -> anyhow::Result<()> {
    let text = match peer {
        Some(_) => each_peer::ask(client, peer, None, async |one| one.metrics().await, output)
            .await?
            .answers
            .concat(),
        None => client.metrics().await?,
    };
    if output.is_json() {
        return output.json(&serde_json::json!({ "metrics": text }));
    }
    // Labels have the names of groups.
    output.write(if output.is_terminal() { printable(&text) } else { text.as_str().into() }.as_bytes())
}

/// Runs `hcube route`.
pub async fn route(args: RouteArgs, client: &Client, output: &Output) -> anyhow::Result<()> {
    let route = client.route(&args.topic, args.partition.unwrap_or_default()).await?;
    if output.is_json() {
        return output.json(&route);
    }
    if args.partition.is_none() {
        let partitions = client.describe_topic(&args.topic).await?.partitions.len();
        if partitions > 1 {
            output.info(format_args!(
                "{} has {partitions} partitions; for another one, use --partition",
                args.topic
            ));
        }
    }
    let peers = client.cluster().await?.peers;
    output.write(route::draw(&route, peers).as_bytes())
}

#[cfg(test)]
pub mod tests {
    use hcube_api::cluster::{
        Cluster, Group, MemberState, MemberSummary, Rebalance, SlotPlacement, SlotState,
    };
    use hcube_api::label::Label;
    use hcube_core::ids::{ClusterId, NodeId, Slot, Vertex};

    /// Two peers, one of them down, and two slots, one of them without a leader.
    pub fn cluster() -> Cluster {
        let label = |vertex: u16| Label::new(Vertex(vertex), 1);
        let member = |vertex: u16, state| MemberSummary {
            label: label(vertex),
            vertex: Vertex(vertex),
            node_id: NodeId(u64::from(vertex) + 1),
            state,
            client_address: format!("127.0.0.1:{}", 8000 + vertex),
            zone: String::new(),
        };
        let slot = |slot: u16, leader: Option<u16>| SlotPlacement {
            slot: Slot(slot),
            leader: leader.map(label),
            replicas: vec![label(0), label(1)],
            state: SlotState::Settled,
            arriving: Vec::new(),
            leaving: Vec::new(),
            readers: Vec::new(),
            majority_lost: false,
            majority_down: false,
        };
        Cluster {
            cluster_id: ClusterId(1),
            reported_by: label(0),
            version: "0".into(),
            peers: 2,
            dimension: 1,
            replication: 3,
            epoch: 1,
            feature_level: 1,
            members: vec![member(0, MemberState::Up), member(1, MemberState::Down)],
            edges: vec![[label(0), label(1)]],
            metadata: Group { leader: Some(label(0)), replicas: vec![label(0)] },
            slots: vec![slot(0, Some(0)), slot(1, None)],
            rebalance: Rebalance::default(),
            losses: Vec::new(),
        }
    }
}

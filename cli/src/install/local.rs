//! `hcube local`: a hypercube as processes on this machine.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::bail;
use hcube_cli_common::archive::RESTORE_MARK;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::{Output, Table, counted};
use hcube_cli_common::progress::Progress;
use hcube_cli_common::{shell, signals};
use hcube_core::ids::Vertex;
use hcube_local::fleet::{Fleet, FleetOptions, Lifetime, RESIZE_INTERVAL, ResizeStep, Started, StepOutcome};
use hcube_local::{ClusterDir, PendingResize};
use serde::Serialize;

use crate::install::local::args::{DownArgs, LocalCommand, LocalDirArgs, UpArgs};

pub mod args;
mod leadership;
mod logs;

/// Interval between checks of the peer processes with `--foreground`.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// Replicas that do not move for this long need the peers that are down.
const STALLED: Duration = Duration::from_secs(10);
/// How long a change of the number of peers waits for peers that are down.
const BLOCKED: Duration = Duration::from_secs(30);
/// The same without a known reason. A large slot takes some minutes.
const STALLED_FOR_GOOD: Duration = Duration::from_secs(600);

/// JSON output for one peer.
#[derive(Debug, Serialize)]
struct LocalPeerStatus {
    label: String,
    vertex: Vertex,
    state: &'static str,
    pid: Option<u32>,
    endpoint: String,
    peer_address: String,
    admin_address: String,
    /// The data directory was deleted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    data_deleted: bool,
    log: PathBuf,
}

/// JSON output of all subcommands.
#[derive(Debug, Serialize)]
struct LocalStatus {
    dir: PathBuf,
    cluster_id: hcube_core::ids::ClusterId,
    peers: Vec<LocalPeerStatus>,
}

/// Runs the command.
pub async fn run(command: LocalCommand, output: &Output) -> anyhow::Result<()> {
    match command {
        LocalCommand::Up(args) => up(args, output).await,
        LocalCommand::Down(DownArgs { dir, kill }) => {
            let mut fleet = open(&dir).await?;
            let stopped = fleet.down(kill).await?;
            output.info(format_args!(
                "{} stopped; the data is kept in {}",
                counted(stopped as u64, "peer"),
                fleet.dir().display()
            ));
            report(&fleet, output).await
        }
        LocalCommand::Status { dir } => show(&open(&dir).await?, output).await,
        LocalCommand::Logs(args) => logs::run(&args, output).await,
        LocalCommand::Stop { peer, dir, kill } => {
            let mut fleet = open(&dir).await?;
            let vertex = fleet.vertex(&peer)?;
            let label = fleet.label(vertex);
            let led = leadership::slots_led_by(&fleet, vertex).await;
            if fleet.stop(vertex, kill).await? {
                let after = leadership::describe(&fleet, vertex, &led).await;
                output.info(format_args!("peer {label} {}{after}", if kill { "killed" } else { "stopped" }));
            } else {
                output.info(format_args!("peer {label} was not running"));
            }
            report(&fleet, output).await
        }
        LocalCommand::Start { peer, dir } => {
            let mut fleet = open(&dir).await?;
            let vertex = fleet.vertex(&peer)?;
            let label = fleet.label(vertex);
            match fleet.start(vertex).await? {
                Started::Ready => {
                    output.info(format_args!("peer {label} is ready at {}", fleet.endpoint(vertex)));
                }
                Started::Replaced(_) => wait_until_restored(&fleet, &[vertex], output).await,
                Started::Waiting { running } => output.info(format_args!(
                    "peer {label} is running but not ready: it needs more of the {} peers, and {running} run",
                    fleet.cube().peers()
                )),
            }
            report(&fleet, output).await
        }
        LocalCommand::Add { count, dir } => resize(&dir, Resize::Add(count), output).await,
        LocalCommand::Remove { count, dir } => resize(&dir, Resize::Remove(count), output).await,
        LocalCommand::Clean { dir } => {
            let fleet = open(&dir).await?;
            let dir = fleet.dir().to_owned();
            fleet.clean()?;
            output.info(format_args!("removed the local hypercube in {}", dir.display()));
            Ok(())
        }
    }
}

async fn up(args: UpArgs, output: &Output) -> anyhow::Result<()> {
    let listen = args.tls_address();
    let UpArgs { dir: selected, peers, slots, replication, base_port, host, foreground, archive, .. } = args;
    let usage = archive.usage()?;
    let options = FleetOptions { peers, slots, replication, base_port, listen };
    let lifetime = if foreground { Lifetime::Attached } else { Lifetime::Detached };
    let dir = directory(&selected)?;
    let mut opened = Fleet::open_or_create(&dir, options, lifetime).await;
    if opened.is_err() && archive.restore && dir.join(RESTORE_MARK).exists() {
        // The peers of a restore that has not finished have nothing to keep, so the next one may have other options.
        let mut unfinished = open(&selected).await?;
        if !unfinished.is_bootstrapped() {
            unfinished.down(true).await?;
            unfinished.clean()?;
            opened = Fleet::open_or_create(&dir, options, lifetime).await;
        }
    }
    let mut fleet = opened?;
    if archive.restore && fleet.is_bootstrapped() {
        bail!(
            "{} holds a hypercube already; start it without --restore, or restore with another --dir and --base-port",
            dir.display()
        );
    }
    if !fleet.is_bootstrapped() {
        archive.guard_creation(fleet.dir())?;
    }
    archive.link_credentials(fleet.dir()).await?;
    if fleet.add_hosts(&host)? {
        output.info(format_args!(
            "the running peers accept {} after `hcube local down` and `hcube local up`",
            host.join(" and ")
        ));
    }
    let started = tokio::select! {
        started = fleet.up_with(usage.as_ref().map(|usage| (usage, output))) => started?,
        () = signals::interrupted() => {
            fleet.relock().await?;
            fleet.down(false).await?;
            bail!("interrupted; the peers were stopped");
        }
    };
    let replaced: Vec<Vertex> = started
        .iter()
        .filter_map(|started| if let Started::Replaced(vertex) = started { Some(*vertex) } else { None })
        .collect();
    if !replaced.is_empty() {
        wait_until_restored(&fleet, &replaced, output).await;
    }
    if usage.is_some() {
        let admins = fleet.admins(None)?;
        tokio::select! {
            finished = archive.finish(fleet.dir(), &admins, fleet.cluster_id(), output) => finished?,
            () = signals::interrupted() => bail!("interrupted; see `hcube archive status`"),
        }
    }
    match fleet.resize() {
        Some(PendingResize::Grow { .. }) => {
            output.info("a peer is still joining; continue with `hcube local add`")
        }
        Some(PendingResize::Shrink { .. }) => {
            output.info("a peer is still leaving; continue with `hcube local remove`")
        }
        None => {}
    }
    show(&fleet, output).await?;
    output.flush()?;
    let outdated = fleet.outdated_labels();
    if !outdated.is_empty() {
        output.info(format_args!(
            "peers {} still run another build of hcube; to restart them with this one, run `hcube local down` and \
             `hcube local up`",
            outdated.join(" ")
        ));
    }
    explain_selection(&fleet, selected.dir.as_deref(), output);
    explain_access(&fleet, output);
    if foreground { watch(fleet, output).await } else { Ok(()) }
}

/// Explains how the next commands find a hypercube in another directory than the usual one.
fn explain_selection(fleet: &Fleet, selected: Option<&Path>, output: &Output) {
    let variable = std::env::var_os("HCUBE_LOCAL_DIR");
    if selected.is_some() && selected != variable.as_ref().map(Path::new) {
        output
            .info(format_args!("for the next commands: export HCUBE_LOCAL_DIR={}", shell::word(fleet.dir())));
    }
}

/// Explains how clients connect to a hypercube with TLS.
fn explain_access(fleet: &Fleet, output: &Output) {
    let Connection { ca_file: Some(ca), .. } = fleet.connection() else {
        return output.info(format_args!("console: {}/console/", fleet.endpoint(Vertex(0))));
    };
    let dir = shell::word(fleet.dir());
    output.info(format_args!(
        "programs on this machine find address, certificate and token with HCUBE_DIR={dir}"
    ));
    let first = fleet.ports(Vertex(0)).client_listen;
    if !first.ip().is_loopback() {
        output.info(format_args!(
            "clients on other machines need a token and {}:\n  \
             hcube token create NAME --can publish,subscribe --topics 'NAME.*' --dir {dir} > token\n  \
             export HCUBE_ENDPOINT=https://{} HCUBE_CA_FILE=ca.crt HCUBE_TOKEN_FILE=token",
            ca.display(),
            fleet.client_address(Vertex(0)),
        ));
    }
}

/// Requested change of the number of peers.
#[derive(Debug, Clone, Copy)]
enum Resize {
    Add(u16),
    Remove(u16),
}

/// Adds or removes peers. Between steps, the directory is unlocked for other commands.
async fn resize(dir: &LocalDirArgs, resize: Resize, output: &Output) -> anyhow::Result<()> {
    let mut fleet = open(dir).await?;
    fleet.release();
    let _members_lock = ClusterDir::lock_members(fleet.dir()).await?;
    fleet.relock().await?;
    let before = fleet.resize();
    // The peer that leaves first may be stopped: the other replicas have its data.
    let last = fleet.label(Vertex(fleet.cube().peers() - 1));
    let stopped: Vec<String> = fleet.down_labels().into_iter().filter(|label| *label != last).collect();
    if matches!(resize, Resize::Remove(_)) && before.is_none() && !stopped.is_empty() {
        bail!(
            "{} stopped, and replicas may have to move there; first {}",
            if let [one] = &stopped[..] {
                format!("peer {one} is")
            } else {
                format!("peers {} are", stopped.join(" "))
            },
            how_to_start(&stopped)
        );
    }
    let (to, command) = match resize {
        Resize::Add(count) => (fleet.grow(count).await?, "hcube local add"),
        Resize::Remove(count) => (fleet.shrink(count)?, "hcube local remove"),
    };
    if before.is_some() && before == fleet.resize() {
        output.info(format_args!("continuing an interrupted command, to {}", counted(to.into(), "peer")));
    }
    let mut progress = Progress::new(output);
    loop {
        let outcome = fleet.step().await;
        fleet.release();
        match outcome? {
            StepOutcome::Finished => break,
            StepOutcome::Done(step) => progress.info(describe(&step)),
            StepOutcome::Waiting { goal, pending } => {
                progress.wait(&goal, pending);
                let (stopped, stalled) = (fleet.down_labels(), progress.stalled_for());
                let limit = if stopped.is_empty() { STALLED_FOR_GOOD } else { BLOCKED };
                if stalled >= limit {
                    let next =
                        if stopped.is_empty() { "run `hcube doctor`".into() } else { how_to_start(&stopped) };
                    bail!(
                        "nothing has moved for {} s while waiting for {goal}; {next}, then continue with `{command}`",
                        stalled.as_secs()
                    );
                }
                tokio::time::sleep(RESIZE_INTERVAL).await;
            }
        }
        fleet.relock().await?;
    }
    progress.end();
    output.info(format_args!("the hypercube has {} now", counted(fleet.cube().peers().into(), "peer")));
    report(&fleet, output).await
}

/// The command that starts these peers.
fn how_to_start(stopped: &[String]) -> String {
    match stopped {
        [one] => format!("start it with `hcube local start {one}`"),
        _ => "start them with `hcube local up`".into(),
    }
}

fn describe(step: &ResizeStep) -> String {
    match step {
        ResizeStep::Started(label) => format!("peer {label} started"),
        ResizeStep::Added(label) => format!("peer {label} is a member"),
        ResizeStep::Joined(label) => format!("peer {label} has received its replicas"),
        ResizeStep::Draining(label) => format!("peer {label} is draining"),
        ResizeStep::Removed(label) => format!("peer {label} removed, with its data"),
    }
}

/// Waits until peers with empty disks have received their replicas.
async fn wait_until_restored(fleet: &Fleet, vertices: &[Vertex], output: &Output) {
    for vertex in vertices {
        output.info(format_args!(
            "peer {} has an empty disk; restoring its replicas from the other peers",
            fleet.label(*vertex)
        ));
    }
    let mut progress = Progress::new(output);
    loop {
        match fleet.pending_slots(vertices).await {
            Ok(0) => break,
            Ok(pending) => {
                progress.wait("all slots to be fully replicated", pending);
                // Slots may have lost their majority together with the peers that are down.
                let stopped = fleet.down_labels();
                if progress.stalled_for() >= STALLED && !stopped.is_empty() {
                    progress.end();
                    return output.info(format_args!(
                        "{} cannot be restored while peers {} are stopped: {}",
                        counted(pending, "slot"),
                        stopped.join(" "),
                        how_to_start(&stopped)
                    ));
                }
            }
            Err(error) => progress.wait_for(&format!("a response: {error:#}")),
        }
        if progress.stalled_for() >= STALLED_FOR_GOOD {
            progress.end();
            return output.info("the replicas are still being restored: see `hcube cluster status --watch`");
        }
        tokio::time::sleep(RESIZE_INTERVAL).await;
    }
    progress.end();
    output.info("all slots are fully replicated");
}

/// Reports peers that exit, until the command is interrupted.
async fn watch(fleet: Fleet, output: &Output) -> anyhow::Result<()> {
    output.info("running; press Ctrl-C to stop the peers");
    // Unlock the directory, so that `local stop` and `local start` work from another terminal. Keep the children,
    // because the pipes to their stdin keep them alive.
    let dir = fleet.dir().to_owned();
    let mut children = fleet.into_children();
    let interrupted = signals::interrupted();
    tokio::pin!(interrupted);
    loop {
        tokio::select! {
            () = &mut interrupted => break,
            () = tokio::time::sleep(WATCH_INTERVAL) => {
                let mut ended = Vec::new();
                for (label, child) in &mut children {
                    if let Some(status) = child.try_wait()? {
                        output.info(format_args!("peer {label} exited: {status}"));
                        ended.push(label.clone());
                    }
                }
                children.retain(|label, _| !ended.contains(label));
            }
        }
    }
    output.info("stopping the peers");
    Fleet::open(&dir).await?.down(false).await?;
    Ok(())
}

/// Prints the resulting state as JSON. Text output has already described the change.
async fn report(fleet: &Fleet, output: &Output) -> anyhow::Result<()> {
    if output.is_json() { show(fleet, output).await } else { Ok(()) }
}

async fn show(fleet: &Fleet, output: &Output) -> anyhow::Result<()> {
    let mut peers = Vec::new();
    let deleted = fleet.without_data();
    for vertex in fleet.cube().vertices() {
        let process = fleet.running(vertex);
        let is_last = vertex.0 + 1 == fleet.cube().peers();
        let state = match process {
            None => "stopped",
            Some(_)
                if is_last && matches!(fleet.resize(), Some(PendingResize::Grow { joining: true, .. })) =>
            {
                "joining"
            }
            Some(_) if is_last && matches!(fleet.resize(), Some(PendingResize::Shrink { .. })) => "leaving",
            Some(_) if fleet.is_ready(vertex).await => "ready",
            Some(_) => "starting",
        };
        let ports = fleet.ports(vertex);
        peers.push(LocalPeerStatus {
            label: fleet.label(vertex),
            vertex,
            state,
            pid: process.map(|process| process.pid),
            endpoint: fleet.endpoint(vertex),
            peer_address: ports.peer.to_string(),
            admin_address: ports.admin.to_string(),
            data_deleted: deleted.contains(&vertex),
            log: fleet.log_file(vertex),
        });
    }
    let status = LocalStatus { dir: fleet.dir().to_owned(), cluster_id: fleet.cluster_id(), peers };
    for vertex in deleted {
        let (what, next_step) = (deleted_data(&fleet.label(vertex)), restore_command(fleet, vertex));
        output.info(format_args!("{what}: {next_step}"));
    }
    output.document(&status, |status| {
        let mut table = Table::new(["peer", "state", "pid", "endpoint", "log"]);
        for peer in &status.peers {
            let pid = peer.pid.map_or_else(|| "-".to_owned(), |pid| pid.to_string());
            let log = peer.log.display().to_string();
            table.row([peer.label.clone(), peer.state.to_owned(), pid, peer.endpoint.clone(), log]);
        }
        table
    })
}

/// Says that the data of a peer was deleted.
pub fn deleted_data(label: &str) -> String {
    format!("the data of peer {label} was deleted")
}

/// The command that restores deleted data from the other peers, or creates a new hypercube if there are none.
pub fn restore_command(fleet: &Fleet, vertex: Vertex) -> String {
    if fleet.without_data().len() == usize::from(fleet.cube().peers()) {
        return "hcube local up".to_owned();
    }
    let label = fleet.label(vertex);
    let stop = if fleet.running(vertex).is_some() {
        format!("hcube local stop {label} --kill && ")
    } else {
        String::new()
    };
    format!("{stop}hcube local start {label}")
}

/// The directory of this user's local hypercube.
pub fn default_dir() -> Option<PathBuf> {
    let dir = std::env::var_os("HCUBE_LOCAL_DIR").map(PathBuf::from);
    directory(&LocalDirArgs { dir }).ok()
}

/// This user's local hypercube, if there is one.
pub fn view_default() -> Option<Fleet> {
    Fleet::view(&default_dir()?).ok()
}

/// Opens the selected local hypercube.
pub async fn open(dir: &LocalDirArgs) -> anyhow::Result<Fleet> {
    Fleet::open(&directory(dir)?).await
}

/// The directory of the selected local hypercube.
pub fn directory(dir: &LocalDirArgs) -> anyhow::Result<PathBuf> {
    match &dir.dir {
        Some(dir) => Ok(dir.clone()),
        None => hcube_local::default_dir(|name| std::env::var_os(name).map(PathBuf::from)),
    }
}

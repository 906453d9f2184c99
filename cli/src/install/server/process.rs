//! Starts and stops the peer of this server: as a service of systemd, or as a child of this command.

use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use hcube_api::admin::PeerIdentity;
use hcube_cli_common::output::Output;
use hcube_cli_common::shell;
use hcube_process::ShutdownSignals;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, ChildStdin, Command};

use super::files::{ConfigDir, IDENTITY};
use super::peer::{OwnPeer, POLL};
use super::settings::Settings;

/// Name of the service in the packages.
const SERVICE: &str = "hcube";
/// Exists while systemd manages the machine, see sd_booted(3).
const SYSTEMD: &str = "/run/systemd/system";
/// Timeout for the first response. Opening 10 GiB takes less than 10 s.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A service that has ended more often cannot start.
const RESTARTS_MAX: u32 = 2;

/// What runs the peer.
#[derive(Debug)]
pub enum StartedPeer {
    /// A service, or a process that the user has started.
    Independent,
    /// A child of this command.
    Child {
        child: Box<Child>,
        /// The peer ends when this is closed. It is kept apart, because `Child::wait` would close it.
        _stdin: Option<ChildStdin>,
    },
}

/// Starts the peer, unless it runs, and waits for its identity. `is_changed`: whether its settings are newer than a
/// running process.
pub async fn start(
    peer: &OwnPeer,
    is_changed: bool,
    foreground: bool,
    output: &Output,
) -> anyhow::Result<(StartedPeer, PeerIdentity)> {
    let has_service = has_service(&peer.files);
    if let Ok(identity) = peer.identity().await {
        // Each running peer has this file. The peer of another server on this machine accepts the same token.
        anyhow::ensure!(
            has_service || !matches!(peer.settings.data_dir().join(IDENTITY).try_exists(), Ok(false)),
            "port {} belongs to a peer with another data directory than {}; stop that peer, or select other ports with \
             --base-port",
            peer.settings.client_listen()?.port(),
            peer.settings.data_dir().display()
        );
        anyhow::ensure!(
            !foreground,
            "the peer of this server runs already; repeat the command without --foreground"
        );
        if is_changed && !has_service {
            output.info("restart the peer of this server to apply its new settings");
        }
        if !is_changed || !has_service {
            return Ok((StartedPeer::Independent, identity));
        }
    } else if !(has_service && is_successful(&["is-active", SERVICE])) {
        check_ports(&peer.settings)?;
    }
    let mut process = StartedPeer::Independent;
    if foreground {
        process = spawn(&peer.settings)?;
    } else if has_service {
        output.info("starting the service hcube");
        systemctl(&["enable", SERVICE])?;
        systemctl(&["restart", SERVICE])?;
    } else {
        let reason = if !peer.files.is_default() {
            "the service hcube only reads /etc/hcube"
        } else if Path::new(SYSTEMD).exists() {
            "there is no service hcube: install the package of hcube"
        } else {
            "systemd does not run here"
        };
        bail!(
            "{reason}. Repeat the command with --foreground, or start the peer with `{}` and repeat the command",
            run_command(&peer.files)
        );
    }
    let identity = wait_for_identity(peer, &mut process).await?;
    Ok((process, identity))
}

async fn wait_for_identity(peer: &OwnPeer, process: &mut StartedPeer) -> anyhow::Result<PeerIdentity> {
    let begun = Instant::now();
    loop {
        let error = match peer.identity().await {
            Ok(identity) => return Ok(identity),
            Err(error) => error,
        };
        if let StartedPeer::Child { child, .. } = process
            && let Some(status) = child.try_wait()?
        {
            bail!("the peer has ended ({status}); its messages above say why");
        }
        if matches!(process, StartedPeer::Independent) && restarts() >= RESTARTS_MAX {
            bail!("the service hcube fails to start{}", last_log(&peer.files));
        }
        if begun.elapsed() >= START_TIMEOUT {
            return Err(error.context(format!(
                "the peer does not respond after {} s{}",
                START_TIMEOUT.as_secs(),
                last_log(&peer.files)
            )));
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Fails if another program uses a port of the peer.
fn check_ports(settings: &Settings) -> anyhow::Result<()> {
    for (address, purpose) in [
        (settings.client_listen()?, "clients"),
        (settings.peer_listen()?, "other servers"),
        (settings.admin_listen()?, "administration"),
    ] {
        match TcpListener::bind(address) {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => bail!(
                "port {} is in use, but this server needs it for {purpose}; stop the program that uses it (`ss -ltnp` lists \
                 all), or select other ports with --base-port",
                address.port()
            ),
            Err(error) => return Err(error).with_context(|| format!("cannot listen on {address}")),
        }
    }
    Ok(())
}

/// The command that runs the peer, with its settings only.
fn command(settings: &Settings) -> anyhow::Result<std::process::Command> {
    let program = std::env::current_exe().context("cannot find the program hcube")?;
    let mut command = std::process::Command::new(program);
    command.args(["node", "run"]);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("HCUBE_")) {
        command.env_remove(name);
    }
    command.envs(settings.variables());
    Ok(command)
}

fn spawn(settings: &Settings) -> anyhow::Result<StartedPeer> {
    let mut command = command(settings)?;
    // The peer ends if this process is killed.
    command.arg("--end-with-stdin").stdin(Stdio::piped());
    let mut child = Command::from(command).spawn().context("cannot start the peer")?;
    Ok(StartedPeer::Child { _stdin: child.stdin.take(), child: Box::new(child) })
}

/// The command that starts the peer without the service.
pub fn run_command(files: &ConfigDir) -> String {
    if files.is_default() {
        return "hcube server run".to_owned();
    }
    format!("hcube server run --config-dir {}", shell::word(files.dir()))
}

/// How users start the peer.
pub fn start_command(files: &ConfigDir) -> String {
    if has_service(files) { format!("systemctl start {SERVICE}") } else { run_command(files) }
}

/// How users stop the peer. `verb` is that of systemctl.
pub fn stop_advice(files: &ConfigDir, verb: &str) -> String {
    if has_service(files) {
        format!("stop the service (`systemctl {verb} {SERVICE}`)")
    } else {
        "stop the peer (Ctrl-C in its terminal)".to_owned()
    }
}

/// Runs the peer in place of this process.
pub fn replace_this_process(config_dir: &Path) -> anyhow::Result<()> {
    let settings = Settings::load_or_default(&ConfigDir::new(config_dir))?;
    Err(command(&settings)?.exec()).context("cannot start the peer")
}

impl StartedPeer {
    /// Waits for the end of a child, and passes on signals to it.
    pub async fn supervise(self, files: &ConfigDir, output: &Output) -> anyhow::Result<()> {
        let Self::Child { mut child, _stdin } = self else { return Ok(()) };
        let mut signals = ShutdownSignals::install()?;
        output.flush()?;
        output.info(format_args!(
            "the peer runs until you press Ctrl-C; start it again with `{}`",
            run_command(files)
        ));
        let status = tokio::select! {
            status = child.wait() => status?,
            _ = signals.recv() => {
                terminate(&child);
                child.wait().await?
            }
        };
        anyhow::ensure!(status.success(), "the peer has ended: {status}");
        Ok(())
    }
}

fn terminate(child: &Child) {
    let id = child.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw);
    if let Some(id) = id {
        // An error means that it has ended.
        let _ended = kill_process(id, Signal::TERM);
    }
}

/// Stops the service for good. Returns whether there is one.
pub fn stop_service(files: &ConfigDir) -> anyhow::Result<bool> {
    if !has_service(files) {
        return Ok(false);
    }
    systemctl(&["disable", SERVICE])?;
    systemctl(&["stop", SERVICE])?;
    Ok(true)
}

/// Stops the service, deletes its data with `clear`, and starts it again.
pub fn restart_service_after(clear: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    systemctl(&["stop", SERVICE])?;
    clear()?;
    systemctl(&["start", SERVICE])
}

/// Whether systemd manages this machine and has the service, and the service belongs to these files.
pub fn has_service(files: &ConfigDir) -> bool {
    files.is_default() && Path::new(SYSTEMD).exists() && is_successful(&["cat", SERVICE])
}

fn is_successful(arguments: &[&str]) -> bool {
    let output = std::process::Command::new("systemctl").args(arguments).stdin(Stdio::null()).output();
    output.is_ok_and(|output| output.status.success())
}

fn systemctl(arguments: &[&str]) -> anyhow::Result<()> {
    let output = std::process::Command::new("systemctl").args(arguments).stdin(Stdio::null()).output();
    let output = output.context("cannot run systemctl")?;
    let text = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "`systemctl {}` failed: {}", arguments.join(" "), text.trim());
    Ok(())
}

/// How often systemd has started the service again since this program started it.
fn restarts() -> u32 {
    let arguments = ["show", "--property", "NRestarts", "--value", SERVICE];
    let output = std::process::Command::new("systemctl").args(arguments).stdin(Stdio::null()).output();
    output.ok().and_then(|output| String::from_utf8_lossy(&output.stdout).trim().parse().ok()).unwrap_or(0)
}

/// The end of the service's log, as a part of an error.
fn last_log(files: &ConfigDir) -> String {
    if !has_service(files) {
        return String::new();
    }
    // Only lines of the peer, without those of systemd.
    let arguments = ["-u", SERVICE, "-t", SERVICE, "-n", "3", "-o", "cat", "--no-pager"];
    let log = std::process::Command::new("journalctl").args(arguments).stdin(Stdio::null()).output();
    let log = log.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default();
    format!("; the end of `journalctl -u {SERVICE}`:\n{log}\n")
}

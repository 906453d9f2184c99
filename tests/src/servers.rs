//! Servers for the tests of `hcube server`: containers with systemd, which get hcube only from its Debian package.
//!
//! They need root, and `systemd-nspawn`. Their network is not connected to any other.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::network::BridgedNetwork;
use crate::program::{self, CommandOutput, RunningCommand};
use crate::readme::root;
use crate::skip;
use crate::wait::{eventually, seconds};

/// Timeout of a command on a server. A server that joins waits up to 90 s for its messages.
const TIMEOUT: Duration = seconds(180);

/// Several servers in one network.
#[derive(Debug)]
pub struct TestServers {
    servers: Vec<Child>,
    network: BridgedNetwork,
    /// A directory for each server, and `hosts`, which is /etc/hosts of all.
    dir: tempfile::TempDir,
    package: tempfile::TempDir,
}

impl TestServers {
    /// Boots `server1` to `serverN` with the addresses 10.0.0.1 to 10.0.0.N. The package is in the working directory of their
    /// commands. Returns `None` if the test is skipped.
    pub fn boot(count: u8) -> Option<Self> {
        let network = BridgedNetwork::create()?;
        skip::set_up("systemd", Command::new("systemd-nspawn").arg("--version"))?;
        let dir = tempfile::Builder::new().prefix("hcube-servers-").tempdir().expect("a temporary directory");
        let mut servers = Self { servers: Vec::new(), network, dir, package: package() };
        servers.set_names((1..=count).map(|number| (number, address(0, number))));
        for number in 1..=count {
            servers.network.connect(number.into(), &format!("{}/16", address(0, number)));
            let server = servers.boot_one(number);
            servers.servers.push(server);
        }
        for number in 1..=count {
            servers.wait_until_booted(number);
        }
        Some(servers)
    }

    /// Like [`Self::boot`], and installs the package.
    pub fn with_hcube(count: u8) -> Option<Self> {
        let servers = Self::boot(count)?;
        for number in 1..=count {
            let _ = servers.run(number, "dpkg --install hcube_*.deb").ok();
        }
        Some(servers)
    }

    fn boot_one(&self, number: u8) -> Child {
        let dir = self.dir.path().join(format!("server{number}"));
        std::fs::create_dir(&dir).expect("the directory is new");
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "unshare", "--mount", "--propagation", "private"]);
        command.arg(root().join("tests/src/servers/boot"));
        command.args([self.network.namespace(number.into()), format!("server{number}")]);
        command.arg(dir).arg(self.dir.path().join("hosts")).arg(self.package.path());
        let log = std::fs::File::create(self.log(number)).expect("the directory is writable");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        command.spawn().unwrap_or_else(|error| panic!("cannot boot a server: {error}"))
    }

    /// Messages of the container.
    fn log(&self, number: u8) -> PathBuf {
        self.dir.path().join(format!("server{number}.log"))
    }

    fn wait_until_booted(&self, number: u8) {
        eventually("a server that has booted", seconds(60), || {
            self.first_process(number)?;
            let state = self.run(number, "systemctl is-system-running");
            // Services of this machine may not work in a container.
            ["running", "degraded"].contains(&state.stdout.trim()).then_some(())
        });
    }

    /// Reboots a server.
    pub fn reboot(&self, number: u8) {
        let before = self.first_process(number);
        let _ = self.run(number, "systemctl reboot");
        eventually("a server that has stopped", seconds(60), || {
            (self.first_process(number) != before).then_some(())
        });
        self.wait_until_booted(number);
    }

    /// Replaces the entries of /etc/hosts on all servers.
    pub fn set_names(&self, addresses: impl IntoIterator<Item = (u8, String)>) {
        let entries = addresses.into_iter().map(|(number, address)| format!("{address} server{number}\n"));
        let text = format!("127.0.0.1 localhost\n{}", entries.collect::<String>());
        // The same file, because it is mounted.
        std::fs::write(self.dir.path().join("hosts"), text).expect("the directory is writable");
    }

    /// Gives a server another address.
    pub fn set_address(&self, number: u8, address: &str) {
        self.network.set_address(number.into(), &format!("{address}/16"));
    }

    /// The PID of systemd on a server, `None` while it is down.
    fn first_process(&self, number: u8) -> Option<u32> {
        let container = first_child(self.servers[usize::from(number) - 1].id())?;
        let first = first_child(container)?;
        // At the start, systemd-nspawn has other children.
        let namespace = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/pid")).ok();
        (namespace(&first.to_string())? != namespace("self")?).then_some(first)
    }

    /// A shell on a server, as root and with the usual environment.
    fn shell(&self, number: u8, script: &str) -> Command {
        let first = self.first_process(number).unwrap_or_else(|| panic!("server{number} is down"));
        let mut command = Command::new("nsenter");
        command.args(["--all", "--target", &first.to_string(), "--wdns=/packages"]);
        command.args(["bash", "-euo", "pipefail", "-c", script]).stdin(Stdio::null());
        command.env_clear().envs([("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"), ("HOME", "/root")]);
        command
    }

    /// Prints what the container and the service have logged.
    fn print_log(&self, number: u8) {
        use std::io::Write as _;
        let mut log = std::fs::read(self.log(number)).unwrap_or_default();
        if self.first_process(number).is_some() {
            let service = self.shell(number, "journalctl -u hcube -o cat -n 30 --no-pager").output();
            log.extend(service.map(|output| output.stdout).unwrap_or_default());
        }
        // There is nowhere to report that stderr is closed.
        let _ = writeln!(std::io::stderr(), "=== server{number}\n{}", String::from_utf8_lossy(&log));
    }

    /// Starts commands on a server.
    pub fn start(&self, number: u8, script: &str) -> RunningCommand {
        RunningCommand::start(self.shell(number, script))
    }

    /// Runs commands on a server to their end.
    pub fn run(&self, number: u8, script: &str) -> CommandOutput {
        self.start(number, script).finish(TIMEOUT)
    }
}

impl Drop for TestServers {
    fn drop(&mut self) {
        for number in 1..=u8::try_from(self.servers.len()).unwrap_or_default() {
            if std::thread::panicking() {
                self.print_log(number);
            }
            if self.first_process(number).is_some() {
                // Like a power failure.
                let _ = self.run(number, "poweroff --force --force --no-sync");
            } else {
                let _ = self.servers[usize::from(number) - 1].kill();
            }
        }
        for server in &mut self.servers {
            let _ = server.wait();
        }
    }
}

/// An address in the network of the servers.
pub fn address(subnet: u8, number: u8) -> String {
    format!("10.0.{subnet}.{number}")
}

/// A directory with the Debian package of the program under test.
fn package() -> tempfile::TempDir {
    let dir = tempfile::Builder::new().prefix("hcube-packages-").tempdir().expect("a temporary directory");
    let mut build = Command::new(root().join("deploy/packages/build"));
    build.args(["--no-images", "--program"]).arg(program::hcube()).arg(dir.path());
    let _ = program::run(build).ok();
    dir
}

fn first_child(process: u32) -> Option<u32> {
    let children = PathBuf::from(format!("/proc/{process}/task/{process}/children"));
    std::fs::read_to_string(children).ok()?.split_whitespace().next()?.parse().ok()
}

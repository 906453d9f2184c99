//! Server processes, identified by process id.

use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use std::{fs, path::Path};

use anyhow::{Context as _, Result, bail, ensure};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// Time limit for the end of a killed process.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Part of the names of the compiler threads of a JVM, which the kernel cuts to 15 bytes.
const COMPILER_THREAD: &str = " CompilerThre";

/// A server process, killed on drop.
#[derive(Debug)]
pub struct ServerProcess {
    pub pid: u32,
    // A pidfd, which stays valid if the process id is reused.
    handle: OwnedFd,
    /// Set if this process has to reap it.
    child: Option<Mutex<Child>>,
}

impl ServerProcess {
    /// Attaches to a process started by another program.
    pub fn of(pid: u32) -> Result<Self> {
        let raw = i32::try_from(pid).ok().and_then(Pid::from_raw).context("a process id is positive")?;
        let handle =
            pidfd_open(raw, PidfdFlags::empty()).with_context(|| format!("process {pid} is gone"))?;
        Ok(Self { pid, handle, child: None })
    }

    /// Starts a process with stdout and stderr redirected to a file.
    pub fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let out = fs::File::create(log)?;
        command.stdin(Stdio::null()).stdout(out.try_clone()?).stderr(out);
        let child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;
        let mut server = Self::of(child.id())?;
        server.child = Some(Mutex::new(child));
        Ok(server)
    }

    /// Resident memory in bytes.
    pub fn resident_bytes(&self) -> Result<u64> {
        let text = fs::read_to_string(format!("/proc/{}/status", self.pid))?;
        let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
        let kib = line.and_then(|rest| rest.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok());
        Ok(kib.context("a process has VmRSS (proc(5))")? * 1024)
    }

    /// User and system time so far, in seconds.
    pub fn processor_seconds(&self) -> Result<f64> {
        seconds_in_stat(&fs::read_to_string(format!("/proc/{}/stat", self.pid))?).context("proc(5)")
    }

    /// The part of that time which the JIT compilers of a JVM have used. Zero for other programs.
    fn compiler_seconds(&self) -> f64 {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid)).into_iter().flatten().flatten();
        let stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
        stats.filter(|stat| stat.contains(COMPILER_THREAD)).filter_map(|stat| seconds_in_stat(&stat)).sum()
    }

    /// Sends SIGKILL and waits for the end.
    pub fn kill(&self) -> Result<()> {
        // An error means that the process has ended already.
        let _ = pidfd_send_signal(&self.handle, Signal::KILL);
        let began = Instant::now();
        while !self.has_ended() {
            ensure!(began.elapsed() < TIMEOUT, "process {} does not end", self.pid);
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    pub fn has_ended(&self) -> bool {
        if let Some(child) = &self.child {
            let mut child = child.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
            return !matches!(child.try_wait(), Ok(None));
        }
        let mut ends = [PollFd::new(&self.handle, PollFlags::IN)];
        poll(&mut ends, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })).is_ok_and(|ready| ready > 0)
    }
}

/// User and system time in the `stat` file of a process or thread (proc(5)).
fn seconds_in_stat(stat: &str) -> Option<f64> {
    let fields = stat.rsplit_once(") ")?.1.split(' ');
    let ticks: f64 = fields.skip(11).take(2).filter_map(|field| field.parse::<f64>().ok()).sum();
    Some(ticks / 100.0)
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}

/// The servers of a system, in the order of their numbers.
#[derive(Debug, Default)]
pub struct Servers(pub Vec<ServerProcess>);

impl Servers {
    /// Resident memory of each server, in bytes.
    pub fn resident_bytes(&self) -> Result<Vec<u64>> {
        self.0.iter().map(ServerProcess::resident_bytes).collect()
    }

    /// CPU time of all servers so far, in seconds.
    pub fn processor_seconds(&self) -> Result<f64> {
        self.0.iter().map(ServerProcess::processor_seconds).sum()
    }

    /// CPU time of their JIT compilers so far, in seconds.
    fn compiler_seconds(&self) -> f64 {
        self.0.iter().map(ServerProcess::compiler_seconds).sum()
    }

    /// Fails with the end of the log if a server has ended.
    pub fn check(&self, log_of: impl Fn(usize) -> std::path::PathBuf) -> Result<()> {
        for (number, server) in self.0.iter().enumerate() {
            if server.has_ended() {
                let log = log_of(number);
                let text = fs::read_to_string(&log).unwrap_or_default();
                let lines: Vec<&str> = text.lines().collect();
                let end = lines[lines.len().saturating_sub(8)..].join("\n");
                bail!("server {number} has ended; its log says:\n{end}");
            }
        }
        Ok(())
    }
}

/// Repeats a load until the JIT compilers of the servers are almost idle.
pub struct WarmUp<'s> {
    servers: &'s Servers,
    began: Instant,
    /// The start of the current cycle, and the CPU time of the compilers before it.
    cycle: Option<(Instant, f64)>,
}

impl<'s> WarmUp<'s> {
    /// The part of one core that all compilers together may use in the last cycle.
    const SHARE_MAX: f64 = 0.03;
    const TIMEOUT: Duration = Duration::from_secs(900);

    pub fn begin(servers: &'s Servers) -> Self {
        Self { servers, began: Instant::now(), cycle: None }
    }

    /// Call it before each cycle of the load.
    pub fn is_complete(&mut self) -> Result<bool> {
        ensure!(self.began.elapsed() < Self::TIMEOUT, "the servers still compile after {:?}", Self::TIMEOUT);
        let spent = self.servers.compiler_seconds();
        let last = self.cycle.replace((Instant::now(), spent));
        Ok(last
            .is_some_and(|(began, before)| spent - before <= Self::SHARE_MAX * began.elapsed().as_secs_f64()))
    }
}

/// Finds unused ports.
pub fn free_ports(count: usize) -> Result<Vec<u16>> {
    // Keep all of them bound until the end, so that they differ.
    let held: Vec<TcpListener> =
        (0..count).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0))).collect::<std::io::Result<_>>()?;
    held.iter().map(|listener| Ok(listener.local_addr()?.port())).collect()
}

pub fn is_free(port: u16) -> bool {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_server_has_ended() {
        let dir = tempfile::tempdir().unwrap();
        let server = ServerProcess::start(Command::new("sleep").arg("60"), &dir.path().join("log")).unwrap();
        assert!(!server.has_ended() && server.resident_bytes().unwrap() > 0);
        let pid = server.pid;
        drop(server);
        assert!(ServerProcess::of(pid).is_err());
    }

    #[test]
    fn free_ports_differ() {
        let mut ports = free_ports(8).unwrap();
        ports.sort_unstable();
        ports.dedup();
        assert_eq!(ports.len(), 8);
    }
}

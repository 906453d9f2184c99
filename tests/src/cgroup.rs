//! A control group with little memory, like that of a container.

use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::skip::skip_or_fail;

/// The group and its limit, until this is dropped. Its processes have to end before.
#[derive(Debug)]
pub struct SmallMemory {
    dir: PathBuf,
    /// The group of this process.
    own: PathBuf,
    /// The file with the number of processes that the kernel has killed.
    events: &'static str,
}

impl SmallMemory {
    /// Returns `None` if the test is skipped.
    pub fn new(mib: u64) -> Option<Self> {
        match Self::create(mib) {
            Ok(group) => Some(group),
            Err(error) => {
                skip_or_fail("cgroup", &format!("cannot create a control group with a memory limit: {error}"))
            }
        }
    }

    fn create(mib: u64) -> io::Result<Self> {
        let name = format!("hcube-tests-{}", std::process::id());
        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let path = |controller: &str| {
            let mut lines = groups.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
            lines.find(|(controllers, _)| controllers.split(',').any(|found| found == controller))
        };
        let (mount, (_, path), limit, events) = match path("memory") {
            Some(path) => {
                (Path::new("/sys/fs/cgroup/memory"), path, "memory.limit_in_bytes", "memory.oom_control")
            }
            None => (
                Path::new("/sys/fs/cgroup"),
                path("").ok_or(io::ErrorKind::Unsupported)?,
                "memory.max",
                "memory.events",
            ),
        };
        let dir = mount.join(name);
        fs::create_dir(&dir)?;
        let own = mount.join(path.trim_start_matches('/'));
        // In a container, the path can be that of the host.
        let own = if own.join("cgroup.procs").exists() { own } else { mount.to_owned() };
        let group = Self { dir, own, events };
        fs::write(group.dir.join(limit), (mib << 20).to_string())?;
        // Only version 2 has this file, and only with swap.
        let _ = fs::write(group.dir.join("memory.swap.max"), "0");
        Ok(group)
    }

    /// Runs a function. The processes that it starts belong to the group.
    ///
    /// # Panics
    /// If the kernel does not allow it.
    pub fn contain<T>(&self, run: impl FnOnce() -> T) -> T {
        // The number 0 stands for this process.
        fs::write(self.dir.join("cgroup.procs"), "0").expect("a process can enter the group");
        let result = run();
        fs::write(self.own.join("cgroup.procs"), "0").expect("a process can leave the group");
        result
    }

    /// How many processes the kernel has killed because the memory was used up.
    ///
    /// # Panics
    /// If the kernel does not say it.
    pub fn kills(&self) -> u64 {
        let events = fs::read_to_string(self.dir.join(self.events)).expect("the group has events");
        let kills = events.lines().find_map(|line| line.strip_prefix("oom_kill "));
        kills.and_then(|count| count.parse().ok()).expect("the group counts the killed processes")
    }
}

impl Drop for SmallMemory {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.dir);
    }
}

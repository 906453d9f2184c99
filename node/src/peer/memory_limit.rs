//! The memory that the process may use: the limits of its cgroups, or else the memory of the machine.

use std::fs;
use std::path::Path;

/// Where each version of cgroups is mounted, and the file with the limit of a cgroup.
const V1: (&str, &str) = ("/sys/fs/cgroup/memory", "memory.limit_in_bytes");
const V2: (&str, &str) = ("/sys/fs/cgroup", "memory.max");

/// Returns the limit in bytes, or `None` if the system does not tell.
pub(crate) fn read() -> Option<usize> {
    lowest_limit(|path| fs::read_to_string(path).ok())
}

/// Finds the lowest limit. `read` returns the content of a file.
fn lowest_limit(read: impl Fn(&Path) -> Option<String>) -> Option<usize> {
    let memory = read(Path::new("/proc/meminfo")).and_then(|text| machine_bytes(&text));
    let mut limits: Vec<usize> = memory.into_iter().collect();
    // A line is `ID:CONTROLLERS:PATH`. Version 2 has no controllers there.
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else { continue };
        let (mount, file) = match controllers {
            "" => V2,
            _ if controllers.split(',').any(|controller| controller == "memory") => V1,
            _ => continue,
        };
        // The limits of parents count as well. The last one is the mount itself, which is the cgroup of the container even if
        // the path is that of the host.
        for parent in Path::new(path.trim_start_matches('/')).ancestors() {
            // Without a limit, the text is `max`.
            let limit = read(&Path::new(mount).join(parent).join(file));
            limits.extend(limit.and_then(|text| text.trim().parse::<usize>().ok()));
        }
    }
    limits.into_iter().min()
}

/// Parses `MemTotal` of /proc/meminfo, which is in KiB.
fn machine_bytes(meminfo: &str) -> Option<usize> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(total.trim().strip_suffix("kB")?.trim().parse::<usize>().ok()? << 10)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::config::Secret;
    use crate::{Config, server};

    const MEMINFO: (&str, &str) = ("/proc/meminfo", "MemTotal:    4194304 kB\nMemFree:    7 kB\n");

    fn limit_mib(files: &[(&str, &str)]) -> Option<usize> {
        let read = |path: &Path| {
            let file = files.iter().chain([&MEMINFO]).find(|(name, _)| Path::new(name) == path);
            file.map(|(_, text)| (*text).to_owned())
        };
        lowest_limit(read).map(|bytes| bytes >> 20)
    }

    #[test]
    fn the_lowest_limit_of_all_parents_counts() {
        let cgroup = ("/proc/self/cgroup", "0::/system.slice/hcube.service\n");
        let own = |text| ("/sys/fs/cgroup/system.slice/hcube.service/memory.max", text);
        let parent = |text| ("/sys/fs/cgroup/system.slice/memory.max", text);
        assert_eq!(limit_mib(&[cgroup]), Some(4096), "the memory of the machine");
        assert_eq!(limit_mib(&[cgroup, own("max\n"), parent("max\n")]), Some(4096));
        assert_eq!(limit_mib(&[cgroup, own("1073741824\n"), parent("max\n")]), Some(1024));
        assert_eq!(limit_mib(&[cgroup, own("1073741824\n"), parent("268435456\n")]), Some(256));
    }

    #[test]
    fn the_limit_of_a_container_is_found() {
        let limit = ("/sys/fs/cgroup/memory.max", "268435456\n");
        for path in ["0::/\n", "0::/kubepods.slice/kubepods-pod7.slice/cri-1.scope\n", "0::/../other\n"] {
            assert_eq!(limit_mib(&[("/proc/self/cgroup", path), limit]), Some(256), "{path}");
        }
    }

    #[test]
    fn the_buffers_of_a_small_container_leave_room_for_the_rest() {
        let memory = 256 << 20;
        let secret = Secret::new(b"0123456789abcdef").unwrap();
        let node = Config::new("", secret.clone(), secret).fit_memory(memory);
        let http = server::Config::default().fit_memory(memory);
        let of_clients = http.body_bytes_max + http.response_bytes_max + http.chunk_bytes_max;
        assert!(of_clients + node.request_bytes_max + 2 * node.link_bytes_max < memory / 2);
        assert!(node.check().is_ok());
    }

    #[test]
    fn version_1_has_other_files() {
        let cgroup = "12:cpu,cpuacct:/a\n4:memory:/docker/7\n1:name=systemd:/a\n0::/\n";
        let unlimited = "9223372036854771712\n";
        let files = [
            ("/proc/self/cgroup", cgroup),
            ("/sys/fs/cgroup/memory/docker/7/memory.limit_in_bytes", "536870912\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", unlimited),
        ];
        assert_eq!(limit_mib(&files), Some(512));
        assert_eq!(limit_mib(&[files[0], files[2]]), Some(4096));
    }
}

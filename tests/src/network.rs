//! Network namespaces that are connected by a bridge, which has a namespace of its own. The packet filters of this machine
//! therefore have no effect. Creating them needs root.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use crate::skip;

/// Namespaces with one interface each, `eth0`. Dropping this deletes them.
#[derive(Debug)]
pub struct BridgedNetwork {
    /// Differs between the networks of a process.
    pub number: u16,
    connected: Vec<u16>,
}

impl BridgedNetwork {
    /// Creates a network without members. Returns `None` if the test is skipped.
    pub fn create() -> Option<Self> {
        static NEXT: AtomicU16 = AtomicU16::new(0);
        let network = Self { number: NEXT.fetch_add(1, Ordering::Relaxed), connected: Vec::new() };
        let bridge = network.bridge();
        let steps: [&[&str]; 3] = [
            &["netns", "add", &bridge],
            &["-n", &bridge, "link", "add", "bridge", "type", "bridge"],
            &["-n", &bridge, "link", "set", "bridge", "up"],
        ];
        for step in steps {
            skip::set_up("netns", Command::new("ip").args(step))?;
        }
        Some(network)
    }

    /// Part of all names, unique on this machine.
    pub fn tag(&self) -> String {
        format!("{:x}-{}", std::process::id(), self.number)
    }

    /// The namespace of the bridge.
    pub fn bridge(&self) -> String {
        format!("hcube-{}-bridge", self.tag())
    }

    /// The namespace of a member.
    pub fn namespace(&self, member: u16) -> String {
        format!("hcube-{}-{member}", self.tag())
    }

    /// Creates the namespace of a member, with an address such as `10.0.0.1/24`.
    pub fn connect(&mut self, member: u16, address: &str) {
        let (namespace, bridge, port) = (self.namespace(member), self.bridge(), format!("port{member}"));
        self.connected.push(member);
        let steps: [&[&str]; 5] = [
            &["netns", "add", &namespace],
            &[
                "-n", &namespace, "link", "add", "eth0", "type", "veth", "peer", "name", &port, "netns",
                &bridge,
            ],
            &["-n", &bridge, "link", "set", &port, "master", "bridge", "up"],
            &["-n", &namespace, "link", "set", "lo", "up"],
            &["-n", &namespace, "link", "set", "eth0", "up"],
        ];
        for step in steps {
            assert!(ip(step), "ip {step:?}");
        }
        assert!(add_address(&["-n", &namespace], address, "eth0"), "cannot add {address}");
    }

    /// Replaces the address of a member.
    pub fn set_address(&self, member: u16, address: &str) {
        let place = ["-n", &self.namespace(member)];
        let is_removed = ip(&[&place[..], &["addr", "flush", "dev", "eth0", "scope", "global"]].concat());
        assert!(is_removed && add_address(&place, address, "eth0"), "cannot change the address to {address}");
    }
}

impl Drop for BridgedNetwork {
    fn drop(&mut self) {
        for member in &self.connected {
            ip(&["netns", "del", &self.namespace(*member)]);
        }
        ip(&["netns", "del", &self.bridge()]);
    }
}

/// Adds an address with its prefix length to an interface. `place` selects a namespace.
pub(crate) fn add_address(place: &[&str], address: &str, interface: &str) -> bool {
    // Otherwise, IPv6 addresses are only usable after a search for duplicates.
    let options: &[&str] = if address.contains(':') { &["nodad"] } else { &[] };
    ip(&[place, &["addr", "add", address, "dev", interface], options].concat())
}

/// Runs `ip` and returns whether it succeeded.
pub(crate) fn ip(arguments: &[&str]) -> bool {
    let status = Command::new("ip").args(arguments).stdout(Stdio::null()).stderr(Stdio::null()).status();
    status.is_ok_and(|status| status.success())
}

//! Faults that make a peer ill without ending it.

use std::io::{BufRead as _, BufReader};
use std::marker::PhantomData;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use super::NetnsCluster;

/// What is wrong with a peer. The faults of disks need [`NetnsCluster::up_with_disks`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerFault {
    DiskHangs,
    /// A write takes up to half a second.
    DiskSlow,
    /// It receives nothing from the peer at this vertex.
    OneLink(u16),
    /// It receives packets of clients only.
    NoPeers,
    /// It loses a quarter of the packets from other peers.
    PacketLoss,
    /// It loses those with more than 1,400 bytes.
    LargePacketsLost,
    /// It receives nothing.
    Gone,
}

/// A fault that lasts until this is dropped.
///
/// A shell ends the fault when its input closes. So a killed test leaves no frozen disk, whose peer could not be killed.
#[derive(Debug)]
pub struct InjectedFault<'c>(Child, PhantomData<&'c NetnsCluster>);

impl NetnsCluster {
    #[must_use]
    pub fn inject(&self, vertex: u16, fault: PeerFault) -> InjectedFault<'_> {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.network.namespace(vertex), "bash", "-ec"]);
        let drop_packets = |matching: &str| {
            let table = format!(
                "table ip fault {{ chain input {{ type filter hook input priority 0; {matching} drop; }}; }}"
            );
            format!("nft '{table}'; trap 'nft delete table ip fault' EXIT; echo; cat")
        };
        let freeze = |then: &str| {
            let disk = self.disks.get(usize::from(vertex)).expect("a disk of its own").path().display();
            format!(r#"disk='{disk}'; fsfreeze -f "$disk"; trap 'fsfreeze -u "$disk"' EXIT; echo; {then}"#)
        };
        let of_peers = format!("ip saddr != {}", self.host_address(254));
        command.arg(match fault {
            PeerFault::DiskHangs => freeze("cat"),
            PeerFault::DiskSlow => {
                freeze(r#"while read -rt 0.5 || (($? > 128)); do fsfreeze -u "$disk"; sleep 0.02; fsfreeze -f "$disk"; done"#)
            }
            PeerFault::OneLink(other) => drop_packets(&format!("ip saddr {}", self.address(other))),
            PeerFault::NoPeers => drop_packets(&of_peers),
            PeerFault::PacketLoss => drop_packets(&format!("{of_peers} numgen random mod 100 < 25")),
            PeerFault::LargePacketsLost => drop_packets(&format!("{of_peers} meta length > 1400")),
            PeerFault::Gone => drop_packets(""),
        });
        let mut shell =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).spawn().expect("a shell");
        let output = shell.stdout.take().expect("stdout is piped");
        let injected = InjectedFault(shell, PhantomData);
        assert!(BufReader::new(output).lines().next().is_some(), "cannot inject {fault:?}");
        injected
    }
}

impl Drop for InjectedFault<'_> {
    fn drop(&mut self) {
        // Waiting closes the input.
        let has_ended = self.0.wait().is_ok_and(|status| status.success());
        assert!(has_ended || std::thread::panicking(), "cannot end the fault");
    }
}

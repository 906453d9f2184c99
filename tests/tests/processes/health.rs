//! Each fault, with the findings of `hcube doctor` and the alerts that it causes. It causes no others, and all end with it.

mod expectation;
mod files;
mod local;
mod network;

use hcube_tests::PeerFault;

/// A finding is its cause with its peers. An alert is its name without `Hypercube`, with labels that it must have.
macro_rules! table {
    ($($name:ident: $fault:expr => $findings:expr, $alerts:expr;)*) => {
        $(#[test]
        fn $name() {
            $fault(expectation::Expected { findings: &$findings, alerts: &$alerts });
        })*
    };
}

table! {
    local_peer_killed: local::kill_one
        => ["peer-down 01", "under-replicated"], ["PeerDown peer='01'", "SlotsUnderReplicated"];
    local_peer_paused: local::pause_one
        => ["peer-down 01", "under-replicated"], ["PeerDown peer='01'", "SlotsUnderReplicated"];
    local_two_of_eight_killed: local::kill_two_of_eight
        => ["peer-down 000", "peer-down 001", "majority-down", "under-replicated"],
           ["PeerDown peer='000'", "PeerDown peer='001'", "GroupsWithoutLeader", "SlotsUnderReplicated"];
    local_all_killed: local::kill_all
        => ["endpoint"], ["Down"];
    local_disk_almost_full: local::shrink_disk
        => ["disk-almost-full 01"], ["DiskAlmostFull peer='01'"];
    local_disk_full: local::fill_disk
        => ["disk-full 01"], ["DiskFull pod='1'"];
    local_message_rejected: local::reject_message
        => ["groups"], ["GroupDeadMessages topic='t',group='g'"];
    local_copy_damaged: files::damage_one_copy
        => ["damage-repaired 01"], ["DamageFound pod='1'"];
    local_last_copy_damaged: files::damage_last_copy
        => ["messages-lost", "damage-repaired 0"], ["MessagesLost topic='t',partition='0'", "DamageFound"];
    local_last_log_damaged: files::damage_last_log
        => ["log-lost 0", "no-leader"], ["LogLost", "GroupsWithoutLeader", "DamageFound"];
    local_archive_unmounted: files::unmount_archive
        => ["archive-failing"], ["ArchiveFailing"];
    network_disk_hangs: network::inject(PeerFault::DiskHangs)
        => ["disk-stalled 000"], ["DiskStalled peer='000'"];
    network_disk_slow: network::inject(PeerFault::DiskSlow)
        => ["disk-slow 000"], ["DiskSlow peer='000'"];
    network_link_cut: network::inject(PeerFault::OneLink(1))
        => ["link-down 000 001"], ["LinkDown peer='000',other_peer='001'"];
    network_only_clients: network::inject(PeerFault::NoPeers)
        => ["peer-cut-off 000", "under-replicated"], ["PeerCutOff peer='000'", "SlotsUnderReplicated"];
    network_large_packets_lost: network::inject(PeerFault::LargePacketsLost)
        => ["peer-cut-off 000", "under-replicated"], ["PeerCutOff peer='000'", "SlotsUnderReplicated"];
    network_packet_loss: network::inject(PeerFault::PacketLoss)
        => ["packet-loss 000"], ["PacketLoss peer='000'"];
    network_peer_gone: network::inject(PeerFault::Gone)
        => ["peer-down 000", "under-replicated"], ["PeerDown peer='000'", "SlotsUnderReplicated"];
}

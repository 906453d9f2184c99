//! One of five peers is ill, but runs. Its leaderships leave and return, and clients of both protocols go on meanwhile.
//!
//! The delays are printed, not checked. `HCUBE_ILL_PEER` chooses another vertex than 0, where clients begin.

use hcube_tests::{NetnsCluster, PeerFault, SteadyTraffic, eventually, seconds};

const PEERS: u16 = 5;

fn ill_peer() -> u16 {
    std::env::var("HCUBE_ILL_PEER").map_or(0, |vertex| vertex.parse().unwrap())
}

/// The number of partitions that a peer leads. `None` while one has no leader.
fn led_by(cluster: &NetnsCluster, vertex: u16) -> Option<usize> {
    std::thread::sleep(seconds(1) / 4);
    let topic = cluster.get((vertex + 2) % PEERS, "/v1/topics/own").ok()?.json();
    let partitions = topic["partitions"].as_array()?.iter();
    partitions
        .map(|partition| Some(usize::from(partition["leader"].as_str()? == format!("{vertex:03b}"))))
        .sum()
}

#[allow(clippy::print_stdout, reason = "clippy only excuses functions marked as tests")]
fn overcomes(fault: PeerFault) {
    let Some(cluster) = NetnsCluster::up_with_disks(PEERS) else { return };
    let ill = ill_peer();
    let clients = [SteadyTraffic::start(&cluster, "own"), SteadyTraffic::start_with_kcat(&cluster, "kafka")];
    let progress = || clients.each_ref().map(SteadyTraffic::wait_for_progress);
    let leads = || eventually("leaderships", seconds(180), || led_by(&cluster, ill).filter(|led| *led > 0));
    leads();

    let injected = cluster.inject(ill, fault);
    progress();
    if !matches!(fault, PeerFault::OneLink(_)) {
        eventually("other leaders", seconds(180), || led_by(&cluster, ill).filter(|led| *led == 0));
    }
    progress();
    let later = progress();
    drop(injected);

    leads();
    let longest = clients.map(SteadyTraffic::finish);
    println!("{fault:?} at {ill}, with hcube and kcat: longest delays {longest:.1?}, later {later:.1?}");
}

#[test]
fn a_disk_hangs() {
    overcomes(PeerFault::DiskHangs);
}

#[test]
fn a_disk_is_slow() {
    overcomes(PeerFault::DiskSlow);
}

#[test]
fn one_link_is_cut() {
    overcomes(PeerFault::OneLink((ill_peer() + 1) % PEERS));
}

#[test]
fn a_peer_reaches_only_clients() {
    overcomes(PeerFault::NoPeers);
}

#[test]
fn a_peer_loses_packets() {
    overcomes(PeerFault::PacketLoss);
}

#[test]
fn large_packets_vanish() {
    overcomes(PeerFault::LargePacketsLost);
}

#[test]
fn a_peer_vanishes_in_silence() {
    overcomes(PeerFault::Gone);
}

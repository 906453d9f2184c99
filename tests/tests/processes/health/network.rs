//! The faults of peers with a network and a disk of their own.

use hcube_tests::{NetnsCluster, PeerFault, SteadyTraffic};

use super::expectation::Expected;

/// The ill peer is the first endpoint of `hcube doctor`.
pub fn inject(fault: PeerFault) -> impl FnOnce(Expected) {
    move |expected| {
        let Some(cluster) = NetnsCluster::up_with_disks(5) else { return };
        let _traffic = SteadyTraffic::start(&cluster, "t");
        expected.around(&cluster.endpoints(), || cluster.inject(0, fault), drop);
    }
}

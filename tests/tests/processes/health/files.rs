//! Damaged and missing files. Each test of damage ends with a restart, because the advice after a repair lasts until then.

use hcube_tests::LocalCluster;

use super::expectation::Expected;
use crate::damage::{administer, cluster_with_messages, damage};

fn restart(cluster: &LocalCluster) {
    let _ = administer(cluster, &["cluster", "scrub"]).ok();
    cluster.stop_all(false);
    cluster.start_all();
}

pub fn damage_one_copy(expected: Expected) {
    let cluster = cluster_with_messages(3);
    let inject = || {
        damage(&cluster, 1, "log", 5, 0);
        administer(&cluster, &["cluster", "scrub"]).ok()
    };
    expected.around(&cluster.endpoints(), inject, |_| restart(&cluster));
}

pub fn damage_last_copy(expected: Expected) {
    let cluster = cluster_with_messages(1);
    let inject = || {
        // The peer still has the message in memory, and saves it in a sorted file.
        damage(&cluster, 0, "log", 5, 0);
        let _ = administer(&cluster, &["cluster", "scrub"]).ok();
        damage(&cluster, 0, "sorted", 5, 0);
        administer(&cluster, &["cluster", "scrub"]).expect_code(1)
    };
    expected.around(&cluster.endpoints(), inject, |_| {
        let _ = administer(&cluster, &["topic", "skip-lost", "t", "--partition", "0", "--yes"]).ok();
        restart(&cluster);
    });
}

pub fn damage_last_log(expected: Expected) {
    let cluster = cluster_with_messages(1);
    let inject = || {
        cluster.stop_all(false);
        damage(&cluster, 0, "log", 20, 0);
        cluster.start_all();
    };
    expected.around(&cluster.endpoints(), inject, |()| {
        let _ = administer(&cluster, &["cluster", "scrub", "--accept-data-loss"]).ok();
        restart(&cluster);
    });
}

pub fn unmount_archive(expected: Expected) {
    let cluster = cluster_with_messages(3);
    let [archive, away] = ["archive", "away"].map(|name| cluster.dir().join(name));
    // With this interval, the restore point stays recent on a slow machine.
    let _ = administer(&cluster, &["archive", "enable", archive.to_str().unwrap(), "--interval", "10m"]).ok();
    let inject = || {
        std::fs::rename(&archive, &away).unwrap();
        administer(&cluster, &["archive", "checkpoint", "--timeout", "1s"]).expect_code(1)
    };
    expected.around(&cluster.endpoints(), inject, |_| {
        std::fs::rename(&away, &archive).unwrap();
        let _ = administer(&cluster, &["archive", "checkpoint"]).ok();
    });
}

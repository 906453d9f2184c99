//! The checks for old disks and for replicas that differ raise no false alarm, and hide no bug by repairing its effect.

use hcube_broker::Status;
use hcube_log::Op;

use super::check;
use crate::machine::Machine;

const EQUAL: &str = "replicas prove that they are equal";

pub(super) fn on_write(op: &Op) {
    check!(EQUAL, !matches!(op, Op::Reset { .. }), "a replica of shard {} is reset", op.shard());
}

pub(super) fn check(machine: &Machine, status: &Status) {
    let report = &status.damage.recovery;
    let node = status.node;
    check!("each entry fits its state", report.impossible_entries == 0, "node {node} has {report:?}");
    check!(EQUAL, report.differing_replicas == 0, "node {node} has {report:?}");
    // Damage can truncate a log without a trace.
    check!(
        "only an old disk counts as one",
        report.old_disks == 0 || machine.was_restored || machine.was_injured,
        "node {node} has {report:?}"
    );
}

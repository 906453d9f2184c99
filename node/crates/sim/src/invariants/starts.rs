//! An undamaged disk always starts again, and damage is always detected.

use hcube_log::Recovery;
use hcube_metadata::Meta;

use super::check;
use crate::machine::Machine;

const NAME: &str = "damage is detected at the start";

/// A process has started. All reported damage must be real.
pub(super) fn on_start(machine: &Machine, recovery: &Recovery) {
    let Some(damage) = &recovery.damage else { return };
    let hit = recovery.shards.iter().filter(|(shard, _)| damage.concerns(**shard));
    for replica in hit.map(|(_, found)| found.replica) {
        let known = machine.damaged.contains(&replica) || machine.was_injured;
        check!(NAME, known, "machine {} reports {damage:?}, but was not damaged", machine.incarnation);
    }
}

/// A process has refused to start. Its disk must be damaged, or its node removed.
pub(super) fn on_refused_start(machine: &Machine, newest: &Meta, reason: &str) {
    let member = machine.node.is_some_and(|node| newest.members.contains_key(&node));
    check!(
        NAME,
        machine.corrupted || !member,
        "machine {} does not start: {reason}; damaged replicas: {:?}",
        machine.incarnation,
        machine.damaged
    );
}

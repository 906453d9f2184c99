//! Restores that go around damage.

use hcube_core::ids::TopicId;
use hcube_log::Op;
use hcube_log::disk::faulty::FaultyDisk;
use hcube_protocol::slot::SlotStateMachine;

use super::fixture::{SLOT, TestArchive, location};
use super::{download, order, reading};
use crate::notes::ChainNote;
use crate::{Checkpoint, Config, RestoreOrder, jobs};

/// Two rounds with ten batches of each topic.
fn archive() -> TestArchive {
    let mut archive = TestArchive::new(Config::default());
    archive.batches = 10;
    (0..2).for_each(|_| archive.round(u64::MAX));
    archive
}

/// Changes the object with a message, given the position of its value.
fn injure(archive: &mut TestArchive, value: &str, change: impl Fn(&mut Vec<u8>, usize)) {
    let position = |bytes: &[u8]| bytes.windows(value.len()).position(|part| part == value.as_bytes());
    let (at, bytes) = archive.objects.values_mut().find_map(|bytes| Some((position(bytes)?, bytes))).unwrap();
    let mut changed = bytes.to_vec();
    change(&mut changed, at);
    *bytes = changed.into();
}

/// The warnings, and the number of messages and the visible end of the topic `long`.
fn restore_rest(archive: &mut TestArchive) -> (String, u64, u64) {
    let order = RestoreOrder { accepts_loss: true, ..order(2, None, reading(&[])) };
    let plan = archive.run(jobs::plan(archive.config, order, 1)).unwrap();
    let ops = download(archive, &plan, &FaultyDisk::new()).unwrap();
    let state = ops.iter().find_map(|op| match op {
        Op::Base { shard: SLOT, base, .. } => SlotStateMachine::decode(&base.state).ok(),
        _ => None,
    });
    let long = state.unwrap().partition((TopicId(2), 0)).unwrap().clone();
    (plan.warnings.join("\n"), long.messages(&(0..u64::MAX)), long.visible_end().0)
}

#[test]
fn a_flipped_bit_costs_one_batch_at_most() {
    // From the beginning of its row to the end of its value.
    for distance in -80..7 {
        let mut archive = archive();
        injure(&mut archive, "2:00004", |bytes, at| bytes[at.saturating_add_signed(distance)] ^= 4);
        let (warnings, messages, end) = restore_rest(&mut archive);
        let is_named = warnings.contains("offsets 4 to 4 of partition 0 of topic long")
            || warnings.contains("offsets 3 to 3");
        assert!(
            end == 20 && messages == if is_named { 19 } else { 20 },
            "{distance}: {messages}, {warnings}"
        );
        assert!(!warnings.is_empty());
    }
}

#[test]
fn readers_do_not_wait_for_a_lost_last_message() {
    let mut archive = archive();
    injure(&mut archive, "2:00019", |bytes, at| bytes[at] ^= 1);
    let (warnings, messages, end) = restore_rest(&mut archive);
    assert_eq!((messages, end), (19, 19), "{warnings}");
}

#[test]
fn a_slot_without_its_state_returns_to_an_earlier_one() {
    let mut archive = archive();
    injure(&mut archive, "2:00019", |bytes, _| bytes.clear());
    let (warnings, messages, _) = restore_rest(&mut archive);
    assert!(
        messages == 10 && warnings.contains("topic long") && warnings.contains("from checkpoint 1"),
        "{warnings}"
    );
}

#[test]
fn a_damaged_newest_checkpoint_is_passed_on_request() {
    let mut archive = archive();
    archive.objects.insert(Checkpoint::key(2), "other".into());
    let (warnings, messages, _) = restore_rest(&mut archive);
    assert!(
        messages == 10 && warnings.contains("checkpoint 1 is restored") && warnings.contains("revoke again"),
        "{warnings}"
    );
}

#[test]
fn verify_leaves_a_note_for_each_damaged_object() {
    let mut archive = archive();
    for value in ["1:00002", "2:00002", "2:00012"] {
        injure(&mut archive, value, |bytes, at| bytes[at] ^= 1);
    }
    let found = archive.run(jobs::verify(archive.config, location(), None)).unwrap();
    assert_eq!((found.messages, found.damaged.len(), found.repair), (37, 3, Some(Ok(()))));
    assert_eq!(archive.objects.keys().filter_map(|key| ChainNote::parse(key)).count(), 2);
}

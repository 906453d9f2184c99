//! Tests of the rules for epochs, outcomes and limits.

use hcube_core::ids::{Slot, TopicId};

use super::*;
use TransactionAnswer::{AlreadyCommitted, Producer};
use TransactionError::{Busy, Fenced, InvalidState, UnknownId};

const SERIAL: Serial = Serial { term: 1, index: 1 };
const FRESH: ProducerEpoch = ProducerEpoch { number: 9, epoch: 0 };

fn id(scope: &str, name: impl ToString) -> TransactionalId {
    TransactionalId { scope: scope.to_owned(), name: name.to_string() }
}

fn at(epoch: u16) -> ProducerEpoch {
    ProducerEpoch { number: 7, epoch }
}

fn init(current: Option<u16>, sequence: Option<u64>) -> TransactionChange {
    TransactionChange::Init { timeout_ms: 1, current: current.map(at), fresh: at(0), sequence }
}

fn join(epoch: u16) -> TransactionChange {
    let participants = vec![Participant { partition: (TopicId(1), 0), slot: Slot(0) }];
    TransactionChange::Join { producer: at(epoch), participants }
}

fn decide(epoch: u16, commits: bool, fences: bool) -> TransactionChange {
    TransactionChange::Decide { producer: at(epoch), commits, fresh: fences.then_some(FRESH) }
}

fn run(steps: &[(TransactionChange, TransactionResult)]) {
    let mut ids = TransactionalIds::default();
    for (number, (change, expected)) in steps.iter().enumerate() {
        assert_eq!(ids.apply(&id("", "a"), change, SERIAL, Some(0)), *expected, "step {number}: {change:?}");
    }
}

const OPEN: TransactionResult = Ok(TransactionAnswer::Serial(SERIAL));
const COMPLETE: TransactionChange = TransactionChange::Complete { serial: SERIAL };

#[test]
fn a_repeated_end_succeeds_only_with_the_same_outcome() {
    for (fences, next) in [(false, 0), (true, 1)] {
        run(&[
            (join(0), Err(UnknownId)),
            (init(None, None), Ok(Producer(at(0)))),
            (decide(0, true, fences), Err(InvalidState)),
            (join(0), OPEN),
            (decide(0, true, fences), Ok(Producer(at(next)))),
            (join(next), Err(Busy)),
            (COMPLETE, Ok(Producer(at(next)))),
            (decide(0, true, fences), Ok(Producer(at(next)))),
            (decide(0, false, fences), Err(InvalidState)),
        ]);
    }
}

#[test]
fn a_producer_continues_after_a_timeout_but_not_after_its_successor_has_started() {
    run(&[
        (init(None, None), Ok(Producer(at(0)))),
        (join(0), OPEN),
        (TransactionChange::Expire { serial: SERIAL, fresh: FRESH }, Ok(Producer(at(1)))),
        (decide(0, true, false), Err(Fenced)),
        (decide(0, true, true), Err(InvalidState)),
        (decide(0, false, false), Ok(Producer(at(1)))),
        (init(Some(0), None), Ok(Producer(at(1)))),
        (init(None, None), Ok(Producer(at(2)))),
        (init(Some(1), None), Err(Fenced)),
        (decide(1, false, true), Err(Fenced)),
    ]);
}

#[test]
fn the_last_epoch_is_followed_by_a_new_number() {
    let first =
        TransactionChange::Init { timeout_ms: 1, current: None, fresh: at(EPOCH_MAX), sequence: None };
    run(&[
        (first, Ok(Producer(at(EPOCH_MAX)))),
        (join(EPOCH_MAX), OPEN),
        (decide(EPOCH_MAX, true, true), Ok(Producer(FRESH))),
        (decide(EPOCH_MAX, true, true), Ok(Producer(FRESH))),
    ]);
}

#[test]
fn a_sequence_is_committed_once() {
    run(&[
        (init(None, Some(5)), Ok(Producer(at(0)))),
        (join(0), OPEN),
        (init(None, Some(5)), Ok(Producer(at(1)))),
        (COMPLETE, Ok(Producer(at(1)))),
        (join(1), OPEN),
        (decide(1, true, true), Ok(Producer(at(2)))),
        (init(None, Some(5)), Ok(AlreadyCommitted)),
        (init(None, Some(4)), Ok(AlreadyCommitted)),
        (init(None, Some(6)), Ok(Producer(at(3)))),
    ]);
}

#[test]
fn a_tenant_has_a_quota_and_idle_ids_make_room() {
    const BYTES_MAX: usize = 100 * ID_BYTES;
    let mut ids = TransactionalIds::default();
    let mut count = 0;
    while ids.has_room(&id("shop", count), BYTES_MAX) {
        ids.apply(&id("shop", count), &init(None, None), SERIAL, Some(count)).unwrap();
        count += 1;
    }
    assert!((20..=25).contains(&count), "{count}");
    assert!(ids.has_room(&id("shop", 0), BYTES_MAX) && ids.has_room(&id("other", 0), BYTES_MAX));
    ids.apply(&id("shop", 0), &join(0), SERIAL, Some(0)).unwrap();
    assert_eq!(ids.idle_before_ms(CROWDED_IDLE_MS, BYTES_MAX), []);
    assert_eq!(ids.idle_before_ms(IDLE_MS, 100 * BYTES_MAX), []);
    ids.apply(&id("other", 0), &init(None, None), SERIAL, Some(0)).unwrap();
    for (tenant, before_ms) in ids.idle_before_ms(2 * CROWDED_IDLE_MS, BYTES_MAX) {
        ids.forget_idle(Some(&tenant), before_ms);
    }
    assert!(ids.get(&id("other", 0)).is_some());
    let is_kept = |number| ids.get(&id("shop", number)).is_some();
    assert_eq!([0, 1, count - 1].map(is_kept), [true, false, true]);
    assert!(ids.has_room(&id("shop", count), BYTES_MAX));
}

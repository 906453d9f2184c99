//! What peers learn from their marks.

use super::*;

const ONE: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);

/// Starts a peer whose log ends at this offset. Returns it with its durable note.
fn start(note: Option<Bytes>, offset: u32, run: u64) -> (LogMarks, Option<Bytes>) {
    let recovery = Recovery { note, end: SegmentPosition { segment: 1, offset }, ..Recovery::default() };
    let mut marks = LogMarks::new(&recovery, run);
    assert_eq!(marks.for_node(OTHER).own, None, "a crash would lose the run");
    let note = sync(&mut marks);
    (marks, note)
}

fn sync(marks: &mut LogMarks) -> Option<Bytes> {
    let note = marks.take_note(0, false, true, |_| true);
    marks.write_started(1);
    marks.written(1, &[]);
    note.map(|(note, _)| note)
}

/// Returns whether the first peer learns that its disk went back.
fn exchange(one: &mut LogMarks, other: &mut LogMarks) -> bool {
    assert!(!other.received(ONE, one.for_node(OTHER)));
    one.received(OTHER, other.for_node(ONE))
}

#[test]
fn only_a_log_that_lacks_a_seen_entry_went_back() {
    let (mut witness, _) = start(None, 0, 9);
    let (mut first, note) = start(None, 100, 1);
    first.written(2, &[LogPosition { segment: 1, offset: 500, length: 8 }]);
    assert!(!exchange(&mut first, &mut witness));

    let (mut restored, _) = start(note.clone(), 400, 2);
    assert!(exchange(&mut restored, &mut witness));
    // It has stopped before it could store that.
    let (mut restarted, _) = start(note, 508, 3);
    assert!(!exchange(&mut restarted, &mut witness));
}

#[test]
fn a_run_that_the_note_lacks_is_noticed_once() {
    let (mut witness, _) = start(None, 0, 9);
    let (_, old) = start(None, 100, 1);
    let (mut second, _) = start(old.clone(), 100, 2);
    assert!(!exchange(&mut second, &mut witness));

    let (mut restored, _) = start(old, 100, 3);
    assert!(exchange(&mut restored, &mut witness));
    assert!(!restored.went_back());
    sync(&mut restored);
    assert!(!exchange(&mut restored, &mut witness));
    assert_eq!(witness.for_node(ONE).yours.map(|mark| mark.run), Some(3));
}

#[test]
fn a_witness_stores_a_new_run_without_waiting_for_a_beat() {
    let (mut witness, _) = start(None, 0, 9);
    let (mut first, note) = start(None, 100, 1);
    exchange(&mut first, &mut witness);

    // The pulses with which the link opens.
    let (mut second, _) = start(note, 100, 2);
    witness.received(ONE, second.for_node(OTHER));
    assert!(second.needs_reply(OTHER, witness.for_node(ONE)));
    second.received(OTHER, witness.for_node(ONE));
    assert!(!second.needs_reply(OTHER, witness.for_node(ONE)), "the replies would never end");

    witness.received(ONE, second.for_node(OTHER));
    assert_eq!(witness.for_node(ONE).yours.map(|mark| mark.run), Some(2));
    assert!(!second.needs_reply(OTHER, witness.for_node(ONE)));
}

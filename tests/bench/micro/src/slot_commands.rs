//! Encoding and decoding of slot commands. Counted by `tests/bench/regress`.

use std::hint::black_box;

use hcube_core::ids::{ConsumerGroupId, TopicId};
use hcube_protocol::command::{DeliveryOutcome, GroupChange, GroupRules, SlotCommand, batch_of};

use crate::counted::{Counted, Step, repeat};

fn publish() -> SlotCommand {
    let batch = vec![7; 4096].into();
    SlotCommand::Publish {
        partition: (TopicId(9), 3),
        base_offset: 1 << 40,
        timestamp_ms: 1_800_000_000_000,
        batch,
        mark: None,
    }
}

fn consume() -> SlotCommand {
    let acknowledge = |lease| GroupChange::Settle { outcome: DeliveryOutcome::Done, lease, first: 5, end: 6 };
    SlotCommand::Consume {
        partition: (TopicId(9), 3),
        group: ConsumerGroupId(7),
        rules: GroupRules { ordered: false, attempts: 5 },
        time_ms: 1_800_000_000_000,
        changes: (0..8).map(acknowledge).collect(),
    }
}

fn encode(command: fn() -> SlotCommand) -> Step {
    let command = command();
    repeat(move || black_box(&command).encode())
}

fn decode(command: fn() -> SlotCommand) -> Step {
    let bytes = command().encode();
    repeat(move || SlotCommand::decode(black_box(&bytes).clone()).unwrap())
}

fn find_batch() -> Step {
    let bytes = publish().encode();
    repeat(move || batch_of(black_box(&bytes)).unwrap())
}

pub const BENCHMARKS: &[Counted] = &[
    Counted { name: "slot command: encode a publish of 4 KiB", repeats: 500, ready: || encode(publish) },
    Counted { name: "slot command: decode a publish of 4 KiB", repeats: 500, ready: || decode(publish) },
    Counted { name: "slot command: the batch within an entry", repeats: 500, ready: find_batch },
    Counted { name: "slot command: encode 8 acknowledgements", repeats: 500, ready: || encode(consume) },
    Counted { name: "slot command: decode 8 acknowledgements", repeats: 500, ready: || decode(consume) },
];

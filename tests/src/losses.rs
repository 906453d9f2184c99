//! Checks the losses that `hcube cluster scrub --output json` lists.

use serde_json::Value;

use crate::history::Acked;

/// The growth of a partition's offsets after a loss of unknown size.
pub const OFFSET_JUMP: u64 = 4_000_000_000;

/// The ranges of offsets in the losses with this cause.
pub fn ranges<'l>(losses: &'l Value, cause: &str) -> Vec<&'l Value> {
    let found = losses.as_array().into_iter().flatten().filter(|loss| loss["cause"] == cause);
    found.filter_map(|loss| loss["ranges"].as_array()).flatten().collect()
}

/// Asserts that each of these messages is in a range that is lost for this cause.
#[track_caller]
pub fn assert_listed(losses: &Value, cause: &str, topic: &str, lost: &[Acked]) {
    let ranges = ranges(losses, cause);
    for message in lost {
        let contains = |range: &&Value| {
            range["topic"] == topic
                && range["partition"] == message.partition
                && range["first_offset"].as_u64().is_some_and(|first| first <= message.offset)
                && range["end_offset"].as_u64().is_some_and(|end| message.offset < end)
        };
        assert!(ranges.iter().any(contains), "no loss by {cause} has {message:?}: {losses}");
    }
}

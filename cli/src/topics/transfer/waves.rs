//! Divides messages into waves, which are published one after the other.
//!
//! Copied messages get new times from their leaders. If a key is in several partitions, its last message needs the latest one.

use std::collections::{BTreeMap, HashMap};

/// Returns the wave of each message, given its partition and key. Without a key in several partitions, all are in wave 0.
pub fn assign(messages: &[(u16, Option<&[u8]>)]) -> Vec<usize> {
    // For each key: the index of its last message, and the first wave that this may have.
    let mut last: HashMap<&[u8], (usize, usize)> =
        messages.iter().enumerate().filter_map(|(index, (_, key))| Some(((*key)?, (index, 0)))).collect();
    let mut current = BTreeMap::<u16, usize>::new();
    let mut waves = Vec::with_capacity(messages.len());
    for (index, (partition, key)) in messages.iter().enumerate() {
        let wave = current.entry(*partition).or_default();
        match key.and_then(|key| last.get_mut(key)) {
            Some((last, earliest)) if *last == index => *wave = (*wave).max(*earliest),
            Some((last, earliest)) if messages[*last].0 != *partition => {
                *earliest = (*earliest).max(*wave + 1)
            }
            _ => {}
        }
        waves.push(*wave);
    }
    waves
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_message_of_a_key_follows_those_in_other_partitions() {
        let waves = |messages: &[(u16, &str)]| {
            assign(
                &messages
                    .iter()
                    .map(|(partition, key)| (*partition, Some(key.as_bytes())))
                    .collect::<Vec<_>>(),
            )
        };
        assert_eq!(waves(&[(0, "a"), (1, "b"), (0, "a")]), [0, 0, 0]);
        assert_eq!(waves(&[(0, "a"), (1, "b"), (1, "a"), (0, "b"), (1, "c")]), [0, 0, 1, 1, 1]);
        assert_eq!(waves(&[(0, "a"), (1, "a"), (1, "b"), (0, "b")]), [0, 1, 1, 2]);
        assert_eq!(waves(&[(0, "a"), (1, "a"), (0, "a"), (1, "a")]), [0, 0, 0, 1]);
        assert_eq!(assign(&[(0, None), (1, None)]), [0, 0]);
    }
}

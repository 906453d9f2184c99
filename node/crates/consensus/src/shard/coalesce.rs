//! Merges append messages, so that entries proposed one by one are sent together.
//!
//! `raft` creates one message per proposal. Its option `batch_append` has no size limit, and may merge an empty
//! message with entries that do not follow it.

use std::collections::BTreeMap;

use raft::eraftpb::{Message, MessageType};

/// Merges consecutive append messages for the same follower, up to about `bytes_max`. The order of messages to a
/// follower does not change.
pub(super) fn coalesce(messages: Vec<Message>, bytes_max: u64) -> Vec<Message> {
    let mut out: Vec<Message> = Vec::with_capacity(messages.len());
    let mut last: BTreeMap<u64, LastMessage> = BTreeMap::new();
    for message in messages {
        let bytes = entry_bytes(&message);
        if let Some(last_message) = last.get_mut(&message.to)
            && last_message.bytes + bytes <= bytes_max
            && is_continued_by(&out[last_message.at], &message)
        {
            let before = &mut out[last_message.at];
            before.commit = before.commit.max(message.commit);
            let mut entries = std::mem::take(&mut before.entries).into_vec();
            entries.append(&mut message.entries.into_vec());
            before.entries = entries.into();
            last_message.bytes += bytes;
            continue;
        }
        last.insert(message.to, LastMessage { at: out.len(), bytes });
        out.push(message);
    }
    out
}

/// The last message for a follower.
struct LastMessage {
    at: usize,
    bytes: u64,
}

fn is_continued_by(before: &Message, next: &Message) -> bool {
    let appends = |message: &Message| message.msg_type == MessageType::MsgAppend;
    let end = before.entries.last().map_or((before.index, before.log_term), |last| (last.index, last.term));
    appends(before) && appends(next) && before.term == next.term && end == (next.index, next.log_term)
}

fn entry_bytes(message: &Message) -> u64 {
    message.entries.iter().map(|entry| entry.data.len() as u64).sum()
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;

    fn append(to: u64, previous: (u64, u64), entries: &[(u64, u64)], commit: u64) -> Message {
        let entry = |(index, term): &(u64, u64)| Entry {
            index: *index,
            term: *term,
            data: vec![7; 10].into(),
            ..Default::default()
        };
        Message {
            msg_type: MessageType::MsgAppend,
            to,
            term: 5,
            index: previous.0,
            log_term: previous.1,
            entries: entries.iter().map(entry).collect::<Vec<_>>().into(),
            commit,
            ..Default::default()
        }
    }

    #[test]
    fn consecutive_messages_are_merged_for_each_follower() {
        let all = vec![
            append(2, (6, 4), &[(7, 5)], 6),
            append(3, (6, 4), &[(7, 5)], 6),
            append(2, (7, 5), &[(8, 5), (9, 5)], 6),
            append(3, (7, 5), &[], 7),
            append(2, (9, 5), &[], 8),
        ];
        let joined = vec![append(2, (6, 4), &[(7, 5), (8, 5), (9, 5)], 8), append(3, (6, 4), &[(7, 5)], 7)];
        assert_eq!(coalesce(all, 1000), joined);
    }

    #[test]
    fn other_messages_are_not_merged() {
        let gap = vec![append(2, (6, 4), &[], 6), append(2, (7, 5), &[(8, 5)], 6)];
        let other_term = vec![append(2, (6, 4), &[(7, 4)], 6), append(2, (7, 5), &[(8, 5)], 6)];
        let again = vec![append(2, (6, 4), &[(7, 5)], 6), append(2, (6, 4), &[(7, 5)], 6)];
        let mut heartbeat = append(2, (7, 5), &[], 6);
        heartbeat.msg_type = MessageType::MsgHeartbeat;
        let between = vec![append(2, (6, 4), &[(7, 5)], 6), heartbeat, append(2, (7, 5), &[(8, 5)], 6)];
        for messages in [gap, other_term, again, between] {
            assert_eq!(coalesce(messages.clone(), 1000), messages);
        }
    }

    #[test]
    fn merged_messages_respect_the_size_limit() {
        let all: Vec<_> = (0..9).map(|n| append(2, (n, 5), &[(n + 1, 5)], 0)).collect();
        let lengths: Vec<_> = coalesce(all, 40).iter().map(|message| message.entries.len()).collect();
        assert_eq!(lengths, [4, 4, 1]);
    }
}

//! Whether a client receives the times of Kafka producers, and with them the order of headers.

use std::collections::BTreeSet;

use hcube_api::headers::HEADER_ORDER;
use hcube_api::messages::Message;
use hcube_api::messages::frames::BatchFrame;
use hcube_api::{Problem, json};

use crate::service::reads::reader::TopicChunk;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Times {
    Leader,
    /// With the setting of the topic.
    Producer {
        has_append_times: bool,
        has_header_order: bool,
    },
}

impl Times {
    pub fn messages(self, chunk: &TopicChunk) -> Result<Vec<Message>, Problem> {
        match self {
            Self::Leader => chunk.messages(),
            Self::Producer { has_append_times, has_header_order } => {
                let mut messages = chunk.messages_with_times(has_append_times)?;
                if has_header_order {
                    messages.iter_mut().for_each(add_header_order);
                }
                Ok(messages)
            }
        }
    }

    pub fn frames(self, chunk: &TopicChunk) -> Result<Vec<BatchFrame>, Problem> {
        if self == Self::Leader { chunk.frames() } else { chunk.exact_frames() }
    }
}

/// An object lists the values of a name together, and JavaScript puts names first that are numbers.
fn add_header_order(message: &mut Message) {
    let names: Vec<&str> = message.record.headers.iter().map(|(name, _)| name.as_str()).collect();
    let mut seen = BTreeSet::from([HEADER_ORDER]);
    if !names.chunk_by(PartialEq::eq).all(|same| seen.insert(same[0]) && same[0].parse::<u32>().is_err()) {
        let order = json::to_vec(&names);
        message.record.headers.push((HEADER_ORDER.to_owned(), order.into()));
    }
}

//! Whether a client receives the times of Kafka producers, and with them the order of headers.

use std::collections::BTreeSet;

use hcube_api::headers::HEADER_ORDER;
use hcube_api::messages::Message;
use hcube_api::messages::frames::BatchFrame;
use hcube_api::{Problem, json};
use hcube_core::record::{ExactRecord, Record};
use serde_json::Value;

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
                chunk.messages_with_times(has_append_times, |record, exact| {
                    if has_header_order {
                        add_header_order(record, exact);
                    }
                })
            }
        }
    }

    pub fn frames(self, chunk: &TopicChunk) -> Result<Vec<BatchFrame>, Problem> {
        if self == Self::Leader { chunk.frames() } else { chunk.exact_frames() }
    }
}

/// An object lists the values of a name together, and JavaScript puts names first that are numbers. Null values look empty there.
fn add_header_order(record: &mut Record, exact: &ExactRecord) {
    let names: Vec<&str> = record.headers.iter().map(|(name, _)| name.as_str()).collect();
    let is_null = |index: usize| exact.headers.get(index).is_some_and(|(_, value)| value.is_none());
    let mut seen = BTreeSet::from([HEADER_ORDER]);
    let keeps_order =
        names.chunk_by(PartialEq::eq).all(|same| seen.insert(same[0]) && same[0].parse::<u32>().is_err());
    if !keeps_order || (0..names.len()).any(is_null) {
        let entry =
            |(index, name): (usize, &str)| if is_null(index) { Value::from([name]) } else { name.into() };
        let order = json::to_vec(&names.into_iter().enumerate().map(entry).collect::<Value>());
        record.headers.push((HEADER_ORDER.to_owned(), order.into()));
    }
}

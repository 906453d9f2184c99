//! Whether a client receives the times of Kafka producers.

use hcube_api::Problem;
use hcube_api::messages::Message;
use hcube_api::messages::frames::BatchFrame;

use crate::service::reader::TopicChunk;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Times {
    Leader,
    /// With the setting of the topic.
    Producer {
        has_append_times: bool,
    },
}

impl Times {
    pub fn messages(self, chunk: &TopicChunk) -> Result<Vec<Message>, Problem> {
        match self {
            Self::Leader => chunk.messages(),
            Self::Producer { has_append_times } => chunk.messages_with_times(has_append_times),
        }
    }

    pub fn frames(self, chunk: &TopicChunk) -> Result<Vec<BatchFrame>, Problem> {
        if self == Self::Leader { chunk.frames() } else { chunk.exact_frames() }
    }
}

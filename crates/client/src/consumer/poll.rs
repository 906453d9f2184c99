//! Reads messages with long polls. The next poll is sent before the current response is decoded, so both overlap.

use hcube_api::cursor::Cursor;
use hcube_api::messages::{PullQuery, Start};
use hcube_core::ids::Vertex;
use hcube_core::topic::Name;
use tokio::task::JoinHandle;

use super::position::ConsumerPosition;
use super::{Chunk, ChunkSender};
use crate::client::{Client, EncodedPull};
use crate::error::Error;

/// Reads until the consumer is dropped, a poll fails, or, if polls do not wait, there are no more messages.
pub(super) async fn run(
    client: Client,
    topic: Name,
    query: PullQuery,
    mut position: ConsumerPosition,
    chunks: ChunkSender,
) {
    let polls = Polls { client, topic, query };
    let mut poll = polls.start(position.cursor().clone(), None);
    loop {
        let was_finished = poll.0.is_finished();
        let chunk = match poll.response().await {
            Ok(response) if response.is_empty() && polls.query.wait_ms == 0 => match response.decode() {
                Ok(_empty) => return,
                Err(error) => Err(error),
            },
            // If the poll failed while the caller was processing earlier messages, the error may be outdated.
            Err(error @ Error::RetriesExhausted { .. })
                if was_finished || (polls.query.wait_ms > 0 && polls.client.may_repeat(&error)) =>
            {
                poll = polls.start(position.cursor().clone(), None);
                continue;
            }
            Ok(response) => {
                poll = polls.start_after(&response, position.cursor());
                decode(&response, &mut position)
            }
            Err(error) => Err(error),
        };
        if chunk.as_ref().is_ok_and(|chunk| chunk.messages.is_empty()) {
            continue;
        }
        let is_last = chunk.is_err();
        if chunks.send(chunk).await.is_err() || is_last {
            return;
        }
    }
}

struct Polls {
    client: Client,
    topic: Name,
    /// Without the position.
    query: PullQuery,
}

/// A poll in flight. Dropping it cancels the request.
struct Poll(JoinHandle<Result<EncodedPull, Error>>);

impl Polls {
    fn start(&self, from: Cursor, prefer: Option<Vertex>) -> Poll {
        let (client, topic) = (self.client.clone(), self.topic.clone());
        let query = PullQuery { from: Some(Start::Cursor(from)), ..self.query.clone() };
        Poll(tokio::spawn(async move { client.pull_encoded(&topic, query, prefer).await }))
    }

    /// Starts the poll after a response, from the cursor in its headers. If that cursor is wrong, the position detects a gap.
    fn start_after(&self, response: &EncodedPull, position: &Cursor) -> Poll {
        let mut from = position.clone();
        for (partition, next) in response.next().iter().flat_map(Cursor::iter) {
            if from.get(partition).is_none_or(|at| next > at) {
                from.set(partition, next);
            }
        }
        // Only a single partition has a preferred peer.
        self.start(from, response.served_by().filter(|_| self.query.partition.is_some()))
    }
}

impl Poll {
    async fn response(&mut self) -> Result<EncodedPull, Error> {
        match (&mut self.0).await {
            Ok(response) => response,
            Err(ended) => match ended.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The task is cancelled only when the runtime shuts down, which ends this task as well.
                Err(_cancelled) => std::future::pending().await,
            },
        }
    }
}

impl Drop for Poll {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn decode(response: &EncodedPull, position: &mut ConsumerPosition) -> Result<Chunk, Error> {
    let pulled = response.decode()?;
    position.allows_holes = response.may_have_holes();
    let messages = position.advance(pulled.messages).map_err(|gap| {
        let vertex = response.served_by();
        Error::InvalidResponse {
            endpoint: vertex.map_or_else(|| "a peer".into(), |vertex| format!("peer {:b}", vertex.0)),
            reason: gap.to_string(),
        }
    })?;
    position.add_partitions(&pulled.next);
    Ok(Chunk { messages, after: position.cursor().clone() })
}

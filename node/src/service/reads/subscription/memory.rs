//! Memory of the chunks of a subscription, from the read until the client has received them.

use std::sync::Arc;

use bytes::Bytes;
use hcube_api::Problem;

use crate::service::access::admission::ClientConnection;
use crate::service::access::connection::ConnectionState;
use crate::service::limits::memory::{MemoryBudget, Reservation};
use crate::service::reads::shared_chunk::SharedChunk;

/// Smaller chunks are not counted. Most new messages are in such chunks, which many subscriptions share.
const UNCOUNTED_BYTES_MAX: usize = 16 << 10;
/// The batches stay in memory while they are sent. Events can take twice their size.
const ENCODED_FACTOR: usize = 3;

/// Counts the chunks of one subscription. Cheap to clone.
///
/// When the budget is used up, connections are closed whose clients read slowly, see [`crate::service::limits::memory`].
#[derive(Debug, Clone)]
pub(crate) struct SubscriptionMemory {
    budget: MemoryBudget,
    connection: Arc<ConnectionState>,
}

/// The memory of a chunk, or `None` if it is not counted.
pub(super) type ChunkMemory = Option<Arc<Reservation>>;

/// A chunk on its way to a client.
#[derive(Debug)]
pub(crate) struct BufferedChunk {
    pub shared: Arc<SharedChunk>,
    pub(super) memory: ChunkMemory,
}

impl SubscriptionMemory {
    pub fn new(connection: &ClientConnection) -> Self {
        let budget = connection.limits.subscription_memory.clone();
        Self { budget, connection: Arc::clone(&connection.state) }
    }

    /// Reserves memory for a chunk with this many bytes of batches.
    ///
    /// # Errors
    /// `too-many-requests`, `overloaded`.
    pub(super) fn reserve(&self, bytes: usize) -> Result<ChunkMemory, Problem> {
        if bytes <= UNCOUNTED_BYTES_MAX {
            return Ok(None);
        }
        let mut memory = self.budget.reserve(&self.connection);
        memory.grow_for_messages(ENCODED_FACTOR * bytes)?;
        Ok(Some(Arc::new(memory.waiting_for_client())))
    }
}

impl BufferedChunk {
    /// Counts the memory of the chunk until this buffer is dropped as well.
    pub fn hold(&self, buffer: Bytes) -> Bytes {
        match &self.memory {
            Some(memory) => Bytes::from_owner(CountedBuffer { buffer, _memory: Arc::clone(memory) }),
            None => buffer,
        }
    }
}

struct CountedBuffer {
    buffer: Bytes,
    _memory: Arc<Reservation>,
}

impl AsRef<[u8]> for CountedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

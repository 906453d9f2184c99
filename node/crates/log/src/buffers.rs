//! Reuses the buffers of large reads. A new one costs more than its read: the kernel maps and zeroes its pages, and so do we.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;

/// The allocator reuses smaller buffers well.
const POOLED_BYTES_MIN: usize = 32 << 10;

/// The buffers of this process. It keeps none until it has a limit.
pub static BUFFERS: BufferPool = BufferPool::new();

#[derive(Debug)]
pub struct BufferPool(Mutex<FreeBuffers>);

#[derive(Debug)]
struct FreeBuffers {
    /// Oldest first.
    buffers: VecDeque<Vec<u8>>,
    bytes: usize,
    bytes_max: usize,
    lent_bytes: usize,
    /// The most that was lent at once. A flush needs one buffer at a time, and would fill the pool with its many sizes.
    lent_bytes_max: usize,
    was_used: bool,
}

impl BufferPool {
    const fn new() -> Self {
        Self(Mutex::new(FreeBuffers {
            buffers: VecDeque::new(),
            bytes: 0,
            bytes_max: 0,
            lent_bytes: 0,
            lent_bytes_max: 0,
            was_used: false,
        }))
    }

    /// Limits the memory of the free buffers.
    pub fn set_limit(&self, bytes: usize) {
        self.0.lock().bytes_max = bytes;
    }

    /// Frees all buffers, unless one was taken since the last call.
    pub fn trim(&self) {
        let mut free = self.0.lock();
        if !std::mem::take(&mut free.was_used) {
            free.shrink_to(0);
            free.lent_bytes_max = 0;
        }
    }

    /// Returns what `fill` writes. It must overwrite all bytes, because they can be those of another read.
    pub(crate) fn filled<E>(
        &'static self,
        length: usize,
        fill: impl FnOnce(&mut [u8]) -> Result<(), E>,
    ) -> Result<Bytes, E> {
        if length < POOLED_BYTES_MIN {
            let mut buffer = vec![0; length];
            return fill(&mut buffer).map(|()| buffer.into());
        }
        // Few sizes, which waste an eighth at most.
        let size = length.next_multiple_of(length.next_power_of_two() / 16);
        let reused = self.0.lock().take(length, size);
        let mut lent = LentBuffer { buffer: reused.unwrap_or_else(|| vec![0; size]), length, pool: self };
        fill(&mut lent.buffer[..length]).map(|()| Bytes::from_owner(lent))
    }
}

impl FreeBuffers {
    fn take(&mut self, length: usize, size: usize) -> Option<Vec<u8>> {
        self.lent_bytes += length;
        self.lent_bytes_max = self.lent_bytes_max.max(self.lent_bytes);
        self.was_used = true;
        let at = self.buffers.iter().rposition(|buffer| (size..=size + size / 4).contains(&buffer.len()))?;
        self.buffers.remove(at).inspect(|buffer| self.bytes -= buffer.len())
    }

    fn shrink_to(&mut self, bytes: usize) {
        while self.bytes > bytes
            && let Some(oldest) = self.buffers.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}

struct LentBuffer {
    buffer: Vec<u8>,
    length: usize,
    pool: &'static BufferPool,
}

impl AsRef<[u8]> for LentBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer[..self.length]
    }
}

impl Drop for LentBuffer {
    fn drop(&mut self) {
        let free = &mut *self.pool.0.lock();
        free.bytes += self.buffer.len();
        free.buffers.push_back(std::mem::take(&mut self.buffer));
        free.lent_bytes -= self.length;
        free.shrink_to(free.bytes_max.min(2 * free.lent_bytes_max));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_returns_with_its_last_part_and_within_the_limit() {
        static POOL: BufferPool = BufferPool::new();
        let free = || POOL.0.lock().bytes;
        let filled = |length, value| {
            let fill = |buffer: &mut [u8]| {
                buffer.fill(value);
                Ok::<_, ()>(())
            };
            POOL.filled(length, fill).unwrap()
        };
        POOL.set_limit(100_000);
        let part = filled(65_000, 1).slice(..2);
        assert_eq!(free(), 0);
        drop(filled(65_000, 2));
        assert_eq!(part, [1, 1][..]);
        drop(part);
        assert_eq!(free(), 65_536);
        assert_eq!((filled(60_000, 3), free()), (vec![3; 60_000].into(), 0));
        POOL.trim();
        assert_eq!(free(), 65_536);
        POOL.trim();
        assert_eq!(free(), 0);
        POOL.set_limit(usize::MAX);
        (1..=8).for_each(|step| drop(filled(step << 16, 4)));
        assert_eq!(free(), (7 + 8) << 16, "one at a time");
    }
}

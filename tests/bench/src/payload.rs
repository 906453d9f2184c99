//! Random payloads, which no system can compress.

use bytes::{Bytes, BytesMut};
use rand::RngExt as _;

/// Size of the buffer from which payloads are sliced, much larger than CPU caches.
const ARENA_BYTES: usize = 16 << 20;
/// Message size of all workloads that do not vary it.
pub const MESSAGE_BYTES: usize = 256;
/// Length of the header of a payload, which readers check.
pub const HEAD_BYTES: usize = 8;

/// Payloads of one size, identified by number.
#[derive(Debug, Clone)]
pub struct Payloads {
    arena: Bytes,
    bytes: usize,
}

impl Payloads {
    /// Payloads have at least 8 bytes.
    pub fn new(bytes: usize) -> Self {
        let mut arena = vec![0; ARENA_BYTES];
        rand::rng().fill(&mut arena[..]);
        Self { arena: arena.into(), bytes: bytes.max(HEAD_BYTES) }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns a slice of the shared buffer.
    pub fn get(&self, number: u64) -> Bytes {
        let places = (ARENA_BYTES - self.bytes) / self.bytes;
        let at = (number % places as u64) as usize * self.bytes;
        self.arena.slice(at..at + self.bytes)
    }

    /// A copy with `head` as its first eight bytes.
    pub fn with_head(&self, head: u64) -> Bytes {
        let mut payload = BytesMut::with_capacity(self.bytes);
        payload.extend_from_slice(&head.to_le_bytes());
        payload.extend_from_slice(&self.get(head)[HEAD_BYTES..]);
        payload.freeze()
    }

    /// Sum of the headers of the payloads `0..count`.
    pub fn sum_of_heads(&self, count: u64) -> u64 {
        (0..count).fold(0, |sum, number| sum.wrapping_add(head(&self.get(number))))
    }
}

/// The first eight bytes as a number.
pub fn head(payload: &[u8]) -> u64 {
    payload.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_comes_back() {
        let payloads = Payloads::new(256);
        let payload = payloads.with_head(77);
        assert_eq!((payload.len(), head(&payload)), (256, 77));
        assert_eq!(payload[HEAD_BYTES..], payloads.get(77)[HEAD_BYTES..]);
    }

    #[test]
    fn sums_name_what_was_published() {
        let payloads = Payloads::new(16);
        let two = head(&payloads.get(0)).wrapping_add(head(&payloads.get(1)));
        assert_eq!(payloads.sum_of_heads(2), two);
        assert_ne!(payloads.get(0), payloads.get(1));
    }
}

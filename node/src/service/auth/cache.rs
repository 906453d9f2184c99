//! Identities of tokens that were verified before.

use std::collections::HashMap;
use std::mem;
use std::time::SystemTime;

use super::jwt::Authenticated;

/// Number of tokens per generation. An entry has about 300 bytes.
const GENERATION_LEN_MAX: usize = 4096;

/// SHA-256 of a token.
pub(super) type TokenHash = [u8; 32];

/// A bounded cache. It has two generations: when the newer one is full, it replaces the older one.
#[derive(Debug, Default)]
pub(super) struct TokenCache {
    newer: HashMap<TokenHash, Authenticated>,
    older: HashMap<TokenHash, Authenticated>,
}

impl TokenCache {
    /// The sender of a token that has not expired.
    pub fn get(&mut self, token: &TokenHash, now: SystemTime) -> Option<Authenticated> {
        if let Some(found) = self.older.remove(token) {
            self.insert(*token, found);
        }
        let is_valid = |found: &&Authenticated| found.expires_at.is_none_or(|end| now < end);
        self.newer.get(token).filter(is_valid).cloned()
    }

    pub fn insert(&mut self, token: TokenHash, sender: Authenticated) {
        if self.newer.len() >= GENERATION_LEN_MAX {
            self.older = mem::take(&mut self.newer);
        }
        self.newer.insert(token, sender);
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    fn sender(seconds: u64) -> Authenticated {
        let identity = "shop/checkout".parse().unwrap();
        let expires_at = Some(UNIX_EPOCH + Duration::from_secs(seconds));
        Authenticated { identity, expires_at, token_id: None }
    }

    fn hash(number: usize) -> TokenHash {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&number.to_le_bytes());
        hash
    }

    #[test]
    fn tokens_are_cached_until_they_expire() {
        let mut cache = TokenCache::default();
        cache.insert(hash(1), sender(10));
        assert_eq!(cache.get(&hash(1), UNIX_EPOCH + Duration::from_secs(9)), Some(sender(10)));
        assert_eq!(cache.get(&hash(1), UNIX_EPOCH + Duration::from_secs(10)), None);
        assert_eq!(cache.get(&hash(2), UNIX_EPOCH), None);
    }

    #[test]
    fn the_cache_is_bounded_and_keeps_tokens_in_use() {
        let mut cache = TokenCache::default();
        for number in 0..10 * GENERATION_LEN_MAX {
            cache.insert(hash(number), sender(10));
            assert!(cache.get(&hash(0), UNIX_EPOCH).is_some(), "{number}");
            assert!(cache.newer.len() + cache.older.len() <= 2 * GENERATION_LEN_MAX);
        }
        assert_eq!(cache.get(&hash(1), UNIX_EPOCH), None);
    }
}

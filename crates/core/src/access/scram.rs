//! The stored form of a password.

use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::acl::coded;

coded! {
    /// The hash function of SCRAM.
    ScramMechanism {
        Sha256 = 1 "SCRAM-SHA-256",
        Sha512 = 2 "SCRAM-SHA-512",
    }
}

/// What a server stores of a password (RFC 5802).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramCredential {
    /// Iterations of PBKDF2.
    pub iterations: u32,
    /// Its salt.
    pub salt: Vec<u8>,
    /// Checks the proof of a client.
    pub stored_key: Vec<u8>,
    /// Signs the response.
    pub server_key: Vec<u8>,
}

impl ScramCredential {
    /// The iterations that Kafka's clients accept.
    pub const ITERATIONS: RangeInclusive<u32> = 4096..=16_384;
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

//! The cryptography of SCRAM (RFC 5802, section 3).

use std::num::NonZeroU32;

use hcube_core::access::{ScramCredential, ScramMechanism};
use ring::{digest, hmac, pbkdf2};

fn algorithms(mechanism: ScramMechanism) -> (hmac::Algorithm, pbkdf2::Algorithm) {
    match mechanism {
        ScramMechanism::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
        ScramMechanism::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
    }
}

/// `H`.
#[must_use]
pub fn hash(mechanism: ScramMechanism, bytes: &[u8]) -> Vec<u8> {
    digest::digest(algorithms(mechanism).0.digest_algorithm(), bytes).as_ref().to_vec()
}

/// `HMAC`.
#[must_use]
pub fn sign(mechanism: ScramMechanism, key: &[u8], message: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(algorithms(mechanism).0, key), message).as_ref().to_vec()
}

/// `SaltedPassword`. Like Kafka, it does not normalize the password.
#[must_use]
pub fn salted_password(mechanism: ScramMechanism, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
    let (hmac, pbkdf2) = algorithms(mechanism);
    let mut salted = vec![0; hmac.digest_algorithm().output_len()];
    let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
    pbkdf2::derive(pbkdf2, iterations, salt, password.as_bytes(), &mut salted);
    salted
}

/// What a server stores of a salted password.
#[must_use]
pub fn credential(mechanism: ScramMechanism, salted: &[u8], salt: &[u8], iterations: u32) -> ScramCredential {
    ScramCredential {
        iterations,
        salt: salt.to_vec(),
        stored_key: hash(mechanism, &sign(mechanism, salted, b"Client Key")),
        server_key: sign(mechanism, salted, b"Server Key"),
    }
}

//! Signs tokens.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, SigningKey as _};
use serde_json::{Value, json};

/// The private key of an issuer.
pub struct TokenSigner {
    pub key: KeyPair,
    /// `kid`.
    pub id: &'static str,
}

impl TokenSigner {
    /// Signs with ES256 and a new key.
    pub fn ecdsa(id: &'static str) -> Self {
        Self { key: KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap(), id }
    }

    fn is_rsa(&self) -> bool {
        self.key.is_compatible(&PKCS_RSA_SHA256)
    }

    pub fn algorithm(&self) -> &'static str {
        if self.is_rsa() { "RS256" } else { "ES256" }
    }

    /// `RSAPublicKey` of RFC 8017, or the point of an elliptic curve.
    pub fn public_key(&self) -> &[u8] {
        self.key.public_key_raw()
    }

    /// The public key in the form that issuers publish.
    pub fn public_jwk(&self) -> Value {
        let key = self.public_key();
        let number = |range| URL_SAFE_NO_PAD.encode(&key[range]);
        let mut jwk = if self.is_rsa() {
            // The headers of a modulus with 2048 bits and of its exponent, 65537, have a known length.
            json!({"kty": "RSA", "n": number(9..265), "e": number(267..270)})
        } else {
            json!({"kty": "EC", "crv": "P-256", "x": number(1..33), "y": number(33..65)})
        };
        jwk["use"] = "sig".into();
        jwk["kid"] = self.id.into();
        jwk["alg"] = self.algorithm().into();
        jwk
    }

    pub fn header(&self) -> Value {
        json!({"alg": self.algorithm(), "kid": self.id})
    }

    pub fn token(&self, claims: &Value) -> String {
        self.token_of(&self.header().to_string(), &claims.to_string())
    }

    /// Signs any text.
    pub fn token_of(&self, header: &str, claims: &str) -> String {
        let message = message(header, claims);
        let signature = self.key.sign(message.as_bytes()).unwrap();
        let signature = if self.is_rsa() { signature } else { fixed_size(&signature) };
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

/// The signed part of a token.
pub fn message(header: &str, claims: &str) -> String {
    [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".")
}

/// Converts `ECDSA-Sig-Value` of RFC 3279 to the two numbers of 32 bytes that tokens contain.
fn fixed_size(der: &[u8]) -> Vec<u8> {
    let (r, s) = der[4..].split_at(der[3].into());
    let number = |digits: &[u8]| {
        let zeros = [&[0; 32], digits].concat();
        zeros[zeros.len() - 32..].to_vec()
    };
    [number(r), number(&s[2..])].concat()
}

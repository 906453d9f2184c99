//! Signing keys of an issuer (JSON Web Keys, RFC 7517), and the signatures that they verify.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hcube_tls::rustls::pki_types::{AlgorithmIdentifier, SignatureVerificationAlgorithm, alg_id};
use serde::Deserialize;
use serde_json::Value;

/// A signature algorithm of RFC 7518.
struct JwsAlgorithm {
    name: &'static str,
    /// `kty` and `crv` of its keys.
    key_type: (&'static str, Option<&'static str>),
    key_id: AlgorithmIdentifier,
    signature_id: AlgorithmIdentifier,
}

#[rustfmt::skip] // One algorithm a line.
const ALGORITHMS: [JwsAlgorithm; 8] = [
    // The first algorithm of a type is the one of keys without `alg`.
    JwsAlgorithm { name: "RS256", key_type: ("RSA", None), key_id: alg_id::RSA_ENCRYPTION, signature_id: alg_id::RSA_PKCS1_SHA256 },
    JwsAlgorithm { name: "RS384", key_type: ("RSA", None), key_id: alg_id::RSA_ENCRYPTION, signature_id: alg_id::RSA_PKCS1_SHA384 },
    JwsAlgorithm { name: "RS512", key_type: ("RSA", None), key_id: alg_id::RSA_ENCRYPTION, signature_id: alg_id::RSA_PKCS1_SHA512 },
    JwsAlgorithm { name: "PS256", key_type: ("RSA", None), key_id: alg_id::RSA_ENCRYPTION, signature_id: alg_id::RSA_PSS_SHA256 },
    JwsAlgorithm { name: "PS384", key_type: ("RSA", None), key_id: alg_id::RSA_ENCRYPTION, signature_id: alg_id::RSA_PSS_SHA384 },
    JwsAlgorithm { name: "PS512", key_type: ("RSA", None), key_id: alg_id::RSA_ENCRYPTION, signature_id: alg_id::RSA_PSS_SHA512 },
    JwsAlgorithm { name: "ES256", key_type: ("EC", Some("P-256")), key_id: alg_id::ECDSA_P256, signature_id: alg_id::ECDSA_SHA256 },
    JwsAlgorithm { name: "ES384", key_type: ("EC", Some("P-384")), key_id: alg_id::ECDSA_P384, signature_id: alg_id::ECDSA_SHA384 },
];

/// The fields of a JSON Web Key that are used here.
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

/// A public key that verifies signatures of one algorithm.
#[derive(Debug, Clone)]
pub(super) struct SigningKey {
    /// `kid`, by which tokens refer to the key.
    pub id: Option<String>,
    /// `alg`, such as `RS256`.
    pub algorithm: &'static str,
    /// Encoded like in a certificate.
    public_key: Vec<u8>,
    /// Size of `r` and of `s` in the signatures of an elliptic curve.
    scalar_bytes: Option<usize>,
    verifier: &'static dyn SignatureVerificationAlgorithm,
}

/// Reads the usable keys of a JSON Web Key Set. Keys for other purposes or of other types are skipped. `None` if the
/// document is no key set.
pub(super) fn signing_keys(document: &Value) -> Option<Vec<SigningKey>> {
    let keys = document.get("keys")?.as_array()?;
    Some(keys.iter().filter_map(|key| SigningKey::new(&Jwk::deserialize(key).ok()?)).collect())
}

impl SigningKey {
    fn new(key: &Jwk) -> Option<Self> {
        let key_type = (key.kty.as_str(), key.crv.as_deref());
        let algorithm = ALGORITHMS.iter().find(|algorithm| {
            algorithm.key_type == key_type && key.alg.as_deref().is_none_or(|name| name == algorithm.name)
        })?;
        if key.usage.as_deref().is_some_and(|usage| usage != "sig") {
            return None;
        }
        let (public_key, scalar_bytes) = match key.kty.as_str() {
            "RSA" => (rsa_public_key(&decode(&key.n)?, &decode(&key.e)?), None),
            _ => {
                let (x, y) = (decode(&key.x)?, decode(&key.y)?);
                ([&[4], &x[..], &y[..]].concat(), Some(x.len()))
            }
        };
        let verifiers = hcube_tls::provider().signature_verification_algorithms.all;
        let verifier = verifiers.iter().copied().find(|verifier| {
            (verifier.public_key_alg_id(), verifier.signature_alg_id())
                == (algorithm.key_id, algorithm.signature_id)
        })?;
        Some(Self { id: key.kid.clone(), algorithm: algorithm.name, public_key, scalar_bytes, verifier })
    }

    /// Whether the signature of a token is valid.
    pub fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        let encoded = match self.scalar_bytes {
            None => None,
            Some(bytes) if signature.len() == 2 * bytes => Some(ecdsa_signature(signature.split_at(bytes))),
            Some(_) => return false,
        };
        let signature = encoded.as_deref().unwrap_or(signature);
        self.verifier.verify_signature(&self.public_key, message, signature).is_ok()
    }
}

fn decode(text: &Option<String>) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.as_ref()?).ok()
}

/// `RSAPublicKey` of RFC 8017.
fn rsa_public_key(modulus: &[u8], exponent: &[u8]) -> Vec<u8> {
    der(0x30, &[der_integer(modulus), der_integer(exponent)].concat())
}

/// `ECDSA-Sig-Value` of RFC 3279. Tokens contain `r` and `s` without it.
fn ecdsa_signature((r, s): (&[u8], &[u8])) -> Vec<u8> {
    der(0x30, &[der_integer(r), der_integer(s)].concat())
}

/// Encodes an unsigned number. DER requires the shortest form, whose first bit is the sign.
fn der_integer(big_endian: &[u8]) -> Vec<u8> {
    let zeros = big_endian.iter().take_while(|byte| **byte == 0).count();
    let digits = &big_endian[zeros..];
    let sign: &[u8] = if digits.first().is_none_or(|byte| *byte >= 0x80) { &[0] } else { &[] };
    der(0x02, &[sign, digits].concat())
}

/// Encodes a value with its tag and length.
fn der(tag: u8, value: &[u8]) -> Vec<u8> {
    let length = value.len().to_be_bytes();
    let zeros = length.iter().take_while(|byte| **byte == 0).count();
    let digits = &length[zeros..];
    let mut out = vec![tag];
    match value.len() {
        short @ 0..0x80 => out.push(short as u8),
        _ => out.extend([&[0x80 | digits.len() as u8], digits].concat()),
    }
    out.extend_from_slice(value);
    out
}

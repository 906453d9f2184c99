//! Signatures of project Wycheproof, which show known mistakes of implementations.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use wycheproof::{TestResult, ecdsa, rsa_pkcs1_verify, rsa_pss_verify};

use super::super::jwk::{SigningKey, signing_keys};

fn number(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

fn key(jwk: &Value) -> SigningKey {
    signing_keys(&json!({"keys": [jwk]})).unwrap().pop().unwrap()
}

/// Checks all signatures of a test set.
macro_rules! check {
    ($module:ident::$set:ident, $jwk:expr) => {
        let set = $module::TestSet::load($module::TestName::$set).unwrap();
        assert!(set.number_of_tests > 0);
        for group in set.test_groups {
            let key = key(&$jwk(&group.key));
            for test in group.tests {
                let accepted = key.verifies(&test.msg, &test.sig);
                // Programs may refuse signatures that are merely acceptable.
                if test.result != TestResult::Acceptable {
                    assert_eq!(accepted, test.result == TestResult::Valid, "{} {test:?}", stringify!($set));
                }
            }
        }
    };
}

#[test]
fn rsa_signatures() {
    let jwk = |algorithm: &'static str| move |key: &wycheproof::RsaPublic| json!({"kty": "RSA", "alg": algorithm, "n": number(&key.n), "e": number(&key.e)});
    check!(rsa_pkcs1_verify::Rsa2048Sha256, jwk("RS256"));
    check!(rsa_pkcs1_verify::Rsa3072Sha384, jwk("RS384"));
    check!(rsa_pkcs1_verify::Rsa4096Sha512, jwk("RS512"));
    check!(rsa_pss_verify::RsaPss2048Sha256Mgf1SaltLen32, jwk("PS256"));
    check!(rsa_pss_verify::RsaPss2048Sha384Mgf1SaltLen48, jwk("PS384"));
}

#[test]
fn ecdsa_signatures() {
    let jwk = |curve: &'static str| {
        move |key: &wycheproof::EcdsaPublic| {
            // The point begins with a byte for its form.
            let (x, y) = key.key[1..].split_at(key.key.len() / 2);
            json!({"kty": "EC", "crv": curve, "x": number(x), "y": number(y)})
        }
    };
    check!(ecdsa::EcdsaSecp256r1Sha256P1363, jwk("P-256"));
    check!(ecdsa::EcdsaSecp384r1Sha384P1363, jwk("P-384"));
}

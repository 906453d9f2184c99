//! SASL: a client sends its token as the password of PLAIN, or as OAUTHBEARER (RFC 7628).

use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::{ErrorCode, SaslHandshakeRequestData, SaslHandshakeResponseData};

const OAUTHBEARER: &str = "OAUTHBEARER";
const PLAIN: &str = "PLAIN";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mechanism {
    Plain,
    OauthBearer,
}

/// Chooses the mechanism that the client wants.
pub(super) fn handshake(
    request: &SaslHandshakeRequestData,
) -> (Option<Mechanism>, SaslHandshakeResponseData) {
    let mechanism = match request.mechanism.as_str() {
        PLAIN => Some(Mechanism::Plain),
        OAUTHBEARER => Some(Mechanism::OauthBearer),
        _ => None,
    };
    let error = if mechanism.is_some() { ErrorCode::None } else { ErrorCode::UnsupportedSaslMechanism };
    let mechanisms = [OAUTHBEARER, PLAIN].map(KafkaString::from_static).to_vec();
    let response =
        SaslHandshakeResponseData::default().with_error_code(error.into()).with_mechanisms(mechanisms);
    (mechanism, response)
}

impl Mechanism {
    /// The token in the client's message. `None` if the message is malformed.
    pub fn token(self, message: &[u8]) -> Option<&[u8]> {
        match self {
            // authorization id NUL user NUL password
            Self::Plain => message.split(|byte| *byte == 0).nth(2),
            // n,, ^A key=value ^A ... ^A ^A
            Self::OauthBearer => {
                message.split(|byte| *byte == 1).find_map(|pair| pair.strip_prefix(b"auth=Bearer "))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_mechanisms_carry_a_token() {
        assert_eq!(Mechanism::Plain.token(b"\0token\0secret"), Some(&b"secret"[..]));
        assert_eq!(Mechanism::Plain.token(b"secret"), None);
        let message = b"n,,\x01auth=Bearer a.b.c\x01\x01";
        assert_eq!(Mechanism::OauthBearer.token(message), Some(&b"a.b.c"[..]));
        assert_eq!(Mechanism::OauthBearer.token(b"n,,\x01\x01"), None);
    }
}

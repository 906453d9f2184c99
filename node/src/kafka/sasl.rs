//! SASL: a client sends its token as the password of PLAIN, or as OAUTHBEARER (RFC 7628). A user logs in with SCRAM.

use hcube_core::access::ScramMechanism;
use kacrab_protocol::KafkaString;
use kacrab_protocol::generated::{ErrorCode, SaslHandshakeRequestData, SaslHandshakeResponseData};

use crate::service::access::admission::Senders;

const BEARER: &[u8] = b"Bearer ";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mechanism {
    Plain,
    OauthBearer,
    Scram(ScramMechanism),
}

/// The mechanisms of a port. A peer without TLS has no users.
pub(super) fn offered(senders: Senders, has_users: bool) -> &'static [Mechanism] {
    use Mechanism::{OauthBearer, Plain, Scram};
    const ALL: &[Mechanism] =
        &[OauthBearer, Plain, Scram(ScramMechanism::Sha256), Scram(ScramMechanism::Sha512)];
    let (tokens, passwords) = ALL.split_at(2);
    match senders {
        Senders::Clients if has_users => ALL,
        Senders::Clients | Senders::Administrators => tokens,
        Senders::Plaintext => passwords,
        Senders::Certified => &[],
    }
}

/// Chooses the mechanism that the client wants.
pub(super) fn handshake(
    request: &SaslHandshakeRequestData,
    offered: &[Mechanism],
) -> (Option<Mechanism>, SaslHandshakeResponseData) {
    let mechanism = offered.iter().copied().find(|one| one.name() == request.mechanism.as_str());
    let error = if mechanism.is_some() { ErrorCode::None } else { ErrorCode::UnsupportedSaslMechanism };
    let mechanisms = offered.iter().map(|one| KafkaString::from_static(one.name())).collect();
    let response =
        SaslHandshakeResponseData::default().with_error_code(error.into()).with_mechanisms(mechanisms);
    (mechanism, response)
}

impl Mechanism {
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::OauthBearer => "OAUTHBEARER",
            Self::Scram(mechanism) => mechanism.as_str(),
        }
    }

    /// The token in the client's message. `None` if the message is malformed.
    pub fn token(self, message: &[u8]) -> Option<&[u8]> {
        match self {
            Self::Scram(_) => None,
            // authorization id NUL user NUL password
            Self::Plain => message.split(|byte| *byte == 0).nth(2),
            // n,, ^A key=value ^A ... ^A ^A
            Self::OauthBearer => message.split(|byte| *byte == 1).find_map(|pair| {
                let (scheme, token) = pair.strip_prefix(b"auth=")?.split_at_checked(BEARER.len())?;
                scheme.eq_ignore_ascii_case(BEARER).then(|| token.trim_ascii_start())
            }),
        }
    }

    /// The authorization ID in a message with a token, if the client wants another identity than its own.
    pub fn acts_as(self, message: &[u8]) -> Option<&[u8]> {
        let id = match self {
            Self::Scram(_) => None,
            Self::Plain => {
                let mut fields = message.split(|byte| *byte == 0);
                fields.next().filter(|id| Some(*id) != fields.next())
            }
            Self::OauthBearer => message.split(|byte| *byte == b',').nth(1)?.strip_prefix(b"a="),
        };
        id.filter(|id| !id.is_empty())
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

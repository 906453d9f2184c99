//! The server's side of SCRAM (RFC 5802), without channel binding. Pure: the caller has the nonce and the users.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hcube_core::access::{ScramCredential, ScramMechanism, UserName};
use hcube_metadata::access::Accounts;
use hcube_tls::scram::{hash, sign};
use subtle::ConstantTimeEq as _;

use crate::service::access::accounts::{SALT_ALPHABET, SALT_BYTES};

/// The first message is kept until the second one, before its sender is known.
const MESSAGE_BYTES_MAX: usize = 2048;

/// A login between its two rounds.
#[derive(Debug)]
pub(super) struct ScramExchange {
    pub user: UserName,
    pub mechanism: ScramMechanism,
    header: String,
    /// The first message of the client, without its header.
    first: String,
    client_nonce: String,
    nonce: String,
    /// The response to the first message.
    pub challenge: String,
    /// Invented for an unknown user.
    credential: ScramCredential,
    /// `None` for an unknown user.
    since: Option<u64>,
}

impl ScramExchange {
    /// Reads the first message. `None` if it is malformed. `secret` makes the salts of unknown users, and is the same at all peers.
    pub fn begin(
        mechanism: ScramMechanism,
        message: &[u8],
        accounts: &Accounts,
        secret: &[u8],
        server_nonce: &str,
    ) -> Option<Self> {
        let text = str::from_utf8(message).ok().filter(|text| text.len() <= MESSAGE_BYTES_MAX)?;
        let (acts_as, first) =
            text.strip_prefix("n,").or_else(|| text.strip_prefix("y,"))?.split_once(',')?;
        let mut fields = first.split(',');
        let name = fields.next()?.strip_prefix("n=")?;
        let client_nonce = fields.next()?.strip_prefix("r=")?;
        let is_valid = (acts_as.is_empty() || acts_as.strip_prefix("a=") == Some(name))
            && !client_nonce.is_empty()
            && client_nonce.bytes().all(|byte| byte.is_ascii_graphic())
            && fields.all(|extension| extension != "tokenauth=true");
        let user = UserName::new(&unescape(name).filter(|_| is_valid)?).ok()?;
        // Also for known users, so that both take the same time.
        let invented = invent(mechanism, &user, accounts, secret);
        let (since, credential) = stored(accounts, &user, mechanism).unzip();
        let credential = credential.unwrap_or(&invented).clone();
        let nonce = format!("{client_nonce}{server_nonce}");
        Some(Self {
            user,
            mechanism,
            header: text[..text.len() - first.len()].to_owned(),
            first: first.to_owned(),
            client_nonce: client_nonce.to_owned(),
            challenge: format!(
                "r={nonce},s={},i={}",
                STANDARD.encode(&credential.salt),
                credential.iterations
            ),
            nonce,
            credential,
            since,
        })
    }

    /// Checks the second message. Returns [`ScramUser::since`](hcube_metadata::access::ScramUser::since) and the response.
    pub fn finish(&self, message: &[u8]) -> Option<(u64, String)> {
        let text = str::from_utf8(message).ok().filter(|text| text.len() <= 3 * MESSAGE_BYTES_MAX)?;
        let (signed, proof) = text.rsplit_once(",p=")?;
        let mut fields = signed.split(',');
        let header = STANDARD.decode(fields.next()?.strip_prefix("c=")?).ok()?;
        // librdkafka before 2.6.1 sends its own nonce twice.
        let before_nonce = fields.next()?.strip_prefix("r=")?.strip_suffix(&self.nonce)?;
        if header != self.header.as_bytes() || !["", &self.client_nonce].contains(&before_nonce) {
            return None;
        }
        let ScramCredential { stored_key, server_key, .. } = &self.credential;
        let all = format!("{},{},{signed}", self.first, self.challenge);
        let signature = sign(self.mechanism, stored_key, all.as_bytes());
        let proof = STANDARD.decode(proof).ok().filter(|proof| proof.len() == signature.len())?;
        let client_key: Vec<u8> = proof.iter().zip(signature).map(|(one, other)| one ^ other).collect();
        let is_proven = bool::from(hash(self.mechanism, &client_key).ct_eq(stored_key));
        let since = self.since.filter(|_| is_proven)?;
        Some((since, format!("v={}", STANDARD.encode(sign(self.mechanism, server_key, all.as_bytes())))))
    }

    /// Whether the user was created, changed or deleted since the first message.
    pub fn is_outdated(&self, accounts: &Accounts) -> bool {
        stored(accounts, &self.user, self.mechanism) != self.since.map(|since| (since, &self.credential))
    }
}

fn stored<'a>(
    accounts: &'a Accounts,
    name: &UserName,
    mechanism: ScramMechanism,
) -> Option<(u64, &'a ScramCredential)> {
    let user = accounts.users.get(name)?;
    Some((user.since, user.credentials.get(&mechanism)?))
}

fn unescape(name: &str) -> Option<String> {
    let is_valid = name.split('=').skip(1).all(|rest| rest.starts_with("2C") || rest.starts_with("3D"));
    is_valid.then(|| name.replace("=2C", ",").replace("=3D", "="))
}

/// A stable credential that no password fits. Its iterations and the form of its salt are those of the oldest user.
fn invent(mechanism: ScramMechanism, name: &UserName, accounts: &Accounts, secret: &[u8]) -> ScramCredential {
    let all =
        accounts.users.values().filter_map(|user| Some((user.since, user.credentials.get(&mechanism)?)));
    let model = all.min_by_key(|(since, _)| *since).map(|(_, credential)| credential);
    let block =
        |number: u32| sign(mechanism, secret, format!("invented credential {number} of {name}").as_bytes());
    let is_text = model.is_none_or(|model| model.salt.iter().all(|byte| SALT_ALPHABET.contains(byte)));
    let salt = (1..)
        .flat_map(block)
        .map(|byte| if is_text { SALT_ALPHABET[usize::from(byte) % SALT_ALPHABET.len()] } else { byte });
    ScramCredential {
        iterations: model.map_or(*ScramCredential::ITERATIONS.start(), |model| model.iterations),
        salt: salt.take(model.map_or(SALT_BYTES, |model| model.salt.len())).collect(),
        stored_key: block(0),
        server_key: block(0),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use hcube_metadata::access::ScramUser;
    use hcube_tls::scram::credential;
    use proptest::prelude::*;

    use super::*;

    const SHA256: ScramMechanism = ScramMechanism::Sha256;

    fn accounts(name: &str) -> Accounts {
        let user = ScramUser {
            since: 7,
            credentials: [(SHA256, credential(SHA256, b"salted", b"salt", 8192))].into(),
        };
        Accounts {
            users: BTreeMap::from([(UserName::new(name).unwrap(), user)]).into(),
            ..Accounts::default()
        }
    }

    fn begin(message: &str) -> Option<ScramExchange> {
        ScramExchange::begin(SHA256, message.as_bytes(), &accounts("alice"), b"secret", "S")
    }

    fn prove(exchange: &ScramExchange, salted: &[u8], signed: &str) -> Vec<u8> {
        let key = sign(SHA256, salted, b"Client Key");
        let all = format!("{},{},{signed}", exchange.first, exchange.challenge);
        let signature = sign(SHA256, &hash(SHA256, &key), all.as_bytes());
        let proof: Vec<u8> = key.iter().zip(signature).map(|(one, other)| one ^ other).collect();
        format!("{signed},p={}", STANDARD.encode(proof)).into()
    }

    #[test]
    fn the_password_the_header_and_the_nonce_are_checked() {
        let exchange = begin("n,,n=alice,r=C").unwrap();
        let passes = |salted, signed| exchange.finish(&prove(&exchange, salted, signed)).is_some();
        assert!(passes(b"salted", "c=biws,r=CS") && passes(b"salted", "c=biws,r=CCS"));
        assert!(!passes(b"salty!", "c=biws,r=CS"));
        for signed in
            ["c=biws,r=C", "c=biws,r=S", "c=biws,r=xCS", "c=biws,r=CCCS", "c=biws,r=CSx", "c=eSws,r=CS"]
        {
            assert!(!passes(b"salted", signed), "{signed}");
        }
        for first in [
            "n,a=bob,n=alice,r=C",
            "p=tls-unique,,n=alice,r=C",
            "n,,n=a=b,r=C",
            "n,,n=alice,r=",
            "n,,n=alice,r=C,tokenauth=true",
        ] {
            assert!(begin(first).is_none(), "{first}");
        }
    }

    #[test]
    fn an_unknown_user_looks_like_a_known_one() {
        let [alice, bob, again, carol] =
            ["alice", "bob", "bob", "carol"].map(|name| begin(&format!("n,,n={name},r=C")).unwrap());
        assert_eq!(bob.challenge, again.challenge);
        assert_ne!(bob.challenge, carol.challenge);
        assert_eq!((bob.challenge.len(), bob.credential.iterations), (alice.challenge.len(), 8192));
        assert_eq!(bob.finish(&prove(&bob, b"salted", "c=biws,r=CS")), None);
        assert_eq!(
            [&alice, &bob, &carol].map(|exchange| exchange.is_outdated(&accounts("bob"))),
            [true, true, false]
        );
    }

    proptest! {
        #[test]
        fn any_name_logs_in(name in "([,=]|2C|3D|\\PC){1,20}") {
            let first = format!("n,,n={},r=C", name.replace('=', "=3D").replace(',', "=2C"));
            let exchange = ScramExchange::begin(SHA256, first.as_bytes(), &accounts(&name), b"secret", "S").unwrap();
            prop_assert!(exchange.finish(&prove(&exchange, b"salted", "c=biws,r=CS")).is_some());
        }

        #[test]
        fn changed_messages_never_log_in(first in "(n,,n=)?([nyarp]=?|,|,r=|\\PC){0,12}", at: prop::sample::Index, bits in 1u8..) {
            let exchange = begin("n,,n=alice,r=C").unwrap();
            let mut second = prove(&exchange, b"salted", "c=biws,r=CS");
            prop_assert_eq!(begin(&first).and_then(|other| other.finish(&second)), None);
            *at.get_mut(&mut second) ^= bits;
            prop_assert_eq!(exchange.finish(&second), None);
            prop_assert_eq!(exchange.finish(first.as_bytes()), None);
        }
    }
}

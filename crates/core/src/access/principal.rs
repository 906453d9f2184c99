//! The senders of requests.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::identity::{Identity, as_text};

const USER_PREFIX: &str = "User:";
/// Scopes have the length of a name as a `u8`.
const USER_BYTES_MAX: usize = u8::MAX as usize;

/// A user of Kafka's protocol, written `User:alice` or `User:CN=alice`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct UserName(String);

/// Error returned if a text is not a [`UserName`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "a user is written User:NAME, and its name has 1 to {USER_BYTES_MAX} bytes without control characters; only ACLs take User:*"
)]
pub struct InvalidUser;

impl UserName {
    /// The user who logs in with this name.
    pub fn new(name: &str) -> Result<Self, InvalidUser> {
        let is_valid =
            (1..=USER_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control) && name != "*";
        is_valid.then(|| Self(format!("{USER_PREFIX}{name}"))).ok_or(InvalidUser)
    }

    /// The user of a client without a login.
    #[must_use]
    pub fn anonymous() -> Self {
        Self(format!("{USER_PREFIX}ANONYMOUS"))
    }

    /// The name without `User:`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0[USER_PREFIX.len()..]
    }

    /// The name with `User:`, as in ACLs.
    #[must_use]
    pub fn principal(&self) -> &str {
        &self.0
    }
}

impl FromStr for UserName {
    type Err = InvalidUser;

    fn from_str(text: &str) -> Result<Self, InvalidUser> {
        Self::new(text.strip_prefix(USER_PREFIX).ok_or(InvalidUser)?)
    }
}

impl fmt::Display for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Any sender of a request. A client has the same text as its [`Identity`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Principal {
    /// A client of a peer without TLS, which does not authenticate its clients.
    Anyone,
    /// The holder of the administration token.
    Administrator,
    /// The holder of another token. ACLs do not apply to it.
    Client(Identity),
    /// Only ACLs give it rights.
    User(UserName),
}

impl FromStr for Principal {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "anyone" => Ok(Self::Anyone),
            "administrator" => Ok(Self::Administrator),
            _ if text.starts_with(USER_PREFIX) => {
                text.parse().map(Self::User).map_err(|error| error.to_string())
            }
            _ => text
                .parse()
                .map(Self::Client)
                .map_err(|error| format!("{error}; a user is written User:NAME")),
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Anyone => f.write_str("anyone"),
            Self::Administrator => f.write_str("administrator"),
            Self::Client(identity) => identity.fmt(f),
            Self::User(user) => user.fmt(f),
        }
    }
}

as_text!(UserName: InvalidUser, Principal: String);

//! Invitations: what a new server needs for its first request to the hypercube.
//!
//! Text: `hcube_join_`, then base64 for URLs of these bytes: version 1 (`u8`), end of validity in seconds since 1970 (`u32`),
//! 16 random bytes, name and public key of the certificate authority ([`AuthorityKey`]), and the first 4 bytes of the
//! SHA-256 of everything before. Numbers are big-endian.
//!
//! The random bytes are the text of a static token without rights, which every peer knows by its hash.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, bail};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use hcube_api::access::{PutToken, Sha256Hex, TOKEN_PREFIX, TokenRights};
use hcube_api::admin::{INVITATION_PREFIX, JoinServer, ServerSecrets};
use hcube_api::{Problem, paths};
use hcube_core::topic::Name;
use hcube_tls::AuthorityKey;
use sha2::{Digest as _, Sha256};

use super::address::ServerAddress;

const PREFIX: &str = "hcube_join_";
const VERSION: u8 = 1;
/// Timeout of the request with an invitation. The peer looks up a name meanwhile.
const TIMEOUT: Duration = Duration::from_secs(15);
/// What to do without a valid invitation.
const RENEW: &str =
    "run `hcube server invite` on a server of the hypercube, and use the command that it prints";

/// An invitation to join a hypercube.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinInvitation {
    secret: [u8; 16],
    expires_at: u32,
    authority: AuthorityKey,
}

impl JoinInvitation {
    /// Creates an invitation to the hypercube with this certificate authority.
    pub fn new(ca: &str, valid_for: Duration) -> anyhow::Result<Self> {
        let end =
            SystemTime::now().checked_add(valid_for).and_then(|end| end.duration_since(UNIX_EPOCH).ok());
        let end = end.and_then(|end| u32::try_from(end.as_secs()).ok());
        Ok(Self {
            // The generator is cryptographically secure and seeded by the operating system.
            secret: rand::random(),
            expires_at: end.context("an invitation cannot be valid for so long")?,
            authority: AuthorityKey::from_pem(ca)?,
        })
    }

    /// Name and hash of the static token that peers check.
    pub fn token(&self) -> anyhow::Result<(Name, PutToken)> {
        let sha256 = Sha256Hex(Sha256::digest(self.bearer()).into());
        let name = format!("{INVITATION_PREFIX}{}", &sha256.to_string()[..8]).parse()?;
        let expires_at_ms = Some(u64::from(self.expires_at) * 1000);
        let rights = TokenRights { verbs: [].into(), topics: Vec::new(), expires_at_ms };
        Ok((name, PutToken { sha256, rights }))
    }

    fn bearer(&self) -> String {
        format!("{TOKEN_PREFIX}{}", self.secret.map(|byte| format!("{byte:02x}")).concat())
    }

    pub fn encode(&self) -> anyhow::Result<String> {
        let end = self.expires_at.to_be_bytes();
        let authority = self.authority.encode()?;
        let mut bytes = [&[VERSION][..], &end, &self.secret, &authority].concat();
        bytes.extend_from_slice(&checksum(&bytes));
        Ok(format!("{PREFIX}{}", BASE64.encode(bytes)))
    }

    /// Parses an invitation. It may have expired.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        // A terminal may have broken the text into lines.
        let text: String = text.chars().filter(|c| !c.is_whitespace()).collect();
        let Some(encoded) = text.strip_prefix(PREFIX) else {
            bail!("this is not an invitation, which begins with {PREFIX}; {RENEW}");
        };
        let incomplete = || format!("the invitation is incomplete or has a typing error; {RENEW}");
        let bytes = BASE64.decode(encoded).ok().with_context(incomplete)?;
        let (content, check) = bytes.split_last_chunk::<4>().with_context(incomplete)?;
        anyhow::ensure!(checksum(content) == *check, incomplete());
        let (version, rest) = content.split_first().with_context(incomplete)?;
        anyhow::ensure!(
            *version == VERSION,
            "the invitation is from a newer hcube; install the same version here"
        );
        let (end, rest) = rest.split_first_chunk().with_context(incomplete)?;
        let (secret, authority) = rest.split_first_chunk().with_context(incomplete)?;
        let authority = AuthorityKey::decode(authority).with_context(incomplete)?;
        Ok(Self { secret: *secret, expires_at: u32::from_be_bytes(*end), authority })
    }

    /// Gets the secrets of the hypercube from one of its servers, over a connection that the invitation authenticates.
    pub async fn redeem(&self, member: &ServerAddress, peer_address: &str) -> anyhow::Result<ServerSecrets> {
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(self.authority.client_config()?)
            .timeout(TIMEOUT)
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none());
        let body = serde_json::to_vec(&JoinServer { peer_address: peer_address.to_owned() })?;
        let request = client.build()?.post(format!("{}{}", member.admin_url(), paths::JOIN));
        let request =
            request.bearer_auth(self.bearer()).header("content-type", "application/json").body(body);
        let response = request.send().await.map_err(|error| explain(&error, member))?;
        let (status, body) = (response.status(), response.bytes().await?);
        if status.is_success() {
            return serde_json::from_slice(&body)
                .with_context(|| format!("{member} sent an invalid response"));
        }
        let problem: Problem = serde_json::from_slice(&body)
            .with_context(|| format!("{member} responded with status {status}; is it a server of hcube?"))?;
        Err(match problem.code {
            hcube_api::Code::Unauthorized => {
                let ended = SystemTime::now() >= UNIX_EPOCH + Duration::from_secs(self.expires_at.into());
                let why = if ended { "has expired" } else { "is unknown there, has expired or was revoked" };
                anyhow::anyhow!("{member} refuses the invitation, which {why}; {RENEW}")
            }
            hcube_api::Code::NotFound => {
                anyhow::anyhow!(
                    "{member} has an older version of hcube without invitations; upgrade it first"
                )
            }
            _ => anyhow::Error::new(hcube_client::Error::from(problem)).context(format!("{member} refuses")),
        })
    }
}

impl std::fmt::Debug for JoinInvitation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("JoinInvitation").field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let hash: [u8; 32] = Sha256::digest(bytes).into();
    [hash[0], hash[1], hash[2], hash[3]]
}

/// Adds the likely reason of a failed TLS handshake.
fn explain(error: &reqwest::Error, member: &ServerAddress) -> anyhow::Error {
    let mut causes = vec![error.to_string()];
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        causes.push(cause.to_string());
        source = cause.source();
    }
    let text = causes.join(": ");
    let advice = if text.contains("UnknownIssuer") || text.contains("BadSignature") {
        "it belongs to another hypercube than the invitation"
    } else if text.contains("not valid for name") || text.contains("NotValidForName") {
        "its certificate has another name: use the address that `hcube server status` shows there"
    } else if text.contains("xpired") || text.contains("NotValidYet") || text.contains("not valid yet") {
        "the clocks of both servers differ; set them, for example with `timedatectl set-ntp true`"
    } else {
        "see `hcube server status` there"
    };
    anyhow::anyhow!("no secure connection to {member}: {advice} ({text})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invitations_round_trip_and_detect_errors() {
        let ca = hcube_tls::Authority::new("hcube").unwrap();
        let invitation = JoinInvitation::new(ca.certificates_pem(), Duration::from_secs(60)).unwrap();
        let text = invitation.encode().unwrap();
        assert!(text.len() < 220, "{} characters are too many for a command line", text.len());
        assert!(text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-'));
        assert_eq!(JoinInvitation::parse(&text).unwrap(), invitation);
        let broken = format!(" {}\n  {}\n", &text[..80], &text[80..]);
        assert_eq!(JoinInvitation::parse(&broken).unwrap(), invitation);
        for wrong in
            ["", "hcube_join_", &text[..text.len() - 1], &text[1..], &text.replace(&text[40..41], "~")]
        {
            assert!(JoinInvitation::parse(wrong).is_err(), "{wrong}");
        }
        assert!(!format!("{invitation:?}").contains("secret"));
    }

    #[test]
    fn the_token_of_an_invitation_has_no_rights_and_expires() {
        let ca = hcube_tls::Authority::new("hcube").unwrap();
        let invitation = JoinInvitation::new(ca.certificates_pem(), Duration::from_secs(60)).unwrap();
        let (name, token) = invitation.token().unwrap();
        assert!(hcube_api::admin::is_invitation(&name, &token.into()));
        assert!(JoinInvitation::new(ca.certificates_pem(), Duration::MAX).is_err());
    }
}

//! `hcube token`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, bail};
use hcube_api::access::{PutToken, Sha256Hex, TOKEN_PREFIX, TokenRights};
use hcube_api::accounts::{AccessDetails, RenewToken, SecretStatus, TokenDefinition};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, Table};
use hcube_cli_common::units::Bound;
use hcube_core::access::{Right, TopicPattern, TopicRights, Verb, rights_for, split_rights};
use hcube_core::topic::Name;
use serde::Serialize;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::args::TokenCommand;
use super::rights::RightPairs;
use crate::args::checked::Checked;
use crate::cluster::Administration;
use crate::k8s::PortForward;
use crate::rough_time::about;
use crate::topics::topic::age_text;

/// A token in the JSON output. One that does not observe and was never renewed has only its rights.
#[derive(Debug, Serialize)]
pub(super) struct ListedToken<'t> {
    #[serde(flatten)]
    rights: &'t TokenRights,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    observe: bool,
    /// All rights, if they have different topics.
    #[serde(skip_serializing_if = "Option::is_none")]
    topics_by_right: Option<&'t TopicRights>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    previous_secrets: Vec<&'t SecretStatus>,
}

impl ListedToken<'_> {
    fn all_rights(&self) -> TopicRights {
        let rights = self
            .rights
            .verbs
            .iter()
            .map(|verb| Right::from(*verb))
            .chain(self.observe.then_some(Right::Observe));
        self.topics_by_right.cloned().unwrap_or_else(|| rights_for(rights, &self.rights.topics))
    }

    /// The columns `may` and `topics`, with at least one row.
    pub(super) fn rows(&self) -> Vec<[String; 2]> {
        let row = |(rights, topics): (Vec<Right>, Vec<TopicPattern>)| {
            [joined(rights.into_iter().map(Right::as_str)), joined(topics)]
        };
        match self.topics_by_right {
            Some(rights) => split_rights(rights).into_iter().map(row).collect(),
            None => vec![[rights_text(&self.rights.verbs, self.observe), joined(&self.rights.topics)]],
        }
    }
}

/// JSON output of `hcube token create` and `renew`.
#[derive(Debug, Serialize)]
struct CreatedToken<'t> {
    name: &'t str,
    token: &'t str,
    #[serde(flatten)]
    listed: ListedToken<'t>,
}

/// Runs the command.
pub async fn run(
    command: TokenCommand,
    connection: &Connection,
    forward: Option<&PortForward>,
    output: &Output,
) -> anyhow::Result<()> {
    use TokenCommand::{Alter, Create, List, Renew, Retire, Revoke};
    let (Create { admin, .. }
    | Alter { admin, .. }
    | Renew { admin, .. }
    | Retire { admin, .. }
    | List { admin }
    | Revoke { admin, .. }) = &command;
    let administration = Administration::find(admin, connection, forward).await?;
    let admins = administration.admins();
    let details = admins.call(async |admin| admin.access_details().await).await?;
    let tokens = listed(&details);
    let find = |name: &Name| {
        tokens.get(name).ok_or_else(|| {
            ExitError::not_found(format!("there is no token {name}; list all tokens with `hcube token list`"))
        })
    };
    match command {
        Create { name, rights: Checked(pairs), expires, .. } => {
            if find(&name).is_ok() {
                bail!(
                    "token {name} exists; `hcube token renew {name}` prints a new secret, and `hcube token alter {name}` changes its rights"
                );
            }
            let (text, RenewToken { sha256, expires_at_ms }) = new_secret(expires);
            let all = pairs.merged();
            let mut rules = split_rights(&all).into_iter();
            let (first, topics) = rules.next().unwrap_or_default();
            let rights = TokenRights {
                verbs: first.iter().filter_map(|right| right.verb()).collect(),
                topics,
                expires_at_ms,
            };
            let mut token =
                TokenDefinition::new(PutToken { sha256, rights }, first.contains(&Right::Observe));
            token.further_rights = RightPairs(rules.collect()).merged();
            admins.call(async |admin| admin.define_token(&name, &token).await).await?;
            administration.report_open(output);
            let topics_by_right = Some(&all).filter(|_| !token.further_rights.is_empty());
            let listed = ListedToken {
                rights: &token.rights,
                observe: token.observe,
                topics_by_right,
                previous_secrets: Vec::new(),
            };
            print_secret(&name, &text, listed, output)
        }
        Alter { name, mode, rights: Checked(pairs), .. } => {
            let before = find(&name)?.all_rights();
            let patch = pairs.into_patch(mode, &before)?;
            let details = admins.call(async |admin| admin.alter_token(&name, &patch).await).await?;
            let mut tokens = listed(&details);
            tokens.retain(|other, _| **other == name);
            if !patch.remove.is_empty() && tokens.values().any(|token| token.all_rights() == before) {
                output.info(format_args!("token {name} has no such right, so none was removed"));
            }
            administration.report_open(output);
            output.document(&tokens, |tokens| table(tokens, &details.secrets, now_ms()))
        }
        Renew { name, expires, .. } => {
            let ListedToken { rights, observe, topics_by_right, .. } = *find(&name)?;
            let (text, secret) = new_secret(expires);
            admins
                .call(async |admin| admin.renew_token(&name, &secret).await)
                .await
                .context("cannot renew the token")?;
            if rights.expires_at_ms.is_none_or(|end| end > now_ms()) {
                let expiry = expiry_text(rights.expires_at_ms, now_ms());
                output.info(format_args!("the previous secret {expiry}; when all clients have the new one, run `hcube token retire {name}`"));
            }
            let rights = &TokenRights { expires_at_ms: secret.expires_at_ms, ..rights.clone() };
            print_secret(
                &name,
                &text,
                ListedToken { rights, observe, topics_by_right, previous_secrets: Vec::new() },
                output,
            )
        }
        Retire { name, .. } => {
            find(&name)?;
            admins.call(async |admin| admin.retire_secrets(&name).await).await?;
            output.info(format_args!("only the newest secret of token {name} works now"));
            if output.is_json() { output.json(&json!({ "retired": name })) } else { Ok(()) }
        }
        List { .. } => output.document(&tokens, |tokens| table(tokens, &details.secrets, now_ms())),
        Revoke { name, .. } => {
            find(&name)?;
            admins.call(async |admin| admin.remove_token(&name).await).await?;
            output.info(format_args!("token {name} revoked"));
            if output.is_json() { output.json(&json!({ "revoked": name })) } else { Ok(()) }
        }
    }
}

/// Returns a secret with 256 random bits, and what peers store of it.
fn new_secret(expires: Bound) -> (String, RenewToken) {
    // The generator is cryptographically secure and seeded by the operating system.
    let text =
        format!("{TOKEN_PREFIX}{}", rand::random::<[u8; 32]>().map(|byte| format!("{byte:02x}")).concat());
    let expires_at_ms = match expires {
        Bound::None => None,
        Bound::Some(ms) => Some(now_ms().saturating_add(ms)),
    };
    let sha256 = Sha256Hex(Sha256::digest(&text).into());
    (text, RenewToken { sha256, expires_at_ms })
}

fn print_secret(name: &Name, text: &str, listed: ListedToken<'_>, output: &Output) -> anyhow::Result<()> {
    output.info(format_args!(
        "token {name} {}; it is printed only once. Save it in a file, for --token-file or HCUBE_TOKEN_FILE",
        expiry_text(listed.rights.expires_at_ms, now_ms())
    ));
    if output.is_json() {
        return output.json(&CreatedToken { name: name.as_str(), token: text, listed });
    }
    output.line(text.as_bytes())
}

pub(super) fn listed(details: &AccessDetails) -> BTreeMap<&Name, ListedToken<'_>> {
    let tokens = details.rules.tokens.iter().map(|(name, rights)| {
        let previous_secrets = details
            .secrets
            .iter()
            .filter(|secret| secret.previous && secret.token == name.as_str())
            .collect();
        let observe = details.observing_tokens.contains(name);
        (
            name,
            ListedToken {
                rights,
                observe,
                topics_by_right: details.token_rights.get(name),
                previous_secrets,
            },
        )
    });
    tokens.collect()
}

fn table(tokens: &BTreeMap<&Name, ListedToken<'_>>, secrets: &[SecretStatus], now_ms: u64) -> Table {
    let used = |secret: &SecretStatus| {
        secret.last_used_ms.map(|at| match now_ms.saturating_sub(at) / 1000 {
            ..7200 => "within 2h".to_owned(),
            seconds => format!("{} ago", about(seconds)),
        })
    };
    let mut table = Table::new(["token", "may", "topics", "expiry"]);
    let mut uses = Vec::new();
    for (name, token) in tokens {
        let last_use =
            secrets.iter().find(|secret| secret.token == name.as_str()).and_then(used).unwrap_or_default();
        for [rights, topics] in token.rows() {
            table.row([name.to_string(), rights, topics, expiry_text(token.rights.expires_at_ms, now_ms)]);
            uses.push(last_use.clone());
        }
        for secret in &token.previous_secrets {
            table.row([&format!("{name} (previous)"), "", "", &expiry_text(secret.expires_at_ms, now_ms)]);
            uses.push(used(secret).unwrap_or_default());
        }
    }
    table.optional_column("last used", uses);
    table
}

pub(super) fn rights_text(verbs: &BTreeSet<Verb>, observes: bool) -> String {
    joined(verbs.iter().map(|verb| verb.as_str()).chain(observes.then(|| Right::Observe.as_str())))
}

pub(super) fn joined<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}

pub fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// Formats an expiry as `expires in 90d`, rounded to the largest unit.
pub fn expiry_text(expires_at_ms: Option<u64>, now_ms: u64) -> String {
    let Some(at) = expires_at_ms else { return "never expires".into() };
    let round = |ms: u64| {
        let unit = [86_400_000, 3_600_000, 60_000].into_iter().find(|unit| ms >= *unit).unwrap_or(1000);
        age_text((ms + unit / 2) / unit * unit)
    };
    if at <= now_ms { "expired".into() } else { format!("expires in {}", round(at - now_ms)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_random_and_recognizable() {
        let [one, other] = [(); 2].map(|()| new_secret(Bound::None).0);
        assert_ne!(one, other);
        let digits = one.strip_prefix("hcube_").unwrap();
        assert!(digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()), "{one}");
    }

    #[test]
    fn expiries_are_rounded() {
        assert_eq!(expiry_text(Some(90 * 86_400_000), 1), "expires in 90d");
        assert_eq!(expiry_text(Some(2500), 0), "expires in 3s");
        assert_eq!([expiry_text(None, 0), expiry_text(Some(5), 5)], ["never expires", "expired"]);
    }
}

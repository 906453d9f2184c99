//! `hcube token`, `auth`, `block` and `unblock`.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{anyhow, bail};
use hcube_api::access::{
    AccessQuery, AccessRules, BlockIdentity, PutToken, Sha256Hex, TOKEN_PREFIX, TokenRights,
};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, Table};
use hcube_cli_common::units::Bound;
use hcube_core::access::{AdmittedNamespaces, Grantee};
use serde::Serialize;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::access::args::{AuthCommand, BlockArgs, TokenCommand};
use crate::cluster::Administration;
use crate::k8s::PortForward;
use crate::topics::topic::age_text;

pub mod args;

/// JSON output of `hcube token create`.
#[derive(Debug, Serialize)]
struct CreatedToken<'t> {
    name: &'t str,
    token: &'t str,
    #[serde(flatten)]
    rights: &'t TokenRights,
}

/// Runs `hcube token`.
pub async fn token(
    command: TokenCommand,
    connection: &Connection,
    forward: Option<&PortForward>,
    output: &Output,
) -> anyhow::Result<()> {
    match command {
        TokenCommand::Create { name, verbs, topics, expires, admin } => {
            let administration = Administration::find(&admin, connection, forward).await?;
            let admins = administration.admins();
            if admins.call(async |admin| admin.access_rules().await).await?.tokens.contains_key(&name) {
                bail!(
                    "token {name} exists; choose another name, or revoke it with `hcube token revoke {name}`"
                );
            }
            let expires_at_ms = match expires {
                Bound::None => None,
                Bound::Some(ms) => Some(now_ms().saturating_add(ms)),
            };
            let rights = TokenRights { verbs: verbs.into_iter().collect(), topics, expires_at_ms };
            let text = random_token();
            let put = PutToken { sha256: Sha256Hex(Sha256::digest(&text).into()), rights: rights.clone() };
            admins.call(async |admin| admin.put_token(&name, &put).await).await?;
            output.info(format_args!(
                "token {name} {}; it is printed only once. Save it in a file, for --token-file or HCUBE_TOKEN_FILE",
                expiry_text(expires_at_ms, now_ms())
            ));
            if output.is_json() {
                return output.json(&CreatedToken { name: name.as_str(), token: &text, rights: &rights });
            }
            output.line(text.as_bytes())
        }
        TokenCommand::List { admin } => {
            let administration = Administration::find(&admin, connection, forward).await?;
            let rules = administration.admins().call(async |admin| admin.access_rules().await).await?;
            output.document(&rules.tokens, |_| token_table(&rules, now_ms()))
        }
        TokenCommand::Revoke { name, admin } => {
            let administration = Administration::find(&admin, connection, forward).await?;
            let admins = administration.admins();
            if !admins.call(async |admin| admin.access_rules().await).await?.tokens.contains_key(&name) {
                let text = format!("there is no token {name}; list all tokens with `hcube token list`");
                return Err(ExitError::not_found(text).into());
            }
            admins.call(async |admin| admin.remove_token(&name).await).await?;
            output.info(format_args!("token {name} revoked"));
            if output.is_json() { output.json(&json!({ "revoked": name })) } else { Ok(()) }
        }
    }
}

/// Runs `hcube auth`.
pub async fn auth(
    command: AuthCommand,
    connection: &Connection,
    forward: Option<&PortForward>,
    output: &Output,
) -> anyhow::Result<()> {
    match command {
        AuthCommand::CanI { verb, topic, identity } => {
            let query = AccessQuery { verb, topic, identity };
            let decision = connection.client()?.check_access(&query).await?;
            if output.is_json() {
                output.json(&decision)?;
            } else {
                output.line(if decision.allowed { b"yes" } else { b"no" })?;
            }
            if !decision.allowed {
                return Err(anyhow!(decision.reason));
            }
            output.info(format_args!("{}; rule: {}", decision.identity, decision.reason));
            Ok(())
        }
        AuthCommand::Rules { admin } => {
            let administration = Administration::find(&admin, connection, forward).await?;
            let rules = administration.admins().call(async |admin| admin.access_rules().await).await?;
            output.document(&rules, rules_table)
        }
    }
}

/// Runs `hcube block`, or `hcube unblock` unless `is_blocked`.
pub async fn set_blocked(
    BlockArgs { identity, admin }: BlockArgs,
    is_blocked: bool,
    connection: &Connection,
    forward: Option<&PortForward>,
    output: &Output,
) -> anyhow::Result<()> {
    let administration = Administration::find(&admin, connection, forward).await?;
    let body = BlockIdentity { identity };
    let rules = administration
        .admins()
        .call(async |admin| if is_blocked { admin.block(&body).await } else { admin.unblock(&body).await })
        .await?;
    let identity = &body.identity;
    if is_blocked {
        output.info(format_args!("{identity} is blocked; to undo this, run `hcube unblock '{identity}'`"));
    } else if let Some(other) = covering_block(&rules, identity) {
        bail!("{identity} is still blocked by {other}; run `hcube unblock '{other}'`");
    } else {
        output.info(format_args!("{identity} is not blocked"));
    }
    let key = if is_blocked { "blocked" } else { "unblocked" };
    if output.is_json() { output.json(&json!({ key: identity })) } else { Ok(()) }
}

/// Returns a new token with 256 random bits.
fn random_token() -> String {
    // The generator is cryptographically secure and seeded by the operating system.
    let digits = rand::random::<[u8; 32]>().map(|byte| format!("{byte:02x}")).concat();
    format!("{TOKEN_PREFIX}{digits}")
}

/// Finds another block that includes the identity.
fn covering_block<'r>(rules: &'r AccessRules, identity: &Grantee) -> Option<&'r Grantee> {
    let Grantee::Identity(identity) = identity else { return None };
    rules.blocked.iter().find(|blocked| blocked.includes(identity))
}

fn token_table(rules: &AccessRules, now_ms: u64) -> Table {
    let mut table = Table::new(["token", "may", "topics", "expiry"]);
    for (name, rights) in &rules.tokens {
        let expiry = expiry_text(rights.expires_at_ms, now_ms);
        table.row([name.to_string(), joined(&rights.verbs), joined(&rights.topics), expiry]);
    }
    table
}

fn rules_table(rules: &AccessRules) -> Table {
    let mut table = Table::new(["rule", "who", "may", "topics"]);
    let everything = "everything";
    match &rules.policy.namespaces {
        AdmittedNamespaces::All => table.row(["namespace *", "each namespace", everything, "its own"]),
        AdmittedNamespaces::Names(names) => {
            for name in names {
                table.row([
                    format!("namespace {name}"),
                    format!("{name}/*"),
                    everything.into(),
                    "its own".into(),
                ]);
            }
        }
    }
    for (name, grant) in &rules.policy.grants {
        table.row([format!("grant {name}"), joined(&grant.to), joined(&grant.verbs), joined(&grant.topics)]);
    }
    for (name, rights) in &rules.tokens {
        let who = format!("token:{name}");
        table.row([format!("token {name}"), who, joined(&rights.verbs), joined(&rights.topics)]);
    }
    for identity in &rules.blocked {
        table.row(["block", &identity.to_string(), "nothing", "all"]);
    }
    table
}

fn joined<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}

fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// Formats an expiry as `expires in 90d`, rounded to the largest unit.
fn expiry_text(expires_at_ms: Option<u64>, now_ms: u64) -> String {
    let Some(at) = expires_at_ms else { return "never expires".into() };
    let round = |ms: u64| {
        let unit = [86_400_000, 3_600_000, 60_000].into_iter().find(|unit| ms >= *unit).unwrap_or(1000);
        age_text((ms + unit / 2) / unit * unit)
    };
    if at <= now_ms { "expired".into() } else { format!("expires in {}", round(at - now_ms)) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use hcube_core::access::{Access, Grant, Verb};

    use super::*;

    fn rules() -> AccessRules {
        let (verbs, topics) =
            (BTreeSet::from([Verb::Publish, Verb::Subscribe]), vec!["ci.*".parse().unwrap()]);
        let mut rules = AccessRules::from(&Access::default());
        let rights =
            TokenRights { verbs: verbs.clone(), topics: topics.clone(), expires_at_ms: Some(90_000) };
        rules.tokens.insert("ci".parse().unwrap(), rights);
        let grant = Grant { topics, verbs, to: vec!["billing/invoicer".parse().unwrap()] };
        rules.policy.grants.insert("shop/invoices".parse().unwrap(), grant);
        rules.policy.namespaces = AdmittedNamespaces::Names(BTreeSet::from(["shop".to_owned()]));
        rules.blocked.insert("shop/*".parse().unwrap());
        rules
    }

    #[test]
    fn tokens_are_random_and_recognizable() {
        let (one, other) = (random_token(), random_token());
        assert_ne!(one, other);
        let digits = one.strip_prefix("hcube_").unwrap();
        assert!(digits.len() == 64 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()), "{one}");
    }

    #[test]
    fn all_rules_are_listed() {
        let text = rules_table(&rules()).render(false);
        let columns = |line: &str| {
            line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect::<Vec<_>>().join("|")
        };
        let lines: Vec<String> = text.lines().skip(1).map(columns).collect();
        let expected = [
            "namespace shop|shop/*|everything|its own",
            "grant shop/invoices|billing/invoicer|publish,subscribe|ci.*",
            "token ci|token:ci|publish,subscribe|ci.*",
            "block|shop/*|nothing|all",
        ];
        assert_eq!(lines, expected, "{text}");
        assert!(token_table(&rules(), 0).render(false).contains("expires in 2m"));
    }

    #[test]
    fn another_block_may_cover_an_identity() {
        let rules = rules();
        let covering = |text: &str| covering_block(&rules, &text.parse().unwrap()).map(ToString::to_string);
        assert_eq!(covering("shop/checkout").as_deref(), Some("shop/*"));
        assert_eq!(covering("billing/invoicer"), None);
    }

    #[test]
    fn expiries_are_rounded() {
        let day = 86_400_000;
        assert_eq!(expiry_text(Some(90 * day), 1), "expires in 90d");
        assert_eq!(expiry_text(Some(2500), 0), "expires in 3s");
        assert_eq!(
            (expiry_text(None, 0), expiry_text(Some(5), 5)),
            ("never expires".into(), "expired".into())
        );
    }
}

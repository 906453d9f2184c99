//! `hcube auth`, `block` and `unblock`.

use anyhow::{anyhow, bail};
use hcube_api::access::AccessRules;
use hcube_api::accounts::{AccessDetails, BlockTarget, RightQuery};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, Table};
use hcube_core::access::{AdmittedNamespaces, Grantee};
use serde_json::json;

use self::token::{joined, rights_text};
use crate::access::args::{AuthCommand, BlockArgs};
use crate::cluster::Administration;
use crate::k8s::PortForward;

pub mod acl;
pub mod args;
pub mod quota;
pub mod rights;
pub mod token;
pub mod user;

/// Runs `hcube auth`.
pub async fn auth(
    command: AuthCommand,
    connection: &Connection,
    forward: Option<&PortForward>,
    output: &Output,
) -> anyhow::Result<()> {
    match command {
        AuthCommand::CanI { verb, name, resource, identity } => {
            anyhow::ensure!(
                name.is_some() || resource == "cluster",
                "write the name of the {resource} after {verb}"
            );
            let mut query = RightQuery::default();
            query.verb = verb.to_lowercase();
            query.resource = resource;
            query.name = name.unwrap_or_default();
            query.identity = identity.map(String::from);
            let decision = connection.client()?.check_right(&query).await?;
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
            let rules = administration.admins().call(async |admin| admin.access_details().await).await?;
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
    let body = BlockTarget { identity };
    let rules = administration
        .admins()
        .call(async |admin| admin.set_blocked(&body, is_blocked).await)
        .await
        .map_err(explain)?;
    administration.report_open(output);
    let identity = &body.identity;
    if is_blocked {
        output.info(format_args!("{identity} is blocked; to undo this, run `hcube unblock '{identity}'`"));
    } else if let Some(other) =
        identity.parse().ok().and_then(|identity| covering_block(&rules.rules, &identity))
    {
        bail!("{identity} is still blocked by {other}; run `hcube unblock '{other}'`");
    } else {
        output.info(format_args!("{identity} is not blocked"));
    }
    let key = if is_blocked { "blocked" } else { "unblocked" };
    if output.is_json() { output.json(&json!({ key: identity })) } else { Ok(()) }
}

/// A token or a user that does not exist has its own next step.
fn explain(error: hcube_client::Error) -> anyhow::Error {
    match error.problem().filter(|problem| problem.extra.contains_key("identity")) {
        Some(problem) => ExitError::not_found(&*problem.detail).into(),
        None => error.into(),
    }
}

/// Finds another block that includes the identity.
fn covering_block<'r>(rules: &'r AccessRules, identity: &Grantee) -> Option<&'r Grantee> {
    let Grantee::Identity(identity) = identity else { return None };
    rules.blocked.iter().find(|blocked| blocked.includes(identity))
}

fn rules_table(details: &AccessDetails) -> Table {
    let rules = &details.rules;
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
        table.row([
            format!("grant {name}"),
            joined(&grant.to),
            rights_text(&grant.verbs, details.observing_grants.contains(name)),
            joined(&grant.topics),
        ]);
    }
    for (name, token) in token::listed(details) {
        for [rights, topics] in token.rows() {
            table.row([format!("token {name}"), format!("token:{name}"), rights, topics]);
        }
    }
    for (tenant, limits) in quota::described(details) {
        table.row(["quota", &tenant, &limits, "all"]);
    }
    for identity in rules.blocked.iter().map(ToString::to_string).chain(details.blocked_users.clone()) {
        table.row(["block", &identity, "nothing", "all"]);
    }
    table
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use hcube_api::access::TokenRights;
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
    fn all_rules_are_listed() {
        let text = rules_table(&rules().into()).render(false);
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
    }

    #[test]
    fn another_block_may_cover_an_identity() {
        let rules = rules();
        let covering = |text: &str| covering_block(&rules, &text.parse().unwrap()).map(ToString::to_string);
        assert_eq!(covering("shop/checkout").as_deref(), Some("shop/*"));
        assert_eq!(covering("billing/invoicer"), None);
    }
}

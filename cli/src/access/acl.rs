//! `hcube acl`.

pub mod args;

use anyhow::{bail, ensure};
use hcube_api::accounts::UserList;
use hcube_api::acls::{AclBinding, AclList, operations_on};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, Table, counted};
use hcube_core::access::{Acl, AclPattern, AclPermission, AclResource, CLUSTER_NAME, Grantee};

use self::args::{AclArgs, AclCommand, PatternArg};
use crate::cluster::Administration;
use crate::k8s::PortForward;

/// Runs the command.
pub async fn run(
    command: AclCommand,
    connection: &Connection,
    forward: Option<&PortForward>,
    output: &Output,
) -> anyhow::Result<()> {
    let (AclCommand::Create(args) | AclCommand::List(args) | AclCommand::Delete { filter: args, .. }) =
        &command;
    let administration = Administration::find(&args.admin, connection, forward).await?;
    let admins = administration.admins();
    match command {
        AclCommand::Create(args) => {
            let acls = args.combinations()?;
            let users = admins.call(async |admin| admin.create_acls(&acls).await).await?;
            for (_, user) in args.principals().filter(|(_, user)| user != "User:*" && !user.contains('=')) {
                if users.users.get(&user).is_some_and(|user| user.mechanisms.is_empty())
                    && user != "User:ANONYMOUS"
                {
                    output.info(format_args!("{user} has no password yet; see `hcube user create`"));
                }
            }
            administration.report_open(output);
            output.document(&acls, table)
        }
        AclCommand::List(filter) => {
            output.document(&filter.select(&admins.call(async |admin| admin.users().await).await?)?, table)
        }
        AclCommand::Delete { filter, yes, dry_run } => {
            // An empty change returns the newest ACLs, also those that were just added through another peer.
            let users = admins.call(async |admin| admin.delete_acls(&AclList::default()).await).await?;
            let acls = filter.select(&users)?;
            if acls.acls.is_empty() {
                return Err(ExitError::not_found("no ACL matches; see `hcube acl list`").into());
            }
            // A name without a pattern type can match a literal ACL and a prefixed one.
            let has_pattern = |prefixed| acls.acls.iter().any(|acl| acl.prefixed == prefixed);
            let is_confirmed = yes || filter.is_complete() && !(has_pattern(true) && has_pattern(false));
            if is_confirmed && !dry_run {
                admins.call(async |admin| admin.delete_acls(&acls).await).await?;
                output.info(format_args!("{} deleted", counted(acls.acls.len() as u64, "ACL")));
            }
            output.document(&acls, table)?;
            ensure!(is_confirmed || dry_run, "nothing was deleted; to delete these ACLs, add --yes");
            Ok(())
        }
    }
}

impl AclArgs {
    fn principals(&self) -> impl Iterator<Item = (AclPermission, String)> {
        let lists =
            [(AclPermission::Allow, &self.allow_principal), (AclPermission::Deny, &self.deny_principal)];
        lists.into_iter().flat_map(|(permission, texts)| {
            let names = texts.iter().flat_map(|text| text.split(|c| c == ',' && !text.contains('=')));
            names.map(move |name| (permission, principal(name.trim())))
        })
    }

    fn resources(&self) -> impl Iterator<Item = (AclResource, &str)> {
        let lists = [
            (AclResource::Topic, &self.topic),
            (AclResource::Group, &self.group),
            (AclResource::TransactionalId, &self.transactional_id),
        ];
        let named = lists
            .into_iter()
            .flat_map(|(resource, names)| names.iter().map(move |name| (resource, name.trim())));
        named.chain(self.cluster.then_some((AclResource::Cluster, CLUSTER_NAME)))
    }

    /// The new ACLs. Each operation goes to the resources that have it, so `--operation read,write --topic t --group g` works.
    fn combinations(&self) -> anyhow::Result<AclList> {
        let pattern = match self.resource_pattern_type {
            None | Some(PatternArg::Literal) => AclPattern::Literal,
            Some(PatternArg::Prefixed) => AclPattern::Prefixed,
            Some(PatternArg::Any | PatternArg::Match) => {
                bail!("a new ACL needs --resource-pattern-type literal or prefixed")
            }
        };
        let mut acls = Vec::new();
        for (permission, principal) in self.principals() {
            for (resource, name) in self.resources() {
                let fits = |operation| operations_on(resource).contains(operation);
                let is_used_elsewhere =
                    |operation| self.resources().any(|(other, _)| operations_on(other).contains(operation));
                for operation in &self.operation {
                    if !fits(operation) && is_used_elsewhere(operation) && self.operation.iter().any(fits) {
                        continue;
                    }
                    let pattern =
                        if resource == AclResource::Cluster { AclPattern::Literal } else { pattern };
                    let acl = Acl {
                        principal: principal.clone(),
                        resource,
                        pattern,
                        name: name.to_owned(),
                        permission,
                        operation: *operation,
                    };
                    acls.push(AclBinding::from(&acl));
                }
            }
        }
        acls.iter()
            .try_for_each(|acl| acl.parse_new().map(drop))
            .map_err(|problem| anyhow::anyhow!(problem.detail))?;
        Ok(acls.into())
    }

    /// Whether the filter names each part of an ACL.
    fn is_complete(&self) -> bool {
        let is_exact = self.resource_pattern_type != Some(PatternArg::Match);
        is_exact
            && self.principals().next().is_some()
            && self.resources().next().is_some()
            && !self.operation.is_empty()
    }

    fn select(&self, list: &UserList) -> anyhow::Result<AclList> {
        let mut selected = Vec::new();
        for (principal, user) in &list.users {
            for acl in user.acls.iter().map(|acl| AclBinding::of_user(principal, acl)) {
                selected.extend(self.matches(&acl.parse()?).then_some(acl));
            }
        }
        Ok(selected.into())
    }

    fn matches(&self, acl: &Acl) -> bool {
        let (has_pattern, is_match) = match self.resource_pattern_type {
            Some(PatternArg::Literal) => (acl.pattern == AclPattern::Literal, false),
            Some(PatternArg::Prefixed) => (acl.pattern == AclPattern::Prefixed, false),
            other => (true, other == Some(PatternArg::Match)),
        };
        has_pattern
            && any_or_none(self.principals(), |(permission, principal)| {
                permission == acl.permission && principal == acl.principal
            })
            && any_or_none(self.operation.iter(), |operation| *operation == acl.operation)
            && any_or_none(self.resources(), |(resource, name)| {
                resource == acl.resource && if is_match { acl.covers(name) } else { name == acl.name }
            })
    }
}

/// An option that is left out matches everything.
fn any_or_none<T>(items: impl Iterator<Item = T>, matches: impl FnMut(T) -> bool) -> bool {
    let mut items = items.peekable();
    items.peek().is_none() || items.any(matches)
}

/// Adds `User:` to a name. Other kinds of identities, such as `token:pay`, must not become names of users.
fn principal(text: &str) -> String {
    let has_kind = text.split_once(':').is_some_and(|(kind, _)| !kind.contains('='));
    if has_kind || text.parse::<Grantee>().is_ok() { text.to_owned() } else { format!("User:{text}") }
}

fn table(list: &AclList) -> Table {
    let mut table = Table::new(["user", "permission", "operation", "resource", "name", "pattern"]);
    for AclBinding { principal, permission, operation, resource, name, prefixed, .. } in &list.acls {
        let pattern = if *prefixed { "prefixed" } else { "literal" };
        table.row([principal.as_str(), permission, operation, resource, name, pattern]);
    }
    table
}

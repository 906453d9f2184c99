//! `hcube user`.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use anyhow::{Context as _, ensure};
use hcube_api::accounts::{SetPassword, UserAcl, UserList};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, Table, counted};
use hcube_core::access::UserName;
use hcube_core::text;
use serde_json::json;

use super::args::UserCommand;
use crate::cluster::Administration;
use crate::k8s::PortForward;

const FILE_BYTES_MAX: u64 = 4096;

/// Runs the command.
pub async fn run(
    command: UserCommand,
    connection: &Connection,
    forward: Option<&PortForward>,
    output: &Output,
) -> anyhow::Result<()> {
    let (UserCommand::Create { admin, .. } | UserCommand::List { admin } | UserCommand::Delete { admin, .. }) =
        &command;
    let administration = Administration::find(admin, connection, forward).await?;
    let admins = administration.admins();
    let list = admins.call(async |admin| admin.users().await).await.context("cannot list the users")?;
    let exists =
        |name: &UserName| list.users.get(name.principal()).is_some_and(|user| !user.mechanisms.is_empty());
    let (done, name, password) = match command {
        UserCommand::List { .. } => return output.document(&list, table),
        UserCommand::Create { name, password_file, replace, .. } => {
            ensure!(replace || !exists(&name), "{name} exists; to change its password, add --replace");
            let password = read_password(&password_file)
                .with_context(|| format!("cannot use {}", password_file.display()))?;
            (if exists(&name) { "changed" } else { "created" }, name, Some(password))
        }
        UserCommand::Delete { name, .. } if exists(&name) => ("deleted", name, None),
        UserCommand::Delete { name, .. } => {
            let text = format!(
                "{name} has no password; see `hcube user list`, or refuse a certificate with `hcube block`"
            );
            return Err(ExitError::not_found(text).into());
        }
    };
    let change = SetPassword { user: name.name().to_owned(), password };
    admins.call(async |admin| admin.set_password(&change).await).await?;
    administration.report_open(output);
    let acls = list.users.get(name.principal()).map_or(0, |user| user.acls.len() as u64);
    output.info(format_args!("{name} {done}; it has {}, which `hcube acl` manages", counted(acls, "ACL")));
    if output.is_json() { output.json(&json!({ done: name })) } else { Ok(()) }
}

fn read_password(path: &Path) -> anyhow::Result<String> {
    let source: Box<dyn Read> =
        if path == Path::new("-") { Box::new(io::stdin()) } else { Box::new(File::open(path)?) };
    let mut bytes = Vec::new();
    source.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    let text = String::from_utf8(text::decode(&bytes).into_owned()).context("save the password as UTF-8")?;
    let password = text.trim_end_matches(['\r', '\n']);
    ensure!(
        !password.is_empty() && !password.contains('\n') && (bytes.len() as u64) < FILE_BYTES_MAX,
        "it must have one line, with only the password"
    );
    Ok(password.to_owned())
}

fn table(list: &UserList) -> Table {
    let mut table = Table::new(["user", "login", "permission", "operation", "resource"]);
    for (name, user) in &list.users {
        let login = match &user.mechanisms[..] {
            _ if user.blocked => "blocked".to_owned(),
            [] => "no password".to_owned(),
            mechanisms => mechanisms.join(","),
        };
        if user.acls.is_empty() {
            table.row([name.as_str(), &login, "-", "-", "-"]);
        }
        for UserAcl { permission, operation, resource, name: named, prefixed, .. } in &user.acls {
            table.row([
                name,
                &login,
                permission,
                operation,
                &format!("{resource} {named}{}", if *prefixed { " (prefix)" } else { "" }),
            ]);
        }
    }
    table
}

//! Arguments of `hcube token`, `user`, `auth`, `block` and `unblock`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use hcube_api::accounts::RESOURCES;
use hcube_cli_common::units::{Bound, parse_duration};
use hcube_core::access::{Grantee, InvalidUser, Principal, UserName};
use hcube_core::topic::Name;
use hcube_metadata::access::AccessAction;

use super::rights::{AlterMode, RightPairs};
use crate::args::checked::Checked;
use crate::cluster::args::AdminArgs;

/// Arguments of `hcube token`. All of them need the administration port.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token for a client outside of Kubernetes; printed once
    #[command(
        after_help = CREATE_EXAMPLES,
        mut_arg("verbs", |arg| arg.required(true)),
        mut_arg("topics", |arg| arg.required(true))
    )]
    Create {
        /// Name of the token; its holder has the identity token:NAME
        name: Name,
        #[command(flatten)]
        rights: Checked<RightPairs>,
        /// Time until the token expires, such as 12h or 30d, or never
        #[arg(long, value_name = "TIME", default_value = "90d", value_parser = parse_expiry)]
        expires: Bound,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Replace, add or remove rights of a token; its secret stays, and open connections follow at once
    #[command(
        aliases = ["edit", "update", "set"],
        after_help = ALTER_EXAMPLES,
        group = clap::ArgGroup::new("change").args(["verbs", "topics"]).required(true).multiple(true)
    )]
    Alter {
        /// Name of the token
        name: Name,
        #[command(flatten)]
        mode: AlterMode,
        #[command(flatten)]
        rights: Checked<RightPairs>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Print a new secret with the same rights and consumer groups; the previous one works until it expires or is retired
    #[command(alias = "rotate")]
    Renew {
        /// Name of the token
        name: Name,
        /// Time until the new secret expires, such as 12h or 30d, or never
        #[arg(long, value_name = "TIME", default_value = "90d", value_parser = parse_expiry)]
        expires: Bound,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// End the previous secrets of a renewed token; connections that use them are refused at once
    Retire {
        /// Name of the token
        name: Name,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// List all tokens with their rights
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Revoke a token; connections that use it are refused at once
    #[command(aliases = ["delete", "rm", "remove"])]
    Revoke {
        /// Name of the token
        name: Name,
        #[command(flatten)]
        admin: AdminArgs,
    },
}

const CREATE_EXAMPLES: &str = "\
Repeat --can and --topics for other rights on other topics.

Examples:
  hcube token create ci --can publish,subscribe --topics 'ci.*'
  hcube token create mailer --can subscribe --topics orders --can publish --topics mails";

const ALTER_EXAMPLES: &str = "\
Examples:
  hcube token alter ci --add --topics builds                  the same rights for one more topic
  hcube token alter ci --remove --can publish
  hcube token alter ci --can subscribe --topics 'ci.*'        only this right from now on";

/// Arguments of `hcube user`. All of them need the administration port.
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Create a user for SCRAM-SHA-256 and SCRAM-SHA-512; give it rights with `hcube acl create`
    #[command(alias = "add")]
    Create {
        /// The name with which it logs in; ACLs call it User:NAME
        #[arg(value_parser = parse_user)]
        name: UserName,
        /// File with the password, or - for stdin; a line end after it is ignored
        #[arg(long, value_name = "FILE")]
        password_file: PathBuf,
        /// Change the password if the user exists; its connections stay open
        #[arg(long)]
        replace: bool,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// List all users with their ACLs
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Delete the password of a user, and end its connections; its ACLs stay
    #[command(aliases = ["rm", "remove"])]
    Delete {
        /// Name of the user
        #[arg(value_parser = parse_user)]
        name: UserName,
        #[command(flatten)]
        admin: AdminArgs,
    },
}

/// Arguments of `hcube auth`.
#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Check a right: prints yes (exit code 0) or no (exit code 1), and the rule that decides
    CanI {
        /// A right, or an operation of Kafka
        #[arg(value_parser = AccessAction::WORDS.map(|(word, _)| word), ignore_case = true)]
        verb: String,
        /// Name of the topic or other resource, which need not exist
        #[arg(required_unless_present = "resource")]
        name: Option<String>,
        /// The type of the resource
        #[arg(long, value_name = "TYPE", value_parser = RESOURCES, default_value = "topic")]
        resource: String,
        /// Check the rights of NAMESPACE/SERVICEACCOUNT, token:NAME, User:NAME or ISSUER#SUBJECT instead of your own
        #[arg(long = "as", value_name = "IDENTITY")]
        identity: Option<Principal>,
    },
    /// List admitted namespaces, grants, tokens, quotas and blocks; needs the administration port
    Rules {
        #[command(flatten)]
        admin: AdminArgs,
    },
}

/// Arguments of `hcube block` and `hcube unblock`.
#[derive(Debug, Clone, Args)]
pub struct BlockArgs {
    /// NAMESPACE/SERVICEACCOUNT, NAMESPACE/*, token:NAME, User:NAME, ISSUER#SUBJECT or ISSUER#PREFIX*
    #[arg(value_parser = parse_blocked)]
    pub identity: String,
    #[command(flatten)]
    pub admin: AdminArgs,
}

fn parse_expiry(text: &str) -> Result<Bound, String> {
    if ["never", "none"].contains(&text.trim().to_lowercase().as_str()) {
        return Ok(Bound::None);
    }
    match u64::try_from(parse_duration(text)?.as_millis()) {
        Ok(ms @ 1..) => Ok(Bound::Some(ms)),
        _ => Err("must be greater than 0, or never".into()),
    }
}

fn parse_user(text: &str) -> Result<UserName, InvalidUser> {
    text.parse().or_else(|_| UserName::new(text))
}

fn parse_blocked(text: &str) -> Result<String, String> {
    match (text.parse::<UserName>(), text.parse::<Grantee>()) {
        (Err(user), Err(other)) => Err(format!("{other}; {user}")),
        _ => Ok(text.to_owned()),
    }
}

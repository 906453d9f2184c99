//! Arguments of `hcube acl`. Their names are those of `rpk security acl`.

use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use hcube_api::acls::parse_word;
use hcube_core::access::AclOperation;

use crate::cluster::args::AdminArgs;

/// Arguments of `hcube acl`. All of them need the administration port.
#[derive(Debug, Subcommand)]
pub enum AclCommand {
    /// Add an ACL for each user, resource and operation; those that exist stay
    #[command(
        alias = "add",
        after_help = EXAMPLES,
        group = ArgGroup::new("users").args(["allow_principal", "deny_principal"]).required(true).multiple(true),
        group = ArgGroup::new("resources").args(["topic", "group", "transactional_id", "cluster"]).required(true).multiple(true),
        mut_arg("operation", |arg| arg.required(true))
    )]
    Create(AclArgs),
    /// List the ACLs that match all given options
    #[command(visible_alias = "ls", aliases = ["describe", "show"])]
    List(AclArgs),
    /// Delete the ACLs that match all given options; open connections follow at once
    #[command(aliases = ["rm", "remove"])]
    Delete {
        #[command(flatten)]
        filter: AclArgs,
        /// Delete all that match; without this option, the command only lists them, unless user, resource and operation are given
        #[arg(short, long, aliases = ["no-confirm", "force"])]
        yes: bool,
        /// Only list what would be deleted
        #[arg(short, long, alias = "dry")]
        dry_run: bool,
    },
}

const EXAMPLES: &str = "\
Examples:
  hcube acl create --allow-principal alice --operation read --topic orders --group billing
  hcube acl create --allow-principal bob --operation write --topic shop. --resource-pattern-type prefixed";

/// ACLs, or a filter for them.
#[derive(Debug, Clone, Args)]
pub struct AclArgs {
    /// Users that are allowed, as NAME or User:NAME; '*' is all users. Only the subject of a certificate can contain commas
    #[arg(long, value_name = "USERS")]
    pub allow_principal: Vec<String>,
    /// Users that are denied; a denial wins
    #[arg(long, value_name = "USERS")]
    pub deny_principal: Vec<String>,
    /// all, read, write, create, delete, alter, describe, describe-configs, alter-configs or idempotent-write; separated by commas
    #[arg(long, value_name = "OPERATIONS", value_delimiter = ',', value_parser = parse_operation)]
    pub operation: Vec<AclOperation>,
    /// Topics, separated by commas; '*' is all
    #[arg(long, alias = "topics", value_name = "TOPICS", value_delimiter = ',')]
    pub topic: Vec<String>,
    /// Consumer groups
    #[arg(long, value_name = "GROUPS", value_delimiter = ',')]
    pub group: Vec<String>,
    /// Transactional IDs
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    pub transactional_id: Vec<String>,
    /// The cluster
    #[arg(long)]
    pub cluster: bool,
    /// literal: these names; prefixed: all that begin with them. In a filter also any: both kinds, and match: all that apply to these
    /// names [default: literal, and any in a filter]
    #[arg(long, value_name = "TYPE", value_enum, ignore_case = true, hide_possible_values = true)]
    pub resource_pattern_type: Option<PatternArg>,
    /// Only '*'
    #[arg(long, alias = "deny-host", hide = true, value_parser = parse_host)]
    allow_host: Vec<String>,
    #[command(flatten)]
    pub admin: AdminArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PatternArg {
    Literal,
    Prefixed,
    Any,
    Match,
}

fn parse_operation(text: &str) -> Result<AclOperation, String> {
    parse_word("operation", text, AclOperation::VALUES).map_err(|problem| problem.detail.to_string())
}

fn parse_host(text: &str) -> Result<String, &'static str> {
    (text == "*")
        .then(|| text.to_owned())
        .ok_or("load balancers hide the addresses of clients; use '*', and a firewall or a NetworkPolicy")
}

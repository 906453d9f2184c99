//! Arguments of `hcube quota`. Those of `rpk cluster quotas` work too.

use std::collections::BTreeMap;

use clap::{ArgGroup, ArgMatches, Args, Subcommand};
use hcube_api::quotas::QuotaPatch;
use hcube_cli_common::units::{parse_bytes, parse_count};
use serde_json::Number;

use crate::args::checked::{Checked, FromRaw};
use crate::cluster::args::AdminArgs;

/// Arguments of `hcube quota`. All of them need the administration port.
#[derive(Debug, Subcommand)]
pub enum QuotaCommand {
    /// Change the given limits of a tenant, or their defaults; the others stay
    #[command(aliases = ["alter", "create", "add", "edit", "update"], after_help = EXAMPLES, override_usage = "hcube quota set [OPTIONS] <TENANT|--default>", group = tenants().required(true))]
    Set {
        #[command(flatten)]
        tenant: TenantArgs,
        #[command(flatten)]
        limits: Checked<Limits>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// List the limits that are set; for one tenant, show those that apply
    #[command(visible_alias = "ls", aliases = ["describe", "show", "get"], group = tenants())]
    List {
        #[command(flatten)]
        tenant: TenantArgs,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Remove all limits of a tenant, so that the defaults apply
    #[command(aliases = ["rm", "remove", "unset"], group = tenants().required(true))]
    Delete {
        #[command(flatten)]
        tenant: TenantArgs,
        #[command(flatten)]
        admin: AdminArgs,
    },
}

const EXAMPLES: &str = "\
Examples:
  hcube quota set --default --requests-per-second 5000
  hcube quota set token:ci --publish-bytes-per-second 10MiB
  hcube quota set User:ada --consumer-byte-rate 5MiB
  hcube quota set - --topics 1000

On Kubernetes, only Kafka's quotas can be set here. The others are in spec.access.quotas of the Hypercube.";

fn tenants() -> ArgGroup {
    ArgGroup::new("tenants").args(["tenant", "name", "default"])
}

#[derive(Debug, Clone, Args)]
pub struct TenantArgs {
    /// token:NAME, User:NAME, a namespace, the URL of an issuer, or - for the topics of all tokens and users together
    tenant: Option<String>,
    /// The tenant as user=NAME
    #[arg(long, hide = true, value_parser = parse_entity)]
    name: Option<String>,
    /// The limits of all tenants that have none of their own
    #[arg(long, value_name = "KIND", num_args = 0..=1, default_missing_value = "user", value_parser = parse_kind)]
    pub default: Option<String>,
}

impl TenantArgs {
    /// The stored name of the tenant.
    pub fn stored(&self) -> Option<String> {
        let name = self.tenant.as_ref().or(self.name.as_ref())?;
        Some(if name == "-" { String::new() } else { name.clone() })
    }
}

/// A limit, or `None` for its default.
type Limit<T> = Option<T>;

#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = true)]
pub struct LimitArgs {
    /// Requests per second at each peer; each limit can be `none`, which removes it
    #[arg(long, value_name = "N", value_parser = parse_number)]
    requests_per_second: Option<Limit<u32>>,
    /// Published bytes per second at each peer, such as 10MiB
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    publish_bytes_per_second: Option<Limit<u64>>,
    /// Topics that a namespace may own
    #[arg(long, value_name = "N", value_parser = parse_number)]
    topics: Option<Limit<u32>>,
    /// Partitions of all topics that a namespace owns
    #[arg(long, value_name = "N", value_parser = parse_number)]
    partitions: Option<Limit<u32>>,
    /// Kafka's quota of a user for produced bytes per second at each peer
    #[arg(long, value_name = "SIZE", value_parser = parse_byte_rate)]
    producer_byte_rate: Option<Limit<Number>>,
    /// Kafka's quota of a user for fetched bytes per second at each peer
    #[arg(long, value_name = "SIZE", value_parser = parse_byte_rate)]
    consumer_byte_rate: Option<Limit<Number>>,
    /// Kafka's quota of a user for the time of its requests, in percent of a core
    #[arg(long, value_name = "PERCENT", value_parser = parse_decimal)]
    request_percentage: Option<Limit<Number>>,
    /// Kafka's quota of a user for created and deleted partitions per second
    #[arg(long, value_name = "N", value_parser = parse_decimal)]
    controller_mutation_rate: Option<Limit<Number>>,
    /// Limits as NAME=VALUE
    #[arg(long, hide = true, value_delimiter = ',')]
    add: Vec<String>,
    /// Names of limits to remove
    #[arg(long, hide = true, value_delimiter = ',')]
    delete: Vec<String>,
}

/// The limits that a command changes.
#[derive(Debug, Clone, Default)]
pub struct Limits {
    pub own: QuotaPatch,
    /// By their names in Kafka.
    pub kafka: BTreeMap<String, Limit<Number>>,
}

impl FromRaw for Limits {
    type Raw = LimitArgs;

    fn from_raw(args: LimitArgs, _: &ArgMatches) -> Result<Self, String> {
        let mut patch = QuotaPatch::default();
        patch.requests_per_second = args.requests_per_second;
        patch.publish_bytes_per_second = args.publish_bytes_per_second;
        patch.topics = args.topics;
        patch.partitions = args.partitions;
        let given = [
            ("producer_byte_rate", args.producer_byte_rate),
            ("consumer_byte_rate", args.consumer_byte_rate),
            ("request_percentage", args.request_percentage),
            ("controller_mutation_rate", args.controller_mutation_rate),
        ];
        let mut kafka = BTreeMap::from_iter(
            given.into_iter().filter_map(|(name, limit)| Some((name.to_owned(), limit?))),
        );
        let added = args
            .add
            .iter()
            .map(|text| text.split_once('=').ok_or_else(|| format!("{text:?} is not NAME=VALUE")));
        for limit in added.chain(args.delete.iter().map(|name| Ok((name.as_str(), "none")))) {
            let (name, value) = limit?;
            let is_repeated = match name.replace('-', "_").as_str() {
                key @ ("producer_byte_rate" | "consumer_byte_rate") => {
                    kafka.insert(key.to_owned(), parse_byte_rate(value)?).is_some()
                }
                key @ ("request_percentage" | "controller_mutation_rate") => {
                    kafka.insert(key.to_owned(), parse_decimal(value)?).is_some()
                }
                "publish_bytes_per_second" => {
                    patch.publish_bytes_per_second.replace(parse_size(value)?).is_some()
                }
                "requests_per_second" => patch.requests_per_second.replace(parse_number(value)?).is_some(),
                "topics" => patch.topics.replace(parse_number(value)?).is_some(),
                "partitions" => patch.partitions.replace(parse_number(value)?).is_some(),
                _ => {
                    return Err(format!("there is no quota {name:?}; `hcube quota set --help` lists them"));
                }
            };
            if is_repeated {
                return Err(format!("{name} is given twice; remove one"));
            }
        }
        Ok(Self { own: patch, kafka })
    }
}

fn parse_number(text: &str) -> Result<Limit<u32>, String> {
    let number = || u32::try_from(parse_count(text)?).map_err(|_| format!("must be at most {}", u32::MAX));
    (text != "none").then(number).transpose()
}

fn parse_size(text: &str) -> Result<Limit<u64>, String> {
    if text.trim() == "0" {
        return Err("must be greater than 0; `none` removes the limit".to_owned());
    }
    (text != "none").then(|| parse_bytes(text)).transpose()
}

fn parse_byte_rate(text: &str) -> Result<Limit<Number>, String> {
    Ok(parse_size(text)?.map(Number::from))
}

fn parse_decimal(text: &str) -> Result<Limit<Number>, String> {
    (text != "none")
        .then(|| text.parse().map_err(|_| format!("{text:?} is no number such as 2.5")))
        .transpose()
}

fn parse_entity(text: &str) -> Result<String, String> {
    let (kind, name) = text.split_once('=').ok_or("write user=NAME")?;
    parse_kind(kind).map(|_| format!("User:{name}"))
}

fn parse_kind(text: &str) -> Result<String, String> {
    let reason = "quotas belong to authenticated clients, not to client IDs; name a tenant such as token:NAME or User:NAME, or use --default alone";
    ["user", "users"].contains(&text).then(|| text.to_owned()).ok_or_else(|| reason.to_owned())
}

//! Arguments of `hcube token`, `auth`, `block` and `unblock`.

use clap::{Args, Subcommand};
use hcube_cli_common::units::{Bound, parse_duration};
use hcube_core::access::{Grantee, Identity, TopicPattern, Verb};
use hcube_core::topic::Name;

use crate::args::list::{item, verb};
use crate::cluster::args::AdminArgs;

/// Arguments of `hcube token`. All of them need the administration port.
#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a token for a client outside of Kubernetes; printed once
    Create {
        /// Name of the token; its holder has the identity token:NAME
        name: Name,
        /// What the holder may do, separated by commas
        #[arg(long = "can", value_name = "VERBS", value_delimiter = ',', required = true, value_parser = verb())]
        verbs: Vec<Verb>,
        /// Topics, separated by commas; a name that ends with '*' is a prefix
        #[arg(long, value_name = "TOPICS", value_delimiter = ',', required = true, value_parser = item::<TopicPattern>)]
        topics: Vec<TopicPattern>,
        /// Time until the token expires, such as 12h or 30d, or never
        #[arg(long, value_name = "TIME", default_value = "90d", value_parser = parse_expiry)]
        expires: Bound,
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
    Revoke {
        /// Name of the token
        name: Name,
        #[command(flatten)]
        admin: AdminArgs,
    },
}

/// Arguments of `hcube auth`.
#[derive(Debug, Subcommand)]
pub enum AuthCommand {
    /// Check a right: prints yes (exit code 0) or no (exit code 1), and the rule that decides
    CanI {
        /// What to do with the topic
        #[arg(value_parser = verb())]
        verb: Verb,
        /// Name of the topic, which need not exist
        topic: Name,
        /// Check the rights of NAMESPACE/SERVICEACCOUNT, token:NAME or ISSUER#SUBJECT instead of your own
        #[arg(long = "as", value_name = "IDENTITY")]
        identity: Option<Identity>,
    },
    /// List admitted namespaces, grants, tokens and blocks; needs the administration port
    Rules {
        #[command(flatten)]
        admin: AdminArgs,
    },
}

/// Arguments of `hcube block` and `hcube unblock`.
#[derive(Debug, Clone, Args)]
pub struct BlockArgs {
    /// NAMESPACE/SERVICEACCOUNT, NAMESPACE/*, token:NAME, ISSUER#SUBJECT or ISSUER#PREFIX*
    pub identity: Grantee,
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

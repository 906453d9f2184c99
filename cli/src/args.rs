//! The commands of `hcube` and its global options. The arguments of a command are beside its code.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use hcube_cli_common::output::Format;
use hcube_core::topic::Name;
use hcube_input::PublishArgs;
use hcube_verify::bench::BenchArgs;
use hcube_verify::demo::DemoArgs;
use hcube_verify::verify::VerifyArgs;

use crate::access::acl::args::AclCommand;
use crate::access::args::{AuthCommand, BlockArgs, TokenCommand, UserCommand};
use crate::access::quota::args::QuotaCommand;
use crate::archive::args::ArchiveSubcommand;
use crate::cluster::args::ClusterCommand;
use crate::cluster::console::args::ConsoleArgs;
use crate::install::config::args::ConfigCommand;
use crate::install::local::args::{LocalCommand, NodeCommand};
use crate::install::server::args::ServerCommand;
use crate::k8s::args::{K8sCommand, KubeArgs};
use crate::messages::args::{PullArgs, ReadArgs, SubscribeArgs};
use crate::messages::keys::args::{GetArgs, SetArgs, UnsetArgs};
use crate::top::args::TopArgs;
use crate::topics::backup::args::{BackupArgs, RestoreArgs};
use crate::topics::group::args::{AckArgs, GroupCommand, WorkArgs};
use crate::topics::topic::args::TopicCommand;

pub mod checked;
pub mod list;
pub mod position;
pub mod short;
pub mod time;
pub mod tips;

/// Printed at the end of `hcube --help`.
fn after_help() -> String {
    let streams =
        "Results go to stdout, everything else to stderr: `hcube pull TOPIC | head` prints messages only.";
    format!("{}\n\n{streams}", hcube_cli_common::exit::help())
}

/// A replicated publish/subscribe system whose peers form a hypercube.
#[derive(Debug, Parser)]
#[command(name = "hcube", version, after_help = after_help())]
pub struct Cli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: Command,
}

/// Run one peer with settings of your own; on servers, use `hcube server`
#[derive(Debug, Parser)]
#[command(name = "hcube node", version)]
pub struct NodeCli {
    #[command(flatten)]
    pub global: Global,
    #[command(subcommand)]
    pub command: NodeCommand,
}

/// Heading of the options that all commands accept.
const GLOBAL: &str = "Global options";

/// Options of all commands.
#[derive(Debug, Clone, Args)]
pub struct Global {
    /// URLs of peers, separated by commas; one is enough, because every peer serves every request [default: that in the
    /// directory HCUBE_DIR or /hcube, that of `hcube config`, or all peers of the local hypercube]
    #[arg(
        long,
        aliases = ["server", "url"],
        global = true,
        env = "HCUBE_ENDPOINT",
        hide_env_values = true,
        help_heading = GLOBAL,
        value_name = "URL",
        value_delimiter = ','
    )]
    pub endpoint: Vec<String>,
    /// File with the certificate authorities to trust, usually the ca.crt of the hypercube [default: that in the volume
    /// at /hcube, or those of the operating system]
    #[arg(
        long,
        global = true,
        env = "HCUBE_CA_FILE",
        hide_env_values = true,
        help_heading = GLOBAL,
        value_name = "FILE"
    )]
    pub ca_file: Option<PathBuf>,
    /// File with the token to send over TLS; commands that change the hypercube need its administration token [default:
    /// that in the volume at /hcube]
    #[arg(
        long,
        global = true,
        env = "HCUBE_TOKEN_FILE",
        hide_env_values = true,
        help_heading = GLOBAL,
        value_name = "FILE"
    )]
    pub token_file: Option<PathBuf>,
    #[command(flatten)]
    pub kube: KubeArgs,
    /// Output format: table (messages as bare values), wide (messages with time, topic, partition:offset and key), json (one
    /// document per line), or raw (messages without line ends)
    #[arg(
        short,
        long,
        global = true,
        value_enum,
        default_value_t = Format::Table,
        hide_possible_values = true,
        value_name = "FORMAT",
        help_heading = GLOBAL
    )]
    pub output: Format,
}

/// Subcommands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a local hypercube, kill a leader and scale while messages are published, and check them
    Demo(DemoArgs),
    /// Run a hypercube as processes on this machine
    #[command(subcommand)]
    Local(LocalCommand),
    /// Run a hypercube on servers: one command for each of them
    #[command(subcommand)]
    Server(ServerCommand),
    /// Create, list, describe, copy, alter and delete topics
    #[command(subcommand)]
    Topic(TopicCommand),
    /// Publish messages from arguments, stdin or files
    #[command(alias = "pub", alias = "produce")]
    Publish(PublishArgs),
    /// Read stored messages
    #[command(aliases = ["read", "cat"])]
    Pull(PullArgs),
    /// Read messages, and with --follow also new ones as they are published
    #[command(alias = "sub", alias = "consume")]
    Subscribe(SubscribeArgs),
    /// Print the current value of a key or of all keys, or watch them
    Get(GetArgs),
    /// Give a key a new value
    #[command(alias = "put")]
    Set(SetArgs),
    /// Delete keys, by publishing a null value for each
    #[command(aliases = ["delete-key", "tombstone"])]
    Unset(UnsetArgs),
    /// Run a program for each message, as a consumer of a group
    Work(WorkArgs),
    /// Acknowledge single messages that a consumer group has delivered, or deliver them again
    Ack(AckArgs),
    /// Register and remove publishers
    #[command(subcommand)]
    Publisher(PublisherCommand),
    /// Manage consumer groups, which share the messages of a topic
    #[command(subcommand, aliases = ["consumer", "consumers"])]
    Group(GroupCommand),
    /// List or abort the open transactions, which hold readers back
    #[command(subcommand, alias = "transactions")]
    Transaction(TransactionSubcommand),
    /// Back up everything continuously to an object store, and check its restore points
    #[command(subcommand)]
    Archive(ArchiveSubcommand),
    /// Save topics with their messages and consumer groups in a directory
    Backup(BackupArgs),
    /// Restore topics with their messages and consumer groups from a backup
    Restore(RestoreArgs),
    /// List replicas, or read from a specific one
    #[command(subcommand)]
    Replica(ReplicaCommand),
    /// Show the path of a request through the hypercube
    Route(RouteArgs),
    /// Show and administer the hypercube
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Watch peers, topics and consumer groups live, with their rates and lag
    Top(TopArgs),
    /// Open the web console, which shows the hypercube, messages, consumer groups and problems; prints its address
    #[command(aliases = ["ui", "dashboard", "web"])]
    Console(ConsoleArgs),
    /// Create, alter, renew and revoke tokens for clients outside of Kubernetes
    #[command(subcommand, alias = "tokens")]
    Token(TokenCommand),
    /// Create, list and delete users for Kafka clients with SCRAM
    #[command(subcommand, alias = "users")]
    User(UserCommand),
    /// Create, list and delete the ACLs that give rights to Kafka's users
    #[command(subcommand, alias = "acls")]
    Acl(AclCommand),
    /// Limit the rates of tokens, users and namespaces, and the number of topics
    #[command(subcommand, alias = "quotas")]
    Quota(QuotaCommand),
    /// Check rights, and list the access rules
    #[command(subcommand)]
    Auth(AuthCommand),
    /// Deny everything to a client, on open connections as well
    Block(BlockArgs),
    /// Remove the block of a client
    Unblock(BlockArgs),
    /// Show a hypercube on Kubernetes
    #[command(subcommand, name = "k8s")]
    K8s(K8sCommand),
    /// Save the endpoint that commands use by default, with its certificate authority and token
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Find common problems: peers, versions, clocks, disks, leaders, consumer groups and transactions; fails if there are any
    Doctor,
    /// Explain an error code or an exit code, with its cause and the next step
    Explain {
        /// Code, such as no-leader or 5 [default: list all codes]
        code: Option<String>,
    },
    /// Inject faults and check that no message is lost, duplicated or reordered
    Verify(VerifyArgs),
    /// Measure the latency and throughput of every API, or on Kubernetes those of a load from pods
    Bench(BenchArgs),
    /// Print a script that completes commands, topics, groups and peers in a shell
    ///
    /// For bash, add this line to ~/.bashrc: source <(hcube completions bash)
    #[command(alias = "completion")]
    Completions {
        /// Shell
        shell: clap_complete::Shell,
    },
    /// Write the manual pages to a directory; used by packages
    #[command(hide = true)]
    Manual {
        /// Directory
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Run one peer with settings of your own; on servers, use `hcube server`
    #[command(subcommand)]
    Node(Box<NodeCommand>),
    #[command(flatten)]
    Short(short::ShortCommand),
}

impl Command {
    /// Whether the command only concerns this machine.
    pub fn is_local(&self) -> bool {
        match self {
            Self::Demo(_)
            | Self::Local(_)
            | Self::Server(_)
            | Self::Config(_)
            | Self::Archive(ArchiveSubcommand::List { .. } | ArchiveSubcommand::Verify { .. })
            | Self::Explain { .. }
            | Self::Completions { .. }
            | Self::Manual { .. }
            | Self::Node(_) => true,
            Self::Bench(args) => args.peers.is_some(),
            _ => false,
        }
    }

    /// Whether the command starts or changes peers of this machine, whichever hypercube is selected.
    pub fn ignores_endpoint(&self) -> bool {
        self.runs_peers() || matches!(self, Self::Server(_))
    }

    /// Whether the command starts peers on this machine, which only works on Linux.
    pub fn runs_peers(&self) -> bool {
        match self {
            Self::Demo(_) | Self::Local(_) | Self::Node(_) => true,
            Self::Bench(args) => args.peers.is_some(),
            _ => false,
        }
    }
}

/// Arguments of `hcube publisher`.
#[derive(Debug, Subcommand)]
pub enum PublisherCommand {
    /// Register a publisher and fence the previous one of the same name
    Register {
        /// Name of the publisher [default: a new anonymous producer id]
        name: Option<Name>,
    },
    /// Remove a registration
    Remove {
        /// Name of the publisher
        name: Name,
    },
}

/// Arguments of `hcube transaction`.
#[derive(Debug, Clone, Subcommand)]
pub enum TransactionSubcommand {
    /// List the transactions that have not ended, oldest first
    #[command(visible_alias = "ls")]
    List,
    /// Abort an open transaction, as its timeout would; its messages are never delivered
    #[command(aliases = ["kill", "cancel", "rollback"])]
    Abort {
        /// Its transactional id, from `hcube transaction list`
        id: String,
        /// Its owner, as in the list
        #[arg(long)]
        owner: Option<String>,
    },
}

/// Arguments of `hcube replica`.
#[derive(Debug, Subcommand)]
pub enum ReplicaCommand {
    /// List the replicas of a topic with their roles
    #[command(visible_alias = "ls")]
    List {
        /// Topic
        topic: Name,
    },
    /// Read from one specific replica
    Fetch {
        /// Topic
        topic: Name,
        /// Label (101) or number (5) of the replica's peer
        #[arg(long, value_name = "PEER")]
        replica: String,
        #[command(flatten)]
        read: ReadArgs,
    },
}

/// Arguments of `hcube route`.
#[derive(Debug, Clone, Args)]
pub struct RouteArgs {
    /// Topic
    pub topic: Name,
    /// Partition [default: 0]
    #[arg(short, long, value_name = "P")]
    pub partition: Option<u16>,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        short::from_matches(
            &short::with_cluster_quotas(Cli::command()).try_get_matches_from(line.split_whitespace())?,
        )
    }

    #[test]
    fn the_argument_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn documented_commands_are_accepted() {
        for line in [
            "hcube demo",
            "hcube local up --peers 8",
            "hcube local up --peers 3 --slots 16 --replication 1 --dir /tmp/x --base-port 9000 --foreground",
            "hcube local up --listen 0.0.0.0",
            "hcube local up --tls --dir /tmp/x",
            "hcube local stop 101 --kill",
            "hcube local start 5",
            "hcube local down",
            "hcube local status --output json",
            "hcube local logs",
            "hcube local logs 101 -f --tail 20",
            "hcube up --peers 3",
            "hcube down",
            "hcube logs -f",
            "hcube status --watch",
            "hcube top",
            "hcube top -o json --interval 5s --limit 3",
            "hcube console",
            "hcube console quakes/0/17 --hypercube demo",
            "hcube topics",
            "hcube lag quakes",
            "hcube doctor",
            "hcube explain no-leader",
            "hcube topic create t -p 3 --retention 1d",
            "hcube topic copy quakes archive",
            "hcube cluster status -w --output json",
            "hcube local clean",
            "hcube local add --count 3",
            "hcube local remove --dir /tmp/x",
            "hcube topic create quakes --partitions 8 --retention-age 7d --retention-bytes 1GiB",
            "hcube topic alter quakes --retention-age none",
            "hcube topic list",
            "hcube topic delete a b",
            "hcube topic delete orders-* -y",
            "hcube topic create t --retention-bytes none",
            "hcube publish quakes one two --key k --header a=b --header a=c",
            "hcube publish quakes --file feed.ndjson --format ndjson --producer feed --output json",
            "hcube publish photos --whole a.png b.png",
            "hcube pub quakes -f feed.ndjson -k k -p 1 -H a:b -o json",
            "hcube pull quakes --partition 0 --from 17 --limit 5 --wait 5s",
            "hcube pull quakes shop.* --from -5 --until today -o wide",
            "hcube pull quakes --from yesterday --to -5m --count 3",
            "hcube pull quakes --since 10m",
            "hcube pull quakes --tail 5",
            "hcube sub quakes shop.* -f -g billing",
            "hcube subscribe quakes --follow --group billing",
            "hcube pull quakes --from timestamp:1517363399650 --replica 101",
            "hcube subscribe quakes --follow --from earliest --limit 3",
            "hcube publisher register feed",
            "hcube work quakes --group billing --parallel 4 -- ./handler --fast",
            "hcube work quakes --group billing --stop-when-empty -- sh -c true",
            "hcube group list",
            "hcube group list quakes --output json",
            "hcube group show quakes billing",
            "hcube group create quakes billing --order none --lease 30s --attempts 5 --backoff 1s,10s --from latest",
            "hcube group reset quakes billing --to 2026-12-17T08:00:00Z",
            "hcube group reset quakes billing --to 17 --partition 1",
            "hcube group reset quakes billing --from yesterday",
            "hcube group delete quakes billing",
            "hcube group dead quakes billing",
            "hcube group retry quakes billing --all",
            "hcube group discard quakes billing 0:17 3:4",
            "hcube subscribe quakes -g billing --no-ack --limit 3 -o json",
            "hcube ack quakes billing l0-51-0-1 l2-7-3-9",
            "hcube ack quakes billing l0-51-0-1 --retry",
            "hcube ack quakes billing --reject late l0-51-0-1",
            "hcube backup backups/today",
            "hcube backup b --topics quakes shop.*",
            "hcube restore b --topics quakes,shop.* --check",
            "hcube replica fetch quakes --replica 101",
            "hcube route quakes",
            "hcube cluster status --endpoint http://a:1,http://b:2",
            "hcube cluster draw --topic quakes --partition 2 --theme dark",
            "hcube cluster members --admin http://a:1 --token-file t",
            "hcube cluster plan --peers 9 --replication 5",
            "hcube cluster drain",
            "hcube cluster drain 101 --no-wait",
            "hcube cluster drain --timeout 10m",
            "hcube cluster cancel 101",
            "hcube cluster rebalance --wait",
            "hcube cluster rebalance --pause --output json",
            "hcube cluster set --replication 5",
            "hcube replica list quakes",
            "hcube topic alter quakes --read-replicas 2",
            "hcube verify",
            "hcube verify --kill --pause --partition --wipe --scale 3..8 --duration 120s --rate 500 --seed 7 --keep",
            "hcube bench --peers 8",
            "hcube --hypercube demo publish quakes hello",
            "hcube subscribe quakes --context kind -n shop",
            "hcube verify --rollback --full-disk --kill --damage",
            "hcube verify --hypercube demo --duration 30s",
            "hcube topic list --endpoint https://a:1 --ca-file ca.crt --token-file token",
            "hcube --token-file t cluster members --admin https://a:1 --ca-file ca.crt",
            "hcube token create ci --can publish,subscribe --topics ci.*,builds",
            "hcube token create ci --can publish --topics * --expires never --output json",
            "hcube token create ci --can publish --topics a --expires 12h --admin https://a:1 --token-file t",
            "hcube token ls",
            "hcube token revoke ci --dir /tmp/x",
            "hcube auth can-i publish shop.orders",
            "hcube auth can-i subscribe shop.orders --as billing/invoicer",
            "hcube auth rules --hypercube demo",
            "hcube block shop/checkout",
            "hcube unblock https://ci.example#repo:a/*",
            "hcube k8s status --output json",
            "hcube k8s plan --replicas 5 --hypercube demo",
            "hcube k8s volume demo",
            "hcube k8s grant create invoices -n shop --to billing/invoicer --can subscribe --topics shop.orders,shop.eu-*",
            "hcube k8s grant list -n shop",
            "hcube k8s grant delete invoices",
            "hcube topic list --hypercube demo --service-account billing/invoicer",
            "hcube completions bash",
            "hcube pull t --key alice --last 1",
            "hcube subscribe t -f --grep timeout",
            "hcube search t timeout",
            "hcube group lag",
            "hcube group lag billing",
            "hcube group describe billing",
            "hcube group dlq t billing",
            "hcube dlq billing",
            "hcube metrics",
            "hcube clients",
            "hcube cluster config 101",
            "hcube config set endpoint server1:8000",
            "hcube group alter billing --attempts 3",
            "hcube group retry billing --all",
            "hcube group discard billing 0:17 3:4",
            "hcube backup 2026-12-17T08:00/all",
            "hcube backup ./status",
            "hcube security acl create --allow-principal User:a --operation describe_configs --cluster --allow-host *",
            "hcube security acl delete --allow-principal a --no-confirm",
            "hcube security user ls",
            "hcube cluster quotas alter --add publish_bytes_per_second=1000 --name user=a",
            "hcube cluster quotas describe --default user",
        ] {
            assert!(parse(line).is_ok(), "{line}: {}", parse(line).unwrap_err());
        }
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for line in [
            "hcube",
            "hcube local up --peers 0",
            "hcube local up --peers 65",
            "hcube local up --slots 48",
            "hcube local up --replication 2",
            "hcube local up --base-port 70",
            "hcube local up --listen localhost",
            "hcube local up --listen 0.0.0.0 --tls",
            "hcube topic create a/b",
            "hcube topic create a --partitions 0",
            "hcube topic create a --partitions 1025",
            "hcube topic create a --retention-age 0s",
            "hcube topic alter a",
            "hcube publish a --header novalue x",
            "hcube publish a x --file y",
            "hcube publish a --whole --format lines",
            "hcube pull",
            "hcube pull a -n 5",
            "hcube console a/b",
            "hcube pull a --from never",
            "hcube pull a --from 1766000000",
            "hcube pull a --from -5 --last 5",
            "hcube subscribe a --follow --until today",
            "hcube pull a --wait 31s",
            "hcube subscribe a --group g --from earliest",
            "hcube work a -- cat",
            "hcube work a --group g",
            "hcube work a --group g --parallel 0 -- cat",
            "hcube group create a g --order key",
            "hcube group create a g --backoff 1",
            "hcube group reset a g",
            "hcube group reset a g --to never",
            "hcube group retry a g",
            "hcube group retry a g 0:1 --all",
            "hcube group discard a g 17",
            "hcube subscribe a --no-ack",
            "hcube subscribe a --group g --key k",
            "hcube publish a -K: --key-field id",
            "hcube group delete",
            "hcube ack a g",
            "hcube ack a g 0:1",
            "hcube ack a g l0-51-0-1 --retry --release",
            "hcube backup",
            "hcube backup create b",
            "hcube backup restore",
            "hcube local add --count 0",
            "hcube cluster set --replication 4",
            "hcube cluster set",
            "hcube cluster rebalance --pause --resume",
            "hcube cluster drain --no-wait --timeout 1m",
            "hcube cluster plan --peers 0",
            "hcube token create ci --can publish",
            "hcube token create ci --topics a",
            "hcube token create ci --can steal --topics a",
            "hcube token create ci --can publish --topics a*b",
            "hcube token create ci --can publish --topics a --expires 0s",
            "hcube auth can-i steal a",
            "hcube auth can-i publish a --as stranger",
            "hcube block shop",
            "hcube k8s plan",
            "hcube k8s grant create g --to a/b --can subscribe --topics a --can publish --topics b",
            "hcube k8s plan --replicas 0",
            "hcube k8s grant create invoices --to billing/invoicer --can read --topics a",
            "hcube k8s grant create invoices --to billing --can publish --topics a",
            "hcube k8s grant create invoices --to billing/invoicer --can publish",
            "hcube topic alter a --read-replicas 17",
            "hcube backup s3://bucket/nightly",
            "hcube backup gs:/bucket",
            "hcube backup status",
            "hcube restore s3://bucket/nightly --check",
            "hcube group alter a g",
            "hcube group alter a g --from latest",
            "hcube work a --group g --timeout 0s -- cat",
            "hcube token alter ci",
            "hcube token alter ci --add --remove --topics a",
            "hcube acl create --allow-principal a --topic t",
            "hcube acl create --allow-principal a --topic t --operation read --allow-host 10.0.0.1",
            "hcube quota set token:ci",
            "hcube quota set --topics 5",
            "hcube quota alter --name user=a --add producer_byte_rate=fast",
            "hcube quota alter --name user=a --add consumer_byte_rate=fast",
            "hcube verify --scale 8..3",
            "hcube verify --scale 0..3",
            "hcube verify --peers 2 --duration 1s",
        ] {
            let error = parse(line).expect_err(line);
            let code = error.exit_code();
            assert_eq!(code, 2, "{line}");
        }
    }

    #[test]
    fn endpoints_are_separated_by_commas() {
        let cli = parse("hcube topic list --endpoint http://a:1,http://b:2").unwrap();
        assert_eq!(cli.global.endpoint, ["http://a:1", "http://b:2"]);
    }
}

//! Arguments that select a hypercube on Kubernetes, and their precedence over `--endpoint`.

use clap::parser::ValueSource;
use clap::{Args, Subcommand};
use hcube_core::access::{Grantee, Identity, Right, TopicPattern};

use crate::access::rights::{RightPairs, RightsArgs};
use crate::args::checked::{Checked, FromRaw};
use crate::args::list::item;

/// Selects a hypercube on Kubernetes.
#[derive(Debug, Clone, Default, Args)]
pub struct KubeArgs {
    /// Context of the kubeconfig [default: the current context]
    #[arg(
        long,
        global = true,
        env = "HCUBE_CONTEXT",
        hide_env_values = true,
        value_name = "NAME",
        help_heading = HEADING
    )]
    pub context: Option<String>,
    /// Namespace [default: that of the context]
    #[arg(
        short,
        long,
        global = true,
        env = "HCUBE_NAMESPACE",
        hide_env_values = true,
        value_name = "NAME",
        value_parser = parse_namespace,
        help_heading = HEADING
    )]
    pub namespace: Option<String>,
    /// Name of the Hypercube resource [default: the only one in the namespace]
    #[arg(
        long,
        global = true,
        env = "HCUBE_HYPERCUBE",
        hide_env_values = true,
        value_name = "NAME",
        help_heading = HEADING
    )]
    pub hypercube: Option<String>,
    /// ServiceAccount whose rights the command has, as NAME or NAMESPACE/NAME [default: default]
    #[arg(long, global = true, value_name = "NAME", help_heading = HEADING)]
    pub service_account: Option<String>,
}

const HEADING: &str = "Kubernetes options (each one selects Kubernetes instead of --endpoint)";

/// Arguments of `hcube k8s`.
#[derive(Debug, Subcommand)]
pub enum K8sCommand {
    /// Show the status of a Hypercube resource and its pods
    Status,
    /// Show what `kubectl scale` would do to slots, pods and volumes; changes nothing
    Plan {
        /// Planned number of replicas
        #[arg(long, value_name = "M", value_parser = clap::value_parser!(u16).range(1..=1024))]
        replicas: u16,
    },
    /// Print the YAML that gives a client pod its token and the address of a hypercube
    Volume {
        /// Name of the Hypercube [default: the only one that the namespace may use]
        name: Option<String>,
        /// Print the settings with which this Kafka client uses the volume, instead of the YAML
        #[arg(long, value_name = "CLIENT")]
        kafka: Option<KafkaLibrary>,
    },
    /// Allow others to use topics of the namespace
    #[command(subcommand)]
    Grant(GrantCommand),
}

/// Kafka clients whose settings have different names.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum KafkaLibrary {
    /// Also confluent-kafka for Python, Go, .NET and JavaScript
    Librdkafka,
    /// Also Kafka's own tools, Connect and Streams
    Java,
}

/// Arguments of `hcube k8s grant`.
#[derive(Debug, Subcommand)]
pub enum GrantCommand {
    /// Create a HypercubeGrant
    #[command(mut_arg("verbs", |arg| arg.required(true)), mut_arg("topics", |arg| arg.required(true)))]
    Create {
        /// Name of the grant
        name: String,
        /// Who gets the rights: NAMESPACE/SERVICEACCOUNT, NAMESPACE/* or https://ISSUER#SUBJECT, separated by commas
        #[arg(long, required = true, value_name = "WHO", value_delimiter = ',', value_parser = parse_grantee)]
        to: Vec<Grantee>,
        #[command(flatten)]
        rights: Checked<GrantRights>,
    },
    /// List the grants of the namespace, and whether the peers apply them
    #[command(visible_alias = "ls")]
    List,
    /// Delete grants, which withdraws the rights
    Delete {
        /// Names of the grants
        #[arg(required = true)]
        names: Vec<String>,
    },
}

/// A grant gives all of its rights on all of its topics.
#[derive(Debug, Clone)]
pub struct GrantRights {
    pub can: Vec<Right>,
    pub topics: Vec<TopicPattern>,
}

impl FromRaw for GrantRights {
    type Raw = RightsArgs;

    fn from_raw(raw: RightsArgs, matches: &clap::ArgMatches) -> Result<Self, String> {
        let [(can, topics)] = <[_; 1]>::try_from(RightPairs::from_raw(raw, matches)?.0)
            .map_err(|_| "a grant has the same rights on all of its topics; create one for each pair of --can and --topics")?;
        Ok(Self { can, topics })
    }
}

/// Refuses numbers, because `-n 5` means five messages or lines in other tools.
fn parse_namespace(text: &str) -> Result<String, String> {
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(format!(
            "-n selects a Kubernetes namespace; use --limit {text} for the first messages, --from -{text} for the last, or \
             --peers {text} for peers"
        ));
    }
    Ok(text.to_owned())
}

fn parse_grantee(text: &str) -> Result<Grantee, String> {
    match item::<Grantee>(text).map_err(|error| error.to_string())? {
        Grantee::Identity(Identity::Token { .. }) => {
            Err("the rights of a token are chosen by `hcube token create`".to_owned())
        }
        grantee => Ok(grantee),
    }
}

/// Where a command finds its hypercube.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// At `--endpoint`, by default on this machine.
    Endpoints,
    Kubernetes,
}

/// Where the arguments that select the target come from.
#[derive(Debug, Clone, Copy)]
pub struct ArgSources {
    /// Source of `--endpoint`.
    pub endpoint: Option<ValueSource>,
    /// Highest-priority source among [`KubeArgs`].
    pub kube: Option<ValueSource>,
    /// Whether the command runs as `kubectl hcube`.
    pub is_plugin: bool,
}

impl ArgSources {
    /// Selects the target. The command line takes precedence over the environment.
    ///
    /// # Errors
    /// Fails if `--endpoint` and a Kubernetes option have the same precedence.
    pub fn target(self) -> Result<Target, &'static str> {
        use ValueSource::{CommandLine, EnvVariable};
        match (self.endpoint, self.kube) {
            (Some(CommandLine), Some(CommandLine)) => {
                Err("--endpoint cannot be combined with Kubernetes options")
            }
            (Some(CommandLine), _) if self.is_plugin => {
                Err("`kubectl hcube` does not support --endpoint; use `hcube --endpoint`")
            }
            (Some(CommandLine), _) => Ok(Target::Endpoints),
            (_, Some(CommandLine)) => Ok(Target::Kubernetes),
            _ if self.is_plugin => Ok(Target::Kubernetes),
            (Some(EnvVariable), Some(EnvVariable)) => Err(
                "HCUBE_ENDPOINT cannot be combined with HCUBE_CONTEXT, HCUBE_NAMESPACE or HCUBE_HYPERCUBE",
            ),
            (_, Some(EnvVariable)) => Ok(Target::Kubernetes),
            _ => Ok(Target::Endpoints),
        }
    }
}

/// Whether the program was started under its kubectl plugin name.
pub fn is_plugin(program: &str) -> bool {
    std::path::Path::new(program).file_name().is_some_and(|name| name == "kubectl-hcube")
}

#[cfg(test)]
mod tests {
    use ValueSource::{CommandLine, DefaultValue, EnvVariable};

    use super::*;

    #[test]
    fn grants_are_for_accounts_and_issuers() {
        for text in [
            "billing/invoicer",
            "billing/*",
            "https://ci.example#repo:acme/shop",
            "https://ci.example#repo:*",
        ] {
            assert_eq!(parse_grantee(text).unwrap().to_string(), text);
        }
        for text in ["billing", "token:ci", "https://ci.example", "*"] {
            assert!(parse_grantee(text).is_err(), "{text}");
        }
    }

    fn target(endpoint: ValueSource, kube: Option<ValueSource>, is_plugin: bool) -> Option<Target> {
        ArgSources { endpoint: Some(endpoint), kube, is_plugin }.target().ok()
    }

    #[test]
    fn kubernetes_is_selected_by_its_options_only() {
        assert_eq!(target(DefaultValue, None, false), Some(Target::Endpoints));
        for source in [CommandLine, EnvVariable] {
            assert_eq!(target(DefaultValue, Some(source), false), Some(Target::Kubernetes));
        }
        assert_eq!(target(EnvVariable, None, false), Some(Target::Endpoints));
    }

    #[test]
    fn the_command_line_takes_precedence_over_the_environment() {
        assert_eq!(target(CommandLine, Some(EnvVariable), false), Some(Target::Endpoints));
        assert_eq!(target(EnvVariable, Some(CommandLine), false), Some(Target::Kubernetes));
        assert_eq!(target(CommandLine, Some(CommandLine), false), None);
        assert_eq!(target(EnvVariable, Some(EnvVariable), false), None);
    }

    #[test]
    fn the_kubectl_plugin_always_selects_kubernetes() {
        assert!(is_plugin("/usr/local/bin/kubectl-hcube") && is_plugin("kubectl-hcube"));
        assert!(!is_plugin("/usr/bin/hcube") && !is_plugin("/kubectl-hcube/hcube"));
        assert_eq!(target(DefaultValue, None, true), Some(Target::Kubernetes));
        assert_eq!(target(EnvVariable, None, true), Some(Target::Kubernetes));
        assert_eq!(target(CommandLine, None, true), None);
    }
}

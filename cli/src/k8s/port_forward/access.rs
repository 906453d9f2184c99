//! Access to the Kubernetes API server, and explanations of its errors.

use std::time::Duration;

use anyhow::{Context as _, anyhow};
use hcube_cli_common::exit::ExitError;
use hcube_client::root_cause;
use kube::config::{Config, KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::core::Status;

use crate::k8s::args::KubeArgs;

/// Timeout for connections to the API server.
const CONNECT: Duration = Duration::from_secs(10);

/// Client of the API server with the selected namespace.
pub struct KubeAccess {
    pub client: kube::Client,
    pub namespace: String,
}

impl KubeAccess {
    /// Uses the kubeconfig, or inside a pod without one the service account.
    pub async fn open(args: &KubeArgs) -> anyhow::Result<Self> {
        let context = args.context.as_deref().filter(|name| !name.is_empty());
        let mut config = match Kubeconfig::read() {
            Ok(kubeconfig) => from_file(kubeconfig, context).await?,
            Err(error) => match (context, Config::incluster()) {
                (None, Ok(config)) => config,
                _ => return Err(no_file(&error)),
            },
        };
        config.connect_timeout = Some(CONNECT);
        // No read timeout, because a subscription can be idle for long. The hcube client detects dead peers itself.
        config.read_timeout = None;
        let named = args.namespace.as_deref().filter(|name| !name.is_empty());
        let namespace = named.unwrap_or(&config.default_namespace).to_owned();
        let client = kube::Client::try_from(config).context("cannot create a Kubernetes client")?;
        Ok(Self { client, namespace })
    }
}

async fn from_file(kubeconfig: Kubeconfig, context: Option<&str>) -> anyhow::Result<Config> {
    let known: Vec<&str> = kubeconfig.contexts.iter().map(|context| context.name.as_str()).collect();
    if let Some(context) = context {
        anyhow::ensure!(known.contains(&context), no_context(context, &known));
    }
    let options = KubeConfigOptions { context: context.map(str::to_owned), ..KubeConfigOptions::default() };
    Config::from_custom_kubeconfig(kubeconfig, &options).await.context("invalid kubeconfig")
}

fn no_context(context: &str, known: &[&str]) -> ExitError {
    let known = if known.is_empty() { "none".to_owned() } else { known.join(" ") };
    ExitError::not_found(format!("the kubeconfig has no context {context}; it has {known}"))
}

fn no_file(error: &KubeconfigError) -> anyhow::Error {
    anyhow!("no kubeconfig found: {error}; set KUBECONFIG, or remove the Kubernetes options")
}

/// Adds context to a failed request. `action` completes the phrase "you may not ...", such as "list pods".
pub fn explain(error: kube::Error, action: &str, namespace: &str) -> anyhow::Error {
    match &error {
        kube::Error::Api(status) => refusal(status, action, namespace),
        kube::Error::UpgradeConnection(kube::client::UpgradeConnectionError::ProtocolSwitch(code)) => {
            let reason = code.canonical_reason().unwrap_or_default();
            refusal(&Status::failure(reason, reason).with_code(code.as_u16()), action, namespace)
        }
        kube::Error::HyperError(_) | kube::Error::Service(_) => {
            ExitError::unreachable(format!("cannot reach the Kubernetes API server: {}", root_cause(&error)))
                .into()
        }
        _ => anyhow::Error::new(error).context(format!("cannot {action} in namespace {namespace}")),
    }
}

fn refusal(status: &Status, action: &str, namespace: &str) -> anyhow::Error {
    let message = &status.message;
    match status.code {
        401 => anyhow!("unauthorized: the Kubernetes API server rejects your credentials ({message})"),
        403 => anyhow!("forbidden: you may not {action} in namespace {namespace} ({message})"),
        code => anyhow!("cannot {action} in namespace {namespace}: {message} (status {code})"),
    }
}

#[cfg(test)]
mod tests {
    use hcube_cli_common::exit::{NOT_FOUND, code_of};

    use super::*;

    #[test]
    fn an_unknown_context_is_reported_with_the_known_ones() {
        let error = anyhow::Error::new(no_context("prod", &["kind-a", "kind-b"]));
        assert_eq!(code_of(&error), NOT_FOUND);
        assert!(error.to_string().contains("no context prod; it has kind-a kind-b"));
    }

    #[test]
    fn a_forbidden_action_is_named() {
        let status = Status::failure("pods is forbidden", "Forbidden").with_code(403);
        let text = explain(kube::Error::Api(status.boxed()), "list pods", "shop").to_string();
        assert_eq!(text, "forbidden: you may not list pods in namespace shop (pods is forbidden)");
    }
}

//! Selects a hypercube on Kubernetes and connects to it; `hcube k8s`.

use hcube_cli_common::output::Output;
use hcube_crd::Hypercube;
use hcube_crd::names::ObjectNames;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::Api;
use kube::api::ListParams;

use crate::k8s::args::{K8sCommand, KubeArgs};

pub mod args;
mod bench;
mod choose;
mod grant;
mod plan;
mod port_forward;
mod status;
mod volume;

pub use bench::run as bench;
pub use port_forward::PortForward;
use port_forward::access::{KubeAccess, explain};

/// Connects to the selected hypercube. Fails if none of its pods is ready.
pub async fn connect(args: &KubeArgs) -> anyhow::Result<PortForward> {
    let access = KubeAccess::open(args).await?;
    let hypercube = choose::find(&access, args.hypercube.as_deref()).await?;
    forward(&access, names(&hypercube, &access), args).await
}

async fn forward(access: &KubeAccess, names: ObjectNames, args: &KubeArgs) -> anyhow::Result<PortForward> {
    let service_account = args.service_account.as_deref().filter(|name| !name.is_empty());
    let mut forward =
        PortForward::open(access.client.clone(), names, service_account.unwrap_or("default")).await?;
    forward.has_chosen_account = service_account.is_some();
    Ok(forward)
}

/// Runs `hcube k8s`.
pub async fn run(command: K8sCommand, args: &KubeArgs, output: &Output) -> anyhow::Result<()> {
    let access = KubeAccess::open(args).await?;
    let selected = args.hypercube.as_deref();
    match command {
        K8sCommand::Status => {
            let hypercube = choose::find(&access, selected).await?;
            status::show(&hypercube, &pods(&access, &names(&hypercube, &access)).await?, output)
        }
        K8sCommand::Plan { replicas } => {
            let hypercube = choose::find(&access, selected).await?;
            let names = names(&hypercube, &access);
            let claims = claims(&access, &names).await?;
            let connection = forward(&access, names.clone(), args).await?;
            plan::run(replicas, &hypercube, &names, &claims, &connection.connection(), output).await
        }
        K8sCommand::Volume { name, kafka } => {
            let names = choose::find_usable(&access, name.as_deref().or(selected)).await?;
            match kafka {
                Some(library) => volume::print_kafka(&names, library, output),
                None => volume::run(&names, &access.namespace, output),
            }
        }
        K8sCommand::Grant(command) => grant::run(command, &access, selected, output).await,
    }
}

/// The conditions of the selected Hypercube resource: whether each one is healthy, and its text.
pub async fn conditions(args: &KubeArgs) -> anyhow::Result<Vec<(bool, String)>> {
    let access = KubeAccess::open(args).await?;
    let hypercube = choose::find(&access, args.hypercube.as_deref()).await?;
    Ok(status::condition_texts(&hypercube))
}

fn names(hypercube: &Hypercube, access: &KubeAccess) -> ObjectNames {
    ObjectNames {
        name: hypercube.metadata.name.clone().unwrap_or_default(),
        namespace: access.namespace.clone(),
        // Not used here: host names are matched without their domain.
        domain: "cluster.local".into(),
    }
}

async fn pods(access: &KubeAccess, names: &ObjectNames) -> anyhow::Result<Vec<Pod>> {
    let pods: Api<Pod> = Api::namespaced(access.client.clone(), &names.namespace);
    let listed = pods.list(&ListParams::default().labels(&names.selector_text())).await;
    Ok(listed.map_err(|error| explain(error, "list pods", &names.namespace))?.items)
}

async fn claims(access: &KubeAccess, names: &ObjectNames) -> anyhow::Result<Vec<PersistentVolumeClaim>> {
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(access.client.clone(), &names.namespace);
    let listed = claims.list(&ListParams::default().labels(&names.selector_text())).await;
    Ok(listed.map_err(|error| explain(error, "list persistentvolumeclaims", &names.namespace))?.items)
}

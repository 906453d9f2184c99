//! `hcube k8s grant`: HypercubeGrants of a namespace.

use std::time::{Duration, Instant};

use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, Table};
use hcube_core::access::{Grantee, Identity};
use hcube_crd::conditions::READY;
use hcube_crd::grant::{GrantSubject, ServiceAccountSubject};
use hcube_crd::topic::HypercubeRef;
use hcube_crd::{HypercubeGrant, HypercubeGrantSpec};
use kube::Api;
use kube::api::{DeleteParams, ListParams, PostParams};
use serde::Serialize;

use super::choose;
use super::port_forward::access::{KubeAccess, explain};
use crate::k8s::args::GrantCommand;

/// Usual time for the operator to send a new grant to the peers, with a margin.
const PROCESSING_TIME: Duration = Duration::from_secs(5);

/// A grant in the JSON output.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct GrantSummary {
    name: String,
    hypercube: String,
    to: Vec<String>,
    verbs: Vec<&'static str>,
    topics: Vec<String>,
    /// Whether the peers apply the grant.
    ready: bool,
    message: String,
}

/// Runs the command in the selected namespace.
pub async fn run(
    command: GrantCommand,
    access: &KubeAccess,
    hypercube: Option<&str>,
    output: &Output,
) -> anyhow::Result<()> {
    let namespace = &access.namespace;
    let api: Api<HypercubeGrant> = Api::namespaced(access.client.clone(), namespace);
    match command {
        GrantCommand::Create { name, to, rights } => {
            let super::args::GrantRights { can, topics } = rights.0;
            let names = choose::find_usable(access, hypercube).await?;
            let spec = HypercubeGrantSpec {
                hypercube: HypercubeRef {
                    name: names.name,
                    namespace: Some(names.namespace).filter(|other| other != namespace),
                },
                to: to.into_iter().map(subject).collect(),
                topics: topics.iter().map(ToString::to_string).collect(),
                verbs: can,
            };
            let created = api.create(&PostParams::default(), &HypercubeGrant::new(&name, spec)).await;
            let created = created.map_err(|error| explain(error, "create hypercubegrants", namespace))?;
            let created = summary(&wait_until_processed(&api, created).await);
            match created.ready {
                true => output.info(format_args!("{name} created; {}", created.message)),
                false => output.info(format_args!("{name} created, but not ready: {}", created.message)),
            }
            if output.is_json() { output.json(&created) } else { Ok(()) }
        }
        GrantCommand::List => {
            let listed = match api.list(&ListParams::default()).await {
                Ok(listed) => listed.items,
                Err(kube::Error::Api(status)) if status.code == 404 => {
                    return Err(choose::not_installed().into());
                }
                Err(error) => return Err(explain(error, "list hypercubegrants", namespace)),
            };
            let selected = listed.iter().filter(|grant| {
                hypercube.is_none_or(|name| name.is_empty() || grant.spec.hypercube.name == name)
            });
            output.document(&selected.map(summary).collect::<Vec<_>>(), |grants| table(grants))
        }
        GrantCommand::Delete { names } => {
            for name in names {
                match api.delete(&name, &DeleteParams::default()).await {
                    Ok(_) => output.info(format_args!("{name} deleted")),
                    Err(kube::Error::Api(status)) if status.code == 404 => {
                        let reason = format!("there is no HypercubeGrant {name} in namespace {namespace}");
                        return Err(ExitError::not_found(reason).into());
                    }
                    Err(error) => return Err(explain(error, "delete hypercubegrants", namespace)),
                }
                if output.is_json() {
                    output.json(&serde_json::json!({ "deleted": name }))?;
                }
            }
            Ok(())
        }
    }
}

/// Waits a moment until the operator has checked a new grant. Returns its latest state.
async fn wait_until_processed(api: &Api<HypercubeGrant>, mut grant: HypercubeGrant) -> HypercubeGrant {
    let started = Instant::now();
    while grant.status.is_none() && started.elapsed() < PROCESSING_TIME {
        tokio::time::sleep(Duration::from_millis(200)).await;
        // The user may have no right to read grants.
        match api.get(grant.metadata.name.as_deref().unwrap_or_default()).await {
            Ok(found) => grant = found,
            Err(_) => break,
        }
    }
    grant
}

fn subject(grantee: Grantee) -> GrantSubject {
    let service_account = |namespace, name| GrantSubject {
        service_account: Some(ServiceAccountSubject { namespace, name }),
        ..GrantSubject::default()
    };
    let external = |issuer, subject| GrantSubject {
        issuer: Some(issuer),
        subject: Some(subject),
        ..GrantSubject::default()
    };
    match grantee {
        Grantee::Namespace(namespace) => service_account(namespace, None),
        Grantee::Identity(Identity::ServiceAccount { namespace, name }) => {
            service_account(namespace, Some(name))
        }
        Grantee::Identity(Identity::External { issuer, subject }) => external(issuer, subject),
        Grantee::Subjects { issuer, prefix } => external(issuer, format!("{prefix}*")),
        Grantee::Identity(Identity::Token { .. }) => unreachable!("refused by the parser of `--to`"),
    }
}

fn summary(grant: &HypercubeGrant) -> GrantSummary {
    let HypercubeGrantSpec { hypercube, to, topics, verbs } = &grant.spec;
    let status = grant.status.clone().unwrap_or_default();
    // The condition of an earlier spec says nothing about this one.
    let is_current = status.observed_generation == grant.metadata.generation;
    let ready = status.conditions.into_iter().find(|condition| condition.type_ == READY && is_current);
    GrantSummary {
        name: grant.metadata.name.clone().unwrap_or_default(),
        hypercube: match &hypercube.namespace {
            Some(namespace) => format!("{namespace}/{}", hypercube.name),
            None => hypercube.name.clone(),
        },
        to: to.iter().filter_map(GrantSubject::identity).collect(),
        verbs: verbs.iter().map(|verb| verb.as_str()).collect(),
        topics: topics.clone(),
        ready: ready.as_ref().is_some_and(|condition| condition.status == "True"),
        message: ready.map_or_else(|| "waiting for the operator".into(), |condition| condition.message),
    }
}

fn table(grants: &[GrantSummary]) -> Table {
    let mut table = Table::new(["grant", "hypercube", "to", "can", "topics", "state"]);
    for grant in grants {
        table.row([
            grant.name.clone(),
            grant.hypercube.clone(),
            grant.to.join(" "),
            grant.verbs.join(" "),
            grant.topics.join(" "),
            if grant.ready { "ready".to_owned() } else { grant.message.clone() },
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn grants_name_accounts_and_subjects_of_issuers() {
        for text in [
            "billing/invoicer",
            "billing/*",
            "https://ci.example#repo:acme/shop",
            "https://ci.example#repo:*",
        ] {
            assert_eq!(subject(text.parse().unwrap()).identity().as_deref(), Some(text));
        }
    }

    #[test]
    fn grant_is_ready_once_its_latest_spec_is_applied() {
        let grant = |generation: i64| -> HypercubeGrant {
            let condition = json!({
                "type": READY, "status": "True", "reason": "Applied", "message": "the peers apply the grant",
                "lastTransitionTime": "2026-01-01T00:00:00Z",
            });
            let spec = json!({
                "hypercube": {"name": "demo", "namespace": "platform"},
                "to": [{"serviceAccount": {"namespace": "billing"}}],
                "topics": ["shop.eu-*"],
                "verbs": ["subscribe"],
            });
            serde_json::from_value(json!({
                "apiVersion": "hcube.dev/v1alpha1", "kind": "HypercubeGrant",
                "metadata": {"name": "invoices", "generation": generation},
                "spec": spec, "status": {"observedGeneration": 1, "conditions": [condition]},
            }))
            .unwrap()
        };
        let applied = summary(&grant(1));
        assert_eq!(
            (applied.hypercube.as_str(), applied.to.as_slice()),
            ("platform/demo", &["billing/*".into()][..])
        );
        assert!(applied.ready && !summary(&grant(2)).ready);
    }
}

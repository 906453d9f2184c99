//! `hcube k8s plan`: the effect of another number of replicas on slots, pods and volumes.

use std::ops::Range;

use hcube_api::cluster::{Plan, PlanQuery};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::Output;
use hcube_crd::Hypercube;
use hcube_crd::hypercube::WhenScaled;
use hcube_crd::names::{ObjectNames, RETIRED_ANNOTATION};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde::Serialize;

use crate::cluster::plan;

/// The effect on pods and volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct ObjectChanges {
    replicas_now: u16,
    replicas: u16,
    /// In the order of creation.
    pods_added: Vec<String>,
    /// In the order of removal.
    pods_removed: Vec<String>,
    volumes_added: Vec<String>,
    volumes_deleted: Vec<String>,
    /// Volumes that remain without a pod.
    volumes_retained: Vec<String>,
    /// Reasons why the change would not be carried out.
    blockers: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Document<'d> {
    #[serde(flatten)]
    objects: &'d ObjectChanges,
    hypercube: Option<&'d Plan>,
}

/// Runs the command.
pub async fn run(
    replicas: u16,
    hypercube: &Hypercube,
    names: &ObjectNames,
    claims: &[PersistentVolumeClaim],
    connection: &Connection,
    output: &Output,
) -> anyhow::Result<()> {
    let objects = objects(replicas, hypercube, names, claims);
    // The API server rejects fewer peers than replicas of a slot, and a stop moves none.
    let planned = match replicas < u16::from(hypercube.spec.replication_factor) {
        true => None,
        false => {
            Some(connection.client()?.plan(&PlanQuery { peers: Some(replicas), replication: None }).await?)
        }
    };
    if output.is_json() {
        return output.json(&Document { objects: &objects, hypercube: planned.as_ref() });
    }
    output.write(describe(&objects).as_bytes())?;
    match &planned {
        Some(planned) => plan::show(planned, output),
        None => Ok(()),
    }
}

fn objects(
    replicas: u16,
    hypercube: &Hypercube,
    names: &ObjectNames,
    claims: &[PersistentVolumeClaim],
) -> ObjectChanges {
    // A stopped hypercube keeps its members.
    let members = hypercube.status.as_ref().map_or(0, |status| status.members.len());
    let now = Some(hypercube.spec.replicas)
        .filter(|now| *now > 0)
        .unwrap_or(u16::try_from(members).unwrap_or(u16::MAX));
    let pods = |ordinals: Range<u16>| ordinals.map(|ordinal| names.pod(ordinal)).collect::<Vec<_>>();
    let volumes = |ordinals: Range<u16>| ordinals.map(|ordinal| names.claim(ordinal)).collect::<Vec<_>>();
    let (added, removed) = (now..replicas, replicas..now);
    let exists = |volume: &String| claims.iter().any(|claim| claim.metadata.name.as_ref() == Some(volume));
    let unused: Vec<String> = volumes(removed.clone()).into_iter().rev().filter(|_| replicas > 0).collect();
    let (deleted, retained) = match hypercube.spec.storage.when_scaled {
        WhenScaled::Delete => (unused, Vec::new()),
        WhenScaled::Retain => (Vec::new(), unused),
    };
    ObjectChanges {
        replicas_now: hypercube.spec.replicas,
        replicas,
        pods_added: pods(added.clone()),
        pods_removed: pods(removed).into_iter().rev().collect(),
        volumes_added: volumes(added.clone()).into_iter().filter(|volume| !exists(volume)).collect(),
        volumes_deleted: deleted,
        volumes_retained: retained,
        blockers: blockers(replicas, hypercube, names, claims, added),
    }
}

fn blockers(
    replicas: u16,
    hypercube: &Hypercube,
    names: &ObjectNames,
    claims: &[PersistentVolumeClaim],
    added: Range<u16>,
) -> Vec<String> {
    let mut blockers = Vec::new();
    let least = hypercube.spec.replication_factor;
    if (1..u16::from(least)).contains(&replicas) {
        blockers.push(format!("replicas must be at least {least}, the replicationFactor"));
    }
    if hypercube.spec.paused {
        blockers.push("the Hypercube is paused, so the operator makes no changes".to_owned());
    }
    for claim in claims {
        let Some(name) = &claim.metadata.name else { continue };
        let is_reused = names.ordinal(name).is_some_and(|ordinal| added.contains(&ordinal));
        if is_reused
            && claim.metadata.annotations.as_ref().is_some_and(|notes| notes.contains_key(RETIRED_ANNOTATION))
        {
            blockers.push(format!(
                "volume {name} belongs to a removed peer and cannot be reused: delete it first"
            ));
        }
    }
    blockers
}

fn describe(objects: &ObjectChanges) -> String {
    let ObjectChanges { replicas_now, replicas, .. } = objects;
    let mut text = format!("replicas: {replicas_now} -> {replicas}\n");
    for (title, list) in [
        ("new pods", &objects.pods_added),
        ("new volumes", &objects.volumes_added),
        (
            if *replicas == 0 {
                "stopped pods, whose volumes stay"
            } else {
                "removed pods, each after its drain"
            },
            &objects.pods_removed,
        ),
        ("deleted volumes (whenScaled: Delete)", &objects.volumes_deleted),
        ("retained volumes (whenScaled: Retain)", &objects.volumes_retained),
    ] {
        if !list.is_empty() {
            text.push_str(&format!("{title}: {}\n", list.join(" ")));
        }
    }
    for blocker in &objects.blockers {
        text.push_str(&format!("blocked: {blocker}\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::k8s::port_forward::pods::tests::names;
    use crate::k8s::status::tests::hypercube;

    fn claim(name: &str, retired: bool) -> PersistentVolumeClaim {
        let annotations = if retired { json!({RETIRED_ANNOTATION: "7"}) } else { json!({}) };
        serde_json::from_value(json!({"metadata": {"name": name, "annotations": annotations}})).unwrap()
    }

    #[test]
    fn growing_adds_pods_and_volumes_unless_a_retired_volume_exists() {
        let claims = [claim("data-demo-2", true), claim("data-demo-3", true)];
        let grown = objects(5, &hypercube(), &names(), &claims);
        assert_eq!(grown.pods_added, ["demo-3", "demo-4"]);
        assert_eq!(grown.volumes_added, ["data-demo-4"]);
        assert_eq!(grown.blockers.len(), 1, "the volume of an existing pod does not block");
        assert!(describe(&grown).contains("data-demo-3"));
    }

    #[test]
    fn shrinking_deletes_or_retains_volumes_by_policy() {
        let mut hypercube = hypercube();
        hypercube.spec.replicas = 5;
        let shrunk = objects(3, &hypercube, &names(), &[]);
        assert_eq!(shrunk.pods_removed, ["demo-4", "demo-3"]);
        assert_eq!(shrunk.volumes_deleted, ["data-demo-4", "data-demo-3"]);
        hypercube.spec.storage.when_scaled = WhenScaled::Retain;
        let shrunk = objects(3, &hypercube, &names(), &[]);
        assert!(shrunk.volumes_deleted.is_empty() && shrunk.volumes_retained.len() == 2);
        assert!(shrunk.blockers.is_empty());
        assert!(!objects(2, &hypercube, &names(), &[]).blockers.is_empty());
    }
}

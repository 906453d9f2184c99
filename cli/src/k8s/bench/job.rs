//! The Job of a benchmark. Its pods meet the Pod Security Standard *restricted*.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use hcube_crd::Hypercube;
use hcube_crd::names::{INSTANCE_LABEL, ObjectNames};
use hcube_verify::bench::BenchArgs;
use hcube_verify::bench::pods::PodPlan;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::Resource as _;
use serde_json::{Value, json};

use crate::k8s::volume;

/// Label of the Job and its pods: the name of the run.
pub const RUN_LABEL: &str = "hcube.dev/bench";
/// Name of the container.
pub const CONTAINER: &str = "bench";
/// Name of the container of a peer.
const PEER_CONTAINER: &str = "hcube";
/// Kubernetes deletes a Job that has ended after this time. Until then, the command can read why a pod has failed.
const KEPT_SECONDS: u32 = 30;
/// Time for a pod to delete the topics.
const TERMINATION_GRACE_SECONDS: u32 = 15;

pub struct JobInput<'a> {
    pub args: &'a BenchArgs,
    pub plan: &'a PodPlan,
    pub names: &'a ObjectNames,
    /// The UID of the Hypercube.
    pub uid: &'a str,
    /// The pods of the Hypercube.
    pub peers: &'a [Pod],
    /// The value of `--service-account`.
    pub service_account: Option<&'a str>,
}

pub fn build(input: &JobInput<'_>) -> anyhow::Result<Job> {
    Ok(serde_json::from_value(manifest(input)?)?)
}

fn manifest(input: &JobInput<'_>) -> anyhow::Result<Value> {
    let JobInput { args, plan, names, uid, .. } = input;
    let mut labels: BTreeMap<&str, &str> = BTreeMap::from([
        ("app.kubernetes.io/name", "hcube-bench"),
        ("app.kubernetes.io/part-of", "hcube"),
        (INSTANCE_LABEL, &names.name),
    ]);
    labels.extend(args.pod_label.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    labels.insert(RUN_LABEL, &plan.run);
    let owner = json!({
        "apiVersion": Hypercube::api_version(&()),
        "kind": Hypercube::kind(&()),
        "name": names.name,
        "uid": uid,
    });
    Ok(json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": plan.run, "labels": labels, "ownerReferences": [owner]},
        "spec": {
            // Gives each pod the variable JOB_COMPLETION_INDEX.
            "completionMode": "Indexed",
            "completions": plan.pods,
            "parallelism": plan.pods,
            "backoffLimit": 0,
            "activeDeadlineSeconds": plan.deadline.as_secs(),
            "ttlSecondsAfterFinished": KEPT_SECONDS,
            "template": {"metadata": {"labels": labels}, "spec": pod_spec(input)?},
        },
    }))
}

fn pod_spec(input: &JobInput<'_>) -> anyhow::Result<Value> {
    let JobInput { args, plan, names, peers, .. } = input;
    // Ready pods first, because others may have an image that does not exist.
    let peer = peers.iter().filter(|pod| pod.spec.is_some()).max_by_key(|pod| is_ready(pod));
    let peer = peer.and_then(|pod| pod.spec.as_ref());
    let peer =
        peer.with_context(|| format!("Hypercube {} has no pods; see `hcube k8s status`", names.name))?;
    let container = peer.containers.iter().find(|container| container.name == PEER_CONTAINER);
    let container = container.with_context(|| format!("the peers have no container {PEER_CONTAINER}"))?;
    let client = volume::pod(names);
    let avoid = |weight: u8, labels: Value| {
        let term = json!({"labelSelector": {"matchLabels": labels}, "topologyKey": "kubernetes.io/hostname"});
        json!({"weight": weight, "podAffinityTerm": term})
    };
    let avoided = [avoid(100, json!(names.selector())), avoid(50, json!({RUN_LABEL: plan.run}))];
    Ok(json!({
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": TERMINATION_GRACE_SECONDS,
        "serviceAccountName": service_account(input)?,
        "automountServiceAccountToken": false,
        // A Service named "hcube" would add environment variables that start with HCUBE_.
        "enableServiceLinks": false,
        // The image has a user that is not root; OpenShift assigns another one.
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        "imagePullSecrets": peer.image_pull_secrets.as_deref().unwrap_or_default(),
        "tolerations": peer.tolerations.as_deref().unwrap_or_default(),
        // On the node of a peer, the load would compete with it.
        "affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": avoided}},
        "containers": [{
            "name": CONTAINER,
            "image": args.image.as_ref().or(container.image.as_ref()),
            "imagePullPolicy": container.image_pull_policy.as_deref().unwrap_or("IfNotPresent"),
            "args": ["bench", plan.run, "--start-timeout-s", plan.start_timeout.as_secs().to_string()],
            "terminationMessagePolicy": "FallbackToLogsOnError",
            "volumeMounts": client["spec"]["containers"][0]["volumeMounts"],
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "readOnlyRootFilesystem": true,
                "capabilities": {"drop": ["ALL"]},
            },
            // A limit of the CPU would limit the load.
            "resources": {
                "requests": {"cpu": "50m", "memory": "64Mi"},
                "limits": {"memory": format!("{}Mi", plan.memory_bytes.div_ceil(1 << 20))},
            },
        }],
        "volumes": client["spec"]["volumes"],
    }))
}

fn is_ready(pod: &Pod) -> bool {
    let containers = pod.status.as_ref().and_then(|status| status.container_statuses.as_deref());
    containers.is_some_and(|containers| containers.iter().all(|container| container.ready))
}

fn service_account<'a>(input: &JobInput<'a>) -> anyhow::Result<&'a str> {
    let account = input.service_account.filter(|name| !name.is_empty()).unwrap_or("default");
    match account.split_once('/') {
        None => Ok(account),
        Some((namespace, name)) if namespace == input.names.namespace => Ok(name),
        Some(_) => bail!(
            "the pods run in namespace {}, so they cannot use {account}; give --service-account one of that namespace",
            input.names.namespace
        ),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Cli, Command};
    use crate::k8s::port_forward::pods::tests::names;

    fn manifest_of(line: &str) -> anyhow::Result<Value> {
        let cli = Cli::parse_from(line.split(' '));
        let Command::Bench(args) = &cli.command else { panic!("{line}") };
        let peer = |image: &str, ready: bool| -> Pod {
            let status =
                json!({"name": "hcube", "image": image, "imageID": "", "ready": ready, "restartCount": 0});
            serde_json::from_value(json!({
                "spec": {
                    "imagePullSecrets": [{"name": "registry"}],
                    "containers": [{"name": "mesh", "image": "proxy"}, {"name": "hcube", "image": image}],
                },
                "status": {"containerStatuses": [status]},
            }))
            .unwrap()
        };
        manifest(&JobInput {
            args,
            plan: &PodPlan { run: "run".into(), ..PodPlan::new(args) },
            names: &names(),
            uid: "7",
            peers: &[peer("hcube-node:1", true), peer("hcube-node:typo", false)],
            service_account: cli.global.kube.service_account.as_deref(),
        })
    }

    #[test]
    fn kubernetes_knows_every_field() {
        let manifest = manifest_of("hcube bench --pods 3").unwrap();
        let job: Job = serde_json::from_value(manifest.clone()).unwrap();
        assert_eq!(serde_json::to_value(job).unwrap(), manifest);
    }

    #[test]
    fn the_job_uses_the_image_of_a_ready_peer_and_ends_by_itself() {
        let job = manifest_of("hcube bench --pods 3 --duration 1m --start-timeout 30s").unwrap();
        let pod = &job["spec"]["template"]["spec"];
        assert_eq!(pod["containers"][0]["image"], "hcube-node:1");
        assert_eq!(pod["containers"][0]["args"], json!(["bench", "run", "--start-timeout-s", "30"]));
        assert_eq!(pod["imagePullSecrets"], json!([{"name": "registry"}]));
        assert_eq!(job["spec"]["parallelism"], 3);
        assert!(job["spec"]["activeDeadlineSeconds"].as_u64().unwrap() > 30 + 3 * 60);
        assert_eq!(job["spec"]["ttlSecondsAfterFinished"], KEPT_SECONDS);
        let owner =
            json!({"apiVersion": "hcube.dev/v1alpha1", "kind": "Hypercube", "name": "demo", "uid": "7"});
        assert_eq!(job["metadata"]["ownerReferences"], json!([owner]));
    }

    #[test]
    fn options_select_image_labels_and_account() {
        let line = "hcube bench --pods 1 --image other --pod-label team=a --pod-label hcube.dev/bench=x";
        let job = manifest_of(&format!("{line} --service-account shop/load")).unwrap();
        let template = &job["spec"]["template"];
        assert_eq!(template["spec"]["containers"][0]["image"], "other");
        assert_eq!(template["spec"]["serviceAccountName"], "load");
        assert_eq!(template["metadata"]["labels"]["team"], "a");
        assert_eq!(template["metadata"]["labels"][RUN_LABEL], "run");
        assert!(manifest_of(&format!("{line} --service-account billing/load")).is_err());
    }
}

//! Converts Kubernetes objects to the planner's types.

use hcube_core::ids::NodeId;
use hcube_crd::Amount;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStateTerminated, ContainerStatus, PersistentVolumeClaim, Pod, PodCondition,
    PodStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use super::pod_creation::PERSISTENT_SECONDS;
use super::state::{OOM_KILLED, ObservedClaim, ObservedPod, ObservedStatefulSet, PodFailure};
use crate::names::{
    FEATURE_LEVEL_ENV, JOINED_ANNOTATION, REPLICAS_ANNOTATION, RETIRED_ANNOTATION, SECRETS_ANNOTATION,
};

/// Waiting reasons of a container that starts normally.
const STARTING: &[&str] = &["ContainerCreating", "PodInitializing"];
const CRASH_LOOP: &str = "CrashLoopBackOff";
/// Longer than the first three delays of a restart, which are 10, 20 and 40 seconds.
const RESTART_SECONDS: i64 = 60;
/// Kubernetes sets it on a claim for which no volume exists.
const PROVISIONER_ANNOTATION: &str = "volume.kubernetes.io/storage-provisioner";
const MINIKUBE_PROVISIONER: &str = "k8s.io/minikube-hostpath";

pub(super) fn observed_stateful_set(object: &StatefulSet) -> Option<ObservedStatefulSet> {
    let spec = object.spec.as_ref()?;
    let status = object.status.as_ref();
    // The status may still describe an earlier generation.
    let is_current = status.and_then(|status| status.observed_generation) >= object.metadata.generation;
    let revision = status.filter(|_| is_current).and_then(|status| status.update_revision.clone());
    let claims = spec.volume_claim_templates.as_ref().and_then(|claims| claims.first());
    let annotations = spec.template.metadata.as_ref().and_then(|meta| meta.annotations.as_ref());
    let containers = spec.template.spec.as_ref().map(|pod| pod.containers.as_slice()).unwrap_or_default();
    let mut variables = containers.iter().flat_map(|container| container.env.iter().flatten());
    let level = variables.find(|variable| variable.name == FEATURE_LEVEL_ENV);
    Some(ObservedStatefulSet {
        uid: object.metadata.uid.clone().unwrap_or_default(),
        replicas: spec.replicas.and_then(|replicas| u16::try_from(replicas).ok()).unwrap_or(1),
        applied_replicas: object.annotations().get(REPLICAS_ANNOTATION).and_then(|text| text.parse().ok()),
        revision: revision.filter(|revision| !revision.is_empty()),
        storage: claims.and_then(requested_storage)?,
        storage_class: claims.and_then(storage_class),
        secrets_version: annotations
            .and_then(|annotations| annotations.get(SECRETS_ANNOTATION))
            .cloned()
            .unwrap_or_default(),
        feature_level: level.and_then(|level| level.value.as_ref()?.parse().ok()),
    })
}

/// `now` is in seconds since 1970.
pub(crate) fn observed_pod(object: &Pod, zone: String, now: i64) -> ObservedPod {
    let status = object.status.as_ref();
    let labels = object.metadata.labels.as_ref();
    ObservedPod {
        uid: object.metadata.uid.clone().unwrap_or_default(),
        ip: status.and_then(|status| status.pod_ip.clone()).filter(|ip| !ip.is_empty()),
        machine: object.spec.as_ref().and_then(|spec| spec.node_name.clone()).unwrap_or_default(),
        zone,
        ready: condition(status, "Ready").is_some_and(|ready| ready.status == "True"),
        terminating: object.metadata.deletion_timestamp.is_some(),
        revision: labels.and_then(|labels| labels.get("controller-revision-hash")).cloned(),
        failure: failure(status, now),
        memory_restarts: containers(status)
            .find(|container| termination(container.last_state.as_ref()).is_some_and(is_memory_kill))
            .map(|container| container.restart_count),
    }
}

fn condition<'s>(status: Option<&'s PodStatus>, kind: &str) -> Option<&'s PodCondition> {
    status?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

fn failure(status: Option<&PodStatus>, now: i64) -> Option<PodFailure> {
    let scheduled = condition(status, "PodScheduled");
    if let Some(unscheduled) = scheduled.filter(|scheduled| scheduled.status == "False") {
        let since = unscheduled.last_transition_time.as_ref().map_or(0, |since| since.0.as_second());
        return Some(PodFailure {
            reason: unscheduled.reason.clone().unwrap_or_default(),
            message: unscheduled.message.clone().unwrap_or_default(),
            is_recent: now - since < PERSISTENT_SECONDS,
        });
    }
    let mut containers = containers(status);
    if containers.clone().any(|container| lacks_memory(container, condition(status, "Ready"))) {
        let message = "killed for its memory".into();
        return Some(PodFailure { reason: OOM_KILLED.into(), message, is_recent: false });
    }
    if let Some(message) = containers.clone().find_map(repeated_crash) {
        return Some(PodFailure { reason: CRASH_LOOP.into(), message, is_recent: false });
    }
    let (container, waiting) = containers.find_map(|container| {
        container.state.as_ref().and_then(|state| state.waiting.as_ref()).map(|waiting| (container, waiting))
    })?;
    let reason = waiting.reason.clone().filter(|reason| !STARTING.contains(&reason.as_str()))?;
    let crash = (reason == CRASH_LOOP).then(|| crash_message(container.last_state.as_ref())).flatten();
    let message = crash.or_else(|| waiting.message.clone());
    let message = message.unwrap_or_else(|| "the container does not start".into());
    let is_recent = reason == CRASH_LOOP && has_just_ended_well(container, now);
    Some(PodFailure { reason, message, is_recent })
}

fn containers(status: Option<&PodStatus>) -> impl Iterator<Item = &ContainerStatus> + Clone {
    status.and_then(|status| status.container_statuses.as_deref()).unwrap_or_default().iter()
}

fn termination(state: Option<&ContainerState>) -> Option<&ContainerStateTerminated> {
    state?.terminated.as_ref()
}

/// With a limit of a few MiB, the runtime is killed before it starts the program, and reports that in its message.
fn is_memory_kill(ended: &ContainerStateTerminated) -> bool {
    match ended.reason.as_deref() {
        Some("StartError") => ended.message.as_ref().is_some_and(|message| message.contains("OOM-killed")),
        reason => reason == Some(OOM_KILLED),
    }
}

/// Whether a container was last ended for its memory, and has not been ready since.
fn lacks_memory(container: &ContainerStatus, ready: Option<&PodCondition>) -> bool {
    let state = container.state.as_ref();
    if let Some(ended) = termination(state) {
        return is_memory_kill(ended);
    }
    let has_other_cause = state
        .and_then(|state| state.waiting.as_ref()?.reason.as_deref())
        .is_some_and(|reason| ![CRASH_LOOP, "RunContainerError"].contains(&reason));
    let started = state.and_then(|state| state.running.as_ref()?.started_at.as_ref());
    let changed = ready.and_then(|ready| ready.last_transition_time.as_ref());
    let was_ready = container.ready || started.is_some_and(|started| changed > Some(started));
    termination(container.last_state.as_ref()).is_some_and(is_memory_kill) && !has_other_cause && !was_ready
}

/// A peer exits to empty its volume. The kubelet may delay its next start as after a crash.
fn has_just_ended_well(container: &ContainerStatus, now: i64) -> bool {
    let ended = container.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    let time = ended.filter(|ended| ended.exit_code == 0).and_then(|ended| ended.finished_at.as_ref());
    time.is_some_and(|time| now - time.0.as_second() < RESTART_SECONDS)
}

/// The error with which a container has just exited twice. Kubernetes shows this state for a part of each back-off.
fn repeated_crash(container: &ContainerStatus) -> Option<String> {
    crash_message(container.last_state.as_ref()).and(crash_message(container.state.as_ref()))
}

/// Extracts the error from the last output of a crashed container, without its backtrace. It says more than the message
/// of Kubernetes, which only reports the restart.
fn crash_message(state: Option<&ContainerState>) -> Option<String> {
    let output = state?.terminated.as_ref()?.message.as_ref()?;
    let lines: Vec<&str> = output.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let is_start = |line: &&str| line.starts_with("Error: ") || line.starts_with("thread '");
    let is_end = |line: &str| line.starts_with("note: ") || line.ends_with("backtrace:");
    let message = lines[lines.iter().rposition(is_start)?..].iter().copied();
    Some(message.take_while(|line| !is_end(line)).collect::<Vec<_>>().join(" "))
}

/// `created` is the creation time of the Hypercube.
pub(super) fn observed_claim(
    object: &PersistentVolumeClaim,
    created: Option<&Time>,
) -> Option<ObservedClaim> {
    let annotations = object.metadata.annotations.as_ref();
    let capacity = object.status.as_ref().and_then(|status| status.capacity.as_ref());
    let provisioner = annotations.and_then(|annotations| annotations.get(PROVISIONER_ANNOTATION));
    let has_source =
        object.spec.as_ref().is_some_and(|spec| spec.data_source.is_some() || spec.data_source_ref.is_some());
    let is_new = object.metadata.creation_timestamp.as_ref() >= created;
    Some(ObservedClaim {
        uid: object.metadata.uid.clone().unwrap_or_default(),
        requested: requested_storage(object)?,
        capacity: capacity.and_then(|capacity| capacity.get("storage")).map(Amount::from),
        class: storage_class(object),
        // A claim that is created from a snapshot lacks the annotation of its original.
        joined: has_source
            || annotations.is_some_and(|annotations| annotations.contains_key(JOINED_ANNOTATION)),
        retired: annotations
            .and_then(|annotations| annotations.get(RETIRED_ANNOTATION))
            .and_then(|node| node.parse().ok())
            .map(NodeId),
        should_be_empty: is_new && provisioner.is_some() && !has_source,
        is_minikube: provisioner.is_some_and(|name| name == MINIKUBE_PROVISIONER),
        terminating: object.metadata.deletion_timestamp.is_some(),
    })
}

fn requested_storage(claim: &PersistentVolumeClaim) -> Option<Amount> {
    let resources = claim.spec.as_ref()?.resources.as_ref()?;
    resources.requests.as_ref()?.get("storage").map(Amount::from)
}

fn storage_class(claim: &PersistentVolumeClaim) -> Option<String> {
    claim.spec.as_ref()?.storage_class_name.clone().filter(|class| !class.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// 2026-01-01T00:01:00Z.
    const NOW: i64 = 1_767_225_660;

    fn pod_with_status(status: Value) -> ObservedPod {
        let object = json!({"metadata": {"name": "demo-0", "uid": "u"}, "status": status});
        observed_pod(&serde_json::from_value(object).unwrap(), String::new(), NOW)
    }

    #[test]
    fn starting_pod_has_no_failure() {
        let waiting = |reason: &str| {
            json!({"containerStatuses": [{
                "name": "hcube", "image": "", "imageID": "", "ready": false, "restartCount": 0,
                "state": {"waiting": {"reason": reason, "message": "why"}},
            }]})
        };
        assert_eq!(pod_with_status(waiting("ContainerCreating")).failure, None);
        assert_eq!(pod_with_status(waiting("ImagePullBackOff")).failure.unwrap().reason, "ImagePullBackOff");
        assert_eq!(pod_with_status(json!({})).failure, None);
    }

    #[test]
    fn pod_without_a_node_may_get_one_within_seconds() {
        for (second, is_recent) in [(59, true), (46, true), (45, false), (0, false)] {
            let unscheduled = json!({"conditions": [{
                "type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no room",
                "lastTransitionTime": format!("2026-01-01T00:00:{second:02}Z"),
            }]});
            let failure = pod_with_status(unscheduled).failure.unwrap();
            assert_eq!((failure.message.as_str(), failure.is_recent), ("no room", is_recent), "{second}");
        }
    }

    #[test]
    fn failure_of_a_crashing_pod_quotes_its_last_error() {
        let crashing = |output: &str| {
            let status = json!({"containerStatuses": [{
                "name": "hcube", "image": "", "imageID": "", "ready": false, "restartCount": 3,
                "state": {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 40s"}},
                "lastState": {"terminated": {"exitCode": 1, "message": output}},
            }]});
            pod_with_status(status).failure.unwrap().message
        };
        let log = "{\"level\":\"INFO\"}\n";
        for (output, message) in [
            ("Error: no token", "Error: no token"),
            ("Error: this disk\n\nCaused by:\n    is full\n", "Error: this disk Caused by: is full"),
            ("Error: no token\n\nStack backtrace:\n   0: main", "Error: no token"),
            (
                "\nthread 'main' panicked at a.rs:1:2:\nwhy\nnote: run",
                "thread 'main' panicked at a.rs:1:2: why",
            ),
            ("", "back-off 40s"),
            ("   9: main\n  10: _start\n", "back-off 40s"),
        ] {
            assert_eq!(crashing(&format!("{log}{log}{output}")), message);
        }
        assert_eq!(crashing(""), "back-off 40s");
    }

    #[test]
    fn revision_is_unknown_while_the_status_is_outdated() {
        let state = |observed_generation: i64| {
            let object = json!({
                "metadata": {"uid": "s", "generation": 2},
                "spec": {
                    "serviceName": "x", "selector": {}, "replicas": 4,
                    "template": {
                        "metadata": {"annotations": {"hcube.dev/secrets": "1.Settled"}},
                        "spec": {"containers": [
                            {"name": "hcube", "env": [{"name": "HCUBE_FEATURE_LEVEL", "value": "5"}]},
                        ]},
                    },
                    "volumeClaimTemplates": [{"spec": {"resources": {"requests": {"storage": "1Gi"}}}}],
                },
                "status": {"replicas": 4, "observedGeneration": observed_generation, "updateRevision": "r2"},
            });
            observed_stateful_set(&serde_json::from_value(object).unwrap()).unwrap()
        };
        assert_eq!((state(1).revision, state(2).revision), (None, Some("r2".into())));
        assert_eq!((state(2).replicas, state(2).secrets_version.as_str()), (4, "1.Settled"));
        assert_eq!(state(2).feature_level, Some(5));
    }

    #[test]
    fn container_is_failing_from_its_second_crash_on() {
        let crashed = json!({"terminated": {"exitCode": 1, "message": "Error: why"}});
        for (before, is_failing) in [(json!({}), false), (crashed.clone(), true)] {
            let status = json!({"containerStatuses": [{
                "name": "hcube", "image": "", "imageID": "", "ready": false, "restartCount": 1,
                "state": crashed, "lastState": before,
            }]});
            assert_eq!(pod_with_status(status).failure.is_some(), is_failing);
        }
    }

    #[test]
    fn a_kill_for_memory_is_a_failure_until_the_pod_is_ready() {
        let time = |second: u8| format!("2026-01-01T00:00:{second:02}Z");
        let ended = |reason: &str, message: &str| json!({"terminated": {"exitCode": 137, "reason": reason, "message": message}});
        let killed = ended(OOM_KILLED, "");
        let not_started = ended("StartError", "container init was OOM-killed (memory limit too low?)");
        let waiting = |reason: &str| json!({"waiting": {"reason": reason}});
        let running = json!({"running": {"startedAt": time(10)}});
        for (state, before, ready, changed, expected) in [
            (&killed, &json!({}), false, 5, Some(OOM_KILLED)),
            (&waiting(CRASH_LOOP), &killed, false, 5, Some(OOM_KILLED)),
            (&waiting(CRASH_LOOP), &not_started, false, 5, Some(OOM_KILLED)),
            (&waiting(CRASH_LOOP), &ended("Error", ""), false, 5, Some(CRASH_LOOP)),
            (&waiting("ImagePullBackOff"), &killed, false, 5, Some("ImagePullBackOff")),
            (&running, &killed, false, 5, Some(OOM_KILLED)),
            (&running, &killed, true, 15, None),
            // It was ready, and is drained now.
            (&running, &killed, false, 50, None),
        ] {
            let status = json!({
                "conditions": [{
                    "type": "Ready", "status": if ready { "True" } else { "False" }, "lastTransitionTime": time(changed),
                }],
                "containerStatuses": [{
                    "name": "hcube", "image": "", "imageID": "", "ready": ready, "restartCount": 2,
                    "state": state, "lastState": before,
                }],
            });
            let pod = pod_with_status(status.clone());
            assert_eq!(pod.failure.map(|failure| failure.reason).as_deref(), expected, "{status}");
            assert_eq!(
                pod.memory_restarts,
                [&killed, &not_started].contains(&before).then_some(2),
                "{status}"
            );
        }
    }

    #[test]
    fn delay_after_a_clean_exit_may_solve_itself() {
        for (code, second, is_recent) in [(0, 50, true), (1, 50, false), (0, 0, false)] {
            let time = format!("2026-01-01T00:00:{second:02}Z");
            let status = json!({"containerStatuses": [{
                "name": "hcube", "image": "", "imageID": "", "ready": false, "restartCount": 1,
                "state": {"waiting": {"reason": CRASH_LOOP}},
                "lastState": {"terminated": {"exitCode": code, "finishedAt": time}},
            }]});
            assert_eq!(pod_with_status(status).failure.unwrap().is_recent, is_recent);
        }
    }

    #[test]
    fn only_a_newly_provisioned_volume_should_be_empty() {
        let time = |second: u8| json!(format!("2026-01-01T00:00:0{second}Z"));
        let provisioned = json!({PROVISIONER_ANNOTATION: "nfs"});
        let snapshot = json!({"kind": "VolumeSnapshot", "name": "backup"});
        for (second, annotations, source, expected) in [
            (5, &provisioned, &Value::Null, true),
            (4, &provisioned, &Value::Null, false),
            (6, &provisioned, &snapshot, false),
            (6, &Value::Null, &Value::Null, false),
        ] {
            let object = json!({
                "metadata": {"creationTimestamp": time(second), "annotations": annotations},
                "spec": {"resources": {"requests": {"storage": "1Gi"}}, "dataSource": source},
            });
            let created = serde_json::from_value(time(5)).unwrap();
            let claim = observed_claim(&serde_json::from_value(object.clone()).unwrap(), Some(&created));
            let claim = claim.unwrap();
            assert_eq!((claim.should_be_empty, claim.joined), (expected, !source.is_null()), "{object}");
        }
    }

    #[test]
    fn retired_claim_has_its_node_id() {
        let object = json!({
            "metadata": {"uid": "c", "annotations": {"hcube.dev/retired-node": "7"}},
            "spec": {"resources": {"requests": {"storage": "1Gi"}}},
            "status": {"capacity": {"storage": "1Gi"}},
        });
        let claim = observed_claim(&serde_json::from_value(object).unwrap(), None).unwrap();
        assert_eq!((claim.retired, claim.capacity), (Some(NodeId(7)), Some(Amount::from("1Gi"))));
    }
}

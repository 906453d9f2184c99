//! Explains why the pods of a benchmark do not start, or have failed.

use anyhow::bail;
use hcube_verify::bench::pods::PodsState;
use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStateWaiting, Pod, PodStatus};

use super::job::CONTAINER;

/// The exit code of a program that does not know its arguments.
const USAGE_ERROR: i32 = 2;

/// Counts the pods that have started. Fails if one has failed.
pub fn of(pods: &[Pod]) -> anyhow::Result<PodsState> {
    let mut state = PodsState::default();
    // After a failure, the Job deletes the other pods. Their end is not the cause.
    for pod in pods.iter().filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
        let name = pod.metadata.name.as_deref().unwrap_or_default();
        let Some(status) = &pod.status else { continue };
        let mut containers = status.container_statuses.iter().flatten();
        let container = containers.find(|container| container.name == CONTAINER);
        let container = container.and_then(|container| container.state.clone()).unwrap_or_default();
        if let Some(ended) = container.terminated.as_ref().filter(|ended| ended.exit_code != 0) {
            bail!("pod {name} has failed: {}", failure(ended));
        }
        // For example `Evicted`, or `OutOfcpu` of a node that refuses the pod.
        if let Some(reason) = status.reason.as_ref().filter(|_| status.phase.as_deref() == Some("Failed")) {
            let message = status.message.as_deref().unwrap_or_default();
            bail!("pod {name} has failed: {reason}: {message}; check its node, or use fewer --pods");
        }
        if container.running.is_some() || container.terminated.is_some() {
            state.started += 1;
        } else if state.obstacle.is_none() {
            state.obstacle = container.waiting.and_then(waiting).or_else(|| unschedulable(status));
        }
    }
    Ok(state)
}

/// Explains the message of an Event `FailedCreate`.
pub fn refusal(message: &str) -> String {
    format!(
        "Kubernetes refuses a pod: {message}; check the quotas and policies of the namespace, or use fewer --pods"
    )
}

fn failure(ended: &ContainerStateTerminated) -> String {
    // The end of its log.
    let message =
        ended.message.as_deref().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ");
    match (ended.reason.as_deref(), ended.exit_code) {
        (Some("OOMKilled"), _) => "it is out of memory; lower --clients or --size".to_owned(),
        (_, USAGE_ERROR) => {
            "its image cannot run this benchmark; upgrade the peers, or select a newer hcube-node with --image".to_owned()
        }
        (_, code) => format!(
            "{message} (exit code {code}); if it cannot reach the peers, check that network policies allow it, and give it the \
             labels of spec.networkPolicy.clients with --pod-label"
        ),
    }
}

fn waiting(waiting: ContainerStateWaiting) -> Option<String> {
    let reason =
        waiting.reason.filter(|reason| reason != "ContainerCreating" && reason != "PodInitializing")?;
    let next_step = if reason.contains("Image") {
        "check that all nodes can pull the image, or select another one with --image"
    } else {
        "see `kubectl events`"
    };
    Some(format!("a pod cannot start: {reason}: {}; {next_step}", waiting.message.unwrap_or_default()))
}

fn unschedulable(status: &PodStatus) -> Option<String> {
    let mut conditions = status.conditions.iter().flatten();
    let condition =
        conditions.find(|condition| condition.type_ == "PodScheduled" && condition.status == "False")?;
    let message = condition.message.as_deref().unwrap_or_default().trim_end_matches('.');
    Some(format!("a pod cannot be scheduled: {message}; add nodes, or use fewer --pods"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(status: &Value) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": "run-0"}, "status": status})).unwrap()
    }

    fn with_container(state: &Value) -> Pod {
        let container = json!({"name": CONTAINER, "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
        pod(&json!({"containerStatuses": [container]}))
    }

    #[test]
    fn pods_that_start_normally_have_no_obstacle() {
        let pods = [
            with_container(&json!({"running": {}})),
            with_container(&json!({"waiting": {"reason": "ContainerCreating"}})),
            pod(&json!({"phase": "Pending"})),
            Pod::default(),
        ];
        assert_eq!(of(&pods).unwrap(), PodsState { started: 1, obstacle: None });
    }

    #[test]
    fn obstacles_name_their_cause_and_an_option() {
        let condition = json!({"type": "PodScheduled", "status": "False", "message": "0/3 nodes"});
        let waiting =
            |reason: &str| with_container(&json!({"waiting": {"reason": reason, "message": "typo"}}));
        for (pod, cause, next_step) in [
            (pod(&json!({"conditions": [condition]})), "0/3 nodes", "--pods"),
            (waiting("ImagePullBackOff"), "typo", "--image"),
            (waiting("ErrImageNeverPull"), "typo", "--image"),
            (waiting("CreateContainerConfigError"), "typo", "kubectl events"),
        ] {
            let obstacle = of(&[pod]).unwrap().obstacle.unwrap();
            assert!(obstacle.contains(cause) && obstacle.contains(next_step), "{obstacle}");
        }
    }

    #[test]
    fn failures_name_their_cause_and_an_option() {
        let ended = |code: i32, reason: &str| {
            with_container(
                &json!({"terminated": {"exitCode": code, "reason": reason, "message": "no\n  route"}}),
            )
        };
        for (pod, expected) in [
            (ended(1, "Error"), "no route"),
            (ended(1, "Error"), "--pod-label"),
            (ended(2, "Error"), "--image"),
            (ended(137, "OOMKilled"), "--clients"),
            (pod(&json!({"phase": "Failed", "reason": "Evicted"})), "Evicted"),
        ] {
            // A pod that has ended because of another one is not the cause.
            let error = of(&[ended(0, "Completed"), pod]).unwrap_err().to_string();
            assert!(error.contains("run-0") && error.contains(expected), "{error}");
        }
    }
}

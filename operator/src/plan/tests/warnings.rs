//! Pods that are killed for their memory, and StatefulSets that others scale.

use hcube_crd::conditions::STALLED;
use serde_json::json;

use super::scenario::PlanScenario;
use crate::observe::state::OOM_KILLED;
use crate::plan::Severity;

#[test]
fn a_pod_that_is_killed_for_its_memory_stalls_with_the_limit_and_the_minimum() {
    for (resources, values) in [
        (json!({"limits": {"memory": "8Mi"}}), [" 8Mi", r#"{"limits":{"memory":"256Mi"}}"#]),
        (json!({"limits": {"memory": "1Gi"}}), [" 1Gi", r#"{"limits":{"memory":"2048Mi"}}"#]),
        (json!({}), ["demo-2", r#"{"requests":{"memory":"256Mi"}}"#]),
    ] {
        let stalled = PlanScenario::healthy(3, json!({"resources": resources}))
            .failing(2, OOM_KILLED)
            .condition(STALLED);
        assert_eq!(stalled.reason, "OutOfMemory");
        assert!(values.iter().chain(&[" 256Mi"]).all(|value| stalled.message.contains(value)), "{stalled:?}");
    }
}

#[test]
fn more_memory_restarts_the_killed_pod_at_once() {
    let killed = PlanScenario::healthy(3, json!({})).failing(2, OOM_KILLED);
    let corrected = killed.pod(2, |pod| pod.revision = Some("r0".into()));
    assert_eq!(corrected.steps(), "3 pods, restart 2");
    assert_eq!(corrected.reasons(Severity::Stalled), [""; 0]);
}

#[test]
fn a_killed_pod_that_is_ready_again_is_only_a_warning() {
    let plan = PlanScenario::healthy(3, json!({})).pod(1, |pod| pod.memory_restarts = Some(1)).plan();
    assert_eq!(
        plan.warnings.iter().map(|warning| warning.reason).collect::<Vec<_>>(),
        ["RestartedForMemory"]
    );
    assert_eq!(plan.notices, []);
}

#[test]
fn scaling_the_stateful_set_is_undone_and_names_the_command() {
    for (pods, replicas) in [(0, 0), (1, 3), (5, 5)] {
        let mut scenario = PlanScenario::healthy(3, json!({}));
        scenario.observed.stateful_set.as_mut().unwrap().replicas = pods;
        let plan = scenario.plan();
        let [warning] = &plan.warnings[..] else { panic!("{plan:?}") };
        assert_eq!((plan.replicas, warning.reason), (3, "StatefulSetScaled"));
        assert!(
            warning.message.contains(&format!("scale hypercube/demo --replicas={replicas}")),
            "{warning:?}"
        );
    }
    assert_eq!(PlanScenario::healthy(3, json!({"replicas": 5})).plan().warnings, []);
}

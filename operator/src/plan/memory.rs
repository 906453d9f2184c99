//! Explains pods that were killed for their memory.

use hcube_crd::Amount;

use super::{PlanInput, ReconcilePlan};

pub(super) const OUT_OF_MEMORY: &str = "OutOfMemory";
/// The minimum of `docs/sizing.md`.
const MIB_MIN: u64 = 256;

/// Reports the pods that are ready again. `pod_failures` reports the others.
pub(super) fn report_restarts(input: PlanInput<'_>, plan: &mut ReconcilePlan) {
    for (&ordinal, pod) in input.observed.pods.iter().filter(|(_, pod)| pod.ready) {
        if let Some(count) = pod.memory_restarts {
            let pod = format!("{}, before its restart {count}", input.pod(ordinal));
            plan.warn("RestartedForMemory", explain(input, &pod));
        }
    }
}

/// Names the memory of the spec, the minimum, and the command that gives the peers more.
pub(super) fn explain(input: PlanInput<'_>, pods: &str) -> String {
    let resources = &input.spec.resources;
    let (field, present, cause) = match resources.limits.get("memory") {
        Some(limit) => ("limits", Some(limit), format!("at the limit of {limit}")),
        None => (
            "requests",
            resources.requests.get("memory"),
            "by its node or at the limit of a LimitRange".into(),
        ),
    };
    let mib = MIB_MIN.max(present.and_then(Amount::units).map_or(0, |bytes| bytes >> 20) * 2);
    let patch = format!(
        r#"patch hypercube {} --type=merge -p '{{"spec":{{"resources":{{"{field}":{{"memory":"{mib}Mi"}}}}}}}}'"#,
        input.names.name
    );
    format!(
        "{pods}: killed for its memory, {cause}. A peer needs at least {MIB_MIN}Mi, and more for many connections or topics (see \
         docs/sizing.md). Raise it with {}",
        input.kubectl(&patch)
    )
}

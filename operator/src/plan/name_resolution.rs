//! Reports peers that cannot find each other, because DNS fails.

use super::{PlanInput, ReconcilePlan};

pub(crate) const NAME_RESOLUTION_FAILED: &str = "NameResolutionFailed";
/// The cluster's DNS caches the absence of a new name for this long.
const NEGATIVE_CACHE_SECONDS: u64 = 30;

pub(super) fn plan(input: PlanInput<'_>, plan: &mut ReconcilePlan) {
    let reports = input.observed.reports.iter();
    let failures = reports.filter_map(|(ordinal, report)| Some((*ordinal, report.failed_lookup.as_ref()?)));
    let failures: Vec<_> = failures.filter(|(_, failure)| failure.seconds > NEGATIVE_CACHE_SECONDS).collect();
    let Some((_, first)) = failures.first() else { return };
    let pods: Vec<String> = failures.iter().map(|(ordinal, _)| input.pod(*ordinal)).collect();
    let message = format!(
        "{} cannot resolve {}: {}. The peers need DNS to find each other. Check that it runs, with `kubectl -n kube-system get \
         deployments,pods -l k8s-app=kube-dns`, and that no NetworkPolicy blocks port 53. If the cluster's domain is not {}, set \
         the chart value operator.clusterDomain",
        pods.join(", "),
        first.host,
        first.error,
        input.names.domain
    );
    plan.stall(NAME_RESOLUTION_FAILED, message);
}

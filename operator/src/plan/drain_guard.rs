//! Keeps a drain from beginning that could not end. An autoscaler knows neither pods nor disks.

use super::PlanInput;
use crate::observe::state::ObservedCluster;

/// How much of its free space a remaining volume may give to the moved messages.
const FREE_PERCENT_USED_MAX: u64 = 80;

/// Returns the reason and the message if the surplus peers must stay for now.
pub(super) fn blocker(input: PlanInput<'_>, view: &ObservedCluster) -> Option<(&'static str, String)> {
    let remaining = input.spec.replicas;
    if let Some(ordinal) = (0..remaining).find(|ordinal| !input.observed.is_ready(*ordinal)) {
        let pod = input.pod(ordinal);
        let describe = input.kubectl(&format!("describe pod {pod}"));
        return Some((
            "RemainingPeerDown",
            format!(
                "no drain begins while {pod} is not ready, because it would get the replicas; see {describe}"
            ),
        ));
    }
    let (staying, surplus): (Vec<_>, Vec<_>) =
        view.disks.iter().partition(|disk| disk.label.vertex().0 < remaining);
    let needed = surplus.iter().map(|disk| disk.message_bytes).sum::<u64>() / u64::from(remaining.max(1));
    let (free, ordinal) =
        staying.iter().filter_map(|disk| Some((disk.free_bytes?, disk.label.vertex().0))).min()?;
    (needed > free / 100 * FREE_PERCENT_USED_MAX).then(|| {
        let message = format!(
            "no drain begins, because each remaining peer would get about {} MiB, and the volume of {} has {} MiB free; raise \
             spec.storage.size, shorten a retention, or keep more peers",
            needed >> 20,
            input.pod(ordinal),
            free >> 20
        );
        ("VolumesTooSmall", message)
    })
}

//! Bounds for the number of replicas per zone, and target loads per host.

/// Bounds for the replicas of one slot in each zone, as even as the zone sizes allow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ZoneSpread {
    /// Minimum number of replicas, by zone.
    pub low: Vec<usize>,
    /// Maximum number of replicas, by zone: `low`, or one more.
    pub high: Vec<usize>,
    /// Total number of replicas.
    pub replicas: usize,
}

impl ZoneSpread {
    /// Gives each zone the same number of replicas, or its size if that is smaller. The sizes must add up to at least
    /// `replicas`.
    pub fn even(zone_sizes: &[usize], replicas: usize) -> Self {
        let filled = |level: usize| zone_sizes.iter().map(|size| level.min(*size)).collect::<Vec<_>>();
        let level = (0..=replicas)
            .find(|level| filled(*level).iter().sum::<usize>() >= replicas)
            .expect("the zones have room for all replicas");
        Self { low: filled(level.saturating_sub(1)), high: filled(level), replicas }
    }
}

/// Computes the target load of each host in the most balanced placement within the zone bounds. If the load cannot be
/// equal, the hosts that have the most replicas now get one more, so that they need not move any.
///
/// `zone_of` and `hosted` are the zone and the current load by host. `low` and `high` are the sums of all slots' bounds
/// by zone. `total` is the number of replicas of all slots.
pub(super) fn quotas(
    zone_of: &[usize],
    hosted: &[usize],
    low: &[usize],
    high: &[usize],
    total: usize,
) -> Vec<usize> {
    let mut sizes = vec![0; low.len()];
    zone_of.iter().for_each(|zone| sizes[*zone] += 1);
    let zone_total = |zone: usize, level: usize| (sizes[zone] * level).clamp(low[zone], high[zone]);
    let sum = |level: usize| (0..sizes.len()).map(|zone| zone_total(zone, level)).sum::<usize>();

    // The highest load that all hosts can have without exceeding the total. The bounds of a zone may force its hosts
    // above or below that.
    let (mut level, mut beyond) = (0, total + 1);
    while beyond - level > 1 {
        let middle = level.midpoint(beyond);
        if sum(middle) <= total { level = middle } else { beyond = middle }
    }

    let base: Vec<usize> = (0..sizes.len()).map(|zone| zone_total(zone, level)).collect();
    let mut quota: Vec<usize> = zone_of.iter().map(|zone| base[*zone] / sizes[*zone]).collect();
    let mut by_hosted: Vec<usize> = (0..hosted.len()).collect();
    by_hosted.sort_by_key(|peer| (std::cmp::Reverse(hosted[*peer]), *peer));

    // Distribute the remainder within each zone, then the replicas that can be in any zone with room.
    let mut uneven: Vec<usize> = (0..sizes.len()).map(|zone| base[zone] % sizes[zone]).collect();
    let mut room: Vec<usize> =
        (0..sizes.len()).map(|zone| zone_total(zone, level + 1).saturating_sub(base[zone])).collect();
    let mut rest = total - base.iter().sum::<usize>();
    by_hosted.retain(|peer| !take(&mut uneven[zone_of[*peer]], &mut quota[*peer]));
    for peer in by_hosted {
        if rest > 0 && take(&mut room[zone_of[peer]], &mut quota[peer]) {
            rest -= 1;
        }
    }
    quota
}

/// Moves one unit from `source` to `quota`, if there is any.
fn take(source: &mut usize, quota: &mut usize) -> bool {
    let some = *source > 0;
    if some {
        *source -= 1;
        *quota += 1;
    }
    some
}

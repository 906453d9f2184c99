//! Independent random number generators, so that a change in one area does not affect the others.

use hcube_core::rng::Rng;

/// The generators of a run, all derived from its seed.
pub(crate) struct RngStreams {
    pub network: Rng,
    pub disk: Rng,
    pub faults: Rng,
    pub clients: Rng,
    pub admin: Rng,
    /// For machine starts.
    pub machines: Rng,
    /// For the initial shape of the cluster.
    pub shape: Rng,
    /// For the consumers of Kafka's groups.
    pub groups: Rng,
    /// For archivers and their store.
    pub archive: Rng,
}

impl RngStreams {
    pub fn new(seed: u64) -> Self {
        let mut root = Rng::new(seed);
        Self {
            network: root.split(),
            disk: root.split(),
            faults: root.split(),
            clients: root.split(),
            admin: root.split(),
            machines: root.split(),
            shape: root.split(),
            groups: root.split(),
            archive: root.split(),
        }
    }
}

/// Chooses a random item, or `None` if there are none.
pub(crate) fn pick<T: Copy>(rng: &mut Rng, among: &[T]) -> Option<T> {
    let bound = among.len() as u64;
    (bound > 0).then(|| among[usize::try_from(rng.below(bound)).expect("an index fits")])
}

/// Returns true with a probability of `1 / times`.
pub(crate) fn once_in(rng: &mut Rng, times: u64) -> bool {
    rng.below(times) == 0
}

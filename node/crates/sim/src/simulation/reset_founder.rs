//! The injected bug of an emptied disk that starts again with its old identity.

use super::Simulation;

impl Simulation {
    /// Empties the disk of a founding member and writes the initial state again.
    pub(super) fn reset_founder(&mut self, at: usize) {
        let Some(node) = self.machines[at].node else { return };
        if !self.genesis.members.contains_key(&node) {
            return;
        }
        self.machines[at].disk.wipe();
        let (genesis, config) = (self.genesis.clone(), self.log_config.clone());
        self.machines[at].write_genesis(node, &genesis, &config);
    }
}

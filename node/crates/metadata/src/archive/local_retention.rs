//! How the state of the archive begins, pauses and ends tiering.

use super::{ArchiveCause, ArchiveState};
use crate::tiering::Tiering;

impl ArchiveState {
    /// How long records stay on the disks. `None` for as long as their topic keeps them.
    #[must_use]
    pub fn local_retention_ms(&self) -> Option<u64> {
        self.tiering?.local_retention_ms
    }

    /// The tiering under which records may leave the disks now. `None` while the archive may lack some of them.
    #[must_use]
    pub fn evicting(&self) -> Option<Tiering> {
        use ArchiveCause as C;
        let is_suspected = self.damage.is_some()
            || self
                .failure
                .as_ref()
                .is_some_and(|failure| matches!(failure.cause, C::Fenced | C::Damaged | C::Invalid));
        let whole = self.summary.newest.map_or(0, |newest| newest.number);
        self.tiering.filter(|tiering| {
            tiering.local_retention_ms.is_some() && tiering.whole_from <= whole && !is_suspected
        })
    }

    /// Returns false without an archive.
    pub(crate) fn set_local_retention(&mut self, id: u64, local_retention_ms: Option<u64>) -> bool {
        match &mut self.tiering {
            _ if self.settings.is_none() => return false,
            Some(tiering) if tiering.local_retention_ms == local_retention_ms => {}
            Some(tiering) => *tiering = Tiering { local_retention_ms, turn: tiering.turn + 1, ..*tiering },
            None => self.tiering = local_retention_ms.map(|ms| Tiering::new(id, ms)),
        }
        true
    }

    /// The checkpoints below this number may lack tiered records.
    pub(crate) fn suspect_below(&mut self, number: u64) {
        self.tiering.iter_mut().for_each(|tiering| tiering.whole_from = number);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::archive::{ArchiveChange, ArchiveLocation, ArchiveSettings, ArchiveSummary, RestorePoint};

    fn begin(state: &mut ArchiveState, url: &str) -> bool {
        let settings = ArchiveSettings::new(ArchiveLocation { url: url.to_owned(), ..Default::default() });
        let number = state.number + 1;
        state.apply(ArchiveChange::Begin {
            version: state.version,
            settings,
            number,
            checkpoint: Bytes::new(),
        })
    }

    fn tiered() -> ArchiveState {
        let mut state = ArchiveState::default();
        let retention = ArchiveChange::LocalRetention { id: 7, local_retention_ms: Some(1_000) };
        assert!(!state.apply(retention.clone()), "there is no archive");
        assert!(begin(&mut state, "one") && state.apply(retention));
        state
    }

    #[test]
    fn the_only_copy_is_neither_disabled_nor_moved() {
        let mut state = tiered();
        let off = ArchiveChange::LocalRetention { id: 8, local_retention_ms: None };
        assert!(state.apply(off.clone()));
        let returning = state.tiering.unwrap();
        assert!(!state.apply(ArchiveChange::Disable) && !begin(&mut state, "other"));

        // Records may have left the disks again in between.
        assert!(
            state.apply(ArchiveChange::LocalRetention { id: 9, local_retention_ms: Some(5_000) })
                && state.apply(off)
        );
        assert!(!state.apply(ArchiveChange::EndTiering { id: returning.id, turn: returning.turn }));
        assert!(state.apply(ArchiveChange::EndTiering { id: 7, turn: returning.turn + 2 }));
        assert!(state.apply(ArchiveChange::Disable));
    }

    #[test]
    fn after_damage_nothing_is_evicted_until_a_resume_and_a_restore_point() {
        let mut state = tiered();
        assert!(state.evicting().is_some());
        let damage = ArchiveCause::Damaged.with("");
        state.apply(ArchiveChange::Damage { version: state.version, shards: [].into(), damage });
        state.apply(ArchiveChange::Resume);
        assert_eq!(state.evicting(), None);
        let newest = Some(RestorePoint { number: state.number + 1, id: 1, time_ms: 1 });
        state.apply(ArchiveChange::Confirm {
            version: state.version,
            summary: ArchiveSummary { newest, ..state.summary },
        });
        assert!(state.evicting().is_some());
    }
}

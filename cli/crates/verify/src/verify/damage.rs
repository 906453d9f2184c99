//! Damage as a fault. Each round injures one peer, while the other faults go on, and waits until a scrub finds nothing left.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::ensure;
use hcube_core::ids::Vertex;
use hcube_core::rng::Rng;
use serde::Serialize;

use super::injury::{TARGETS, injure, pick};
use super::nemesis::{Nemesis, seconds};
use super::recovery::scrub;

const ROUND_INJURIES: u32 = 20;
/// Readers have this long to meet the damage before the scrub.
const LATENT: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct InjuryCounts {
    injuries: u32,
    by_kind: BTreeMap<&'static str, u32>,
    by_file: BTreeMap<&'static str, u32>,
    /// Whether a last scrub has found nothing to repair.
    pub all_copies_good: bool,
}

impl std::fmt::Display for InjuryCounts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let list = |counts: &BTreeMap<&str, u32>| {
            counts.iter().map(|(name, count)| format!("{count} {name}")).collect::<Vec<_>>().join(", ")
        };
        let result = if self.all_copies_good {
            "all copies are good, and no peer was replaced for it"
        } else {
            "NOT repaired"
        };
        write!(
            f,
            "damage: {} injuries ({}; {}); {result}",
            self.injuries,
            list(&self.by_kind),
            list(&self.by_file)
        )
    }
}

pub struct DamageFault<'n> {
    nemesis: &'n Nemesis<'n>,
    rng: Rng,
    wanted: u32,
    /// Whether the last round has ended well.
    pub is_repaired: bool,
    pub counts: InjuryCounts,
}

impl<'n> DamageFault<'n> {
    pub fn new(nemesis: &'n Nemesis<'n>, seed: u64, wanted: u32) -> Self {
        Self { nemesis, rng: Rng::new(!seed), wanted, is_repaired: false, counts: InjuryCounts::default() }
    }

    /// Distributes the injuries over the duration, or over a longer time if repairs need it.
    pub async fn inject(&mut self, duration: Duration) -> anyhow::Result<()> {
        let begun = Instant::now();
        while self.counts.injuries < self.wanted {
            let due = duration * (self.counts.injuries + ROUND_INJURIES) / (self.wanted + ROUND_INJURIES);
            tokio::time::sleep_until((begun + due).into()).await;
            let _alone = self.nemesis.data_loss.lock().await;
            self.is_repaired = false;
            let before = scrub(self.nemesis).await?.nodes;
            let from_ms = self.nemesis.now_ms();
            let vertex = Vertex(self.rng.below(self.nemesis.min.into()) as u16);
            let description = self.injure(vertex).await?;
            self.nemesis.output.info(format_args!("[{:6.1} s] {description}", seconds(from_ms)));
            tokio::time::sleep(LATENT).await;
            let after = scrub(self.nemesis).await?.nodes;
            ensure!(
                before.get(usize::from(vertex.0)) == after.get(usize::from(vertex.0)),
                "{description}: the peer was replaced"
            );
            self.is_repaired = true;
            self.nemesis.record(description, from_ms);
        }
        Ok(())
    }

    async fn injure(&mut self, vertex: Vertex) -> anyhow::Result<String> {
        let mut fleet = self.nemesis.fleet.lock().await;
        let restarts = self.rng.below(2) == 0 && fleet.stop(vertex, true).await?;
        let is_running = fleet.running(vertex).is_some();
        let may_hit_log = self.rng.below(4) > 0;
        // Not every round is to destroy most of the log.
        let mut log_injuries = 1 + self.rng.below(4);
        let before = self.counts.injuries;
        for _ in 0..10 * ROUND_INJURIES {
            let target = *pick(&mut self.rng, TARGETS[usize::from(!may_hit_log)]).expect("there are targets");
            if self.counts.injuries < self.wanted.min(before + ROUND_INJURIES)
                && (target != "log" || log_injuries > 0)
                && let Ok(kind) =
                    injure(&fleet.data_dir(vertex), target, is_running, may_hit_log, &mut self.rng)
            {
                log_injuries -= u64::from(target == "log");
                self.counts.injuries += 1;
                *self.counts.by_kind.entry(kind).or_default() += 1;
                *self.counts.by_file.entry(target).or_default() += 1;
            }
        }
        if restarts {
            fleet.launch(vertex)?;
        }
        let verb = if restarts { "kill and damage" } else { "damage" };
        Ok(format!("{verb} {} {} times", fleet.label(vertex), self.counts.injuries - before))
    }
}

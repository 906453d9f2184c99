//! Checks that the simulator finds every deliberate bug. Needs the feature `failpoints`.
#![cfg(feature = "failpoints")]

use std::panic::{catch_unwind, set_hook, take_hook};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use hcube_core::failpoints::{Failpoint, enable};
use hcube_sim::injected_bug::InjectedBug;
use hcube_sim::{RecoveryDisaster, Scenario, run, run_compacted, run_transactional};

/// Number of seeds within which a bug must be found.
const SEEDS: u64 = 300;

/// A line for each bug, with a seed that has found it. `HCUBE_BLESS=1` updates the file.
const KNOWN_SEEDS: &str = "tests/failpoints.txt";

fn known_seed(bug: InjectedBug, known: &str) -> Option<u64> {
    let name = format!("{bug:?} ");
    known.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok())
}

/// The disaster of a run with tiering in which the bug shows, if it needs such a run.
fn needed_tiering(bug: InjectedBug) -> Option<hcube_sim::TieringDisaster> {
    use Failpoint as F;
    use hcube_sim::TieringDisaster as D;
    Some(match bug.failpoint()? {
        F::TierBeforeConfirmation
        | F::OpenRecordsTiered
        | F::DisabledWithRemoteRecords
        | F::PagesForgotten
        | F::OutageIsEmptyRead => D::TotalLoss,
        F::TieredManifestDropped | F::ClearingWaitsForRemote => D::Fences,
        F::TierOfOldArchiveCounts => D::SecondArchive,
        F::EvictedAboveTieredEnd | F::SnapshotTiersIgnored => D::SmallDisks,
        F::CopyNotCut => D::LostMajority,
        _ => return None,
    })
}

/// The disaster in whose recovery the bug shows, if it needs one.
fn needed_recovery(bug: InjectedBug) -> Option<RecoveryDisaster> {
    use Failpoint as F;
    use RecoveryDisaster as D;
    Some(match bug.failpoint()? {
        F::OldDiskTrusted => D::OneOldDisk,
        F::ForkIgnored | F::ForkedSnapshotAccepted | F::LossNotReported => D::UnnoticedOldDisks,
        F::StateNotChecked => D::WrongState,
        F::LostOffsetsReused => D::OldDisks,
        F::EntriesAfterLossDropped | F::ReadReplicasNotAsked => D::LostEntry,
        F::CopiesNotCombined => D::DamagedCopies,
        F::ShardEndsIgnored | F::UntrustedEndStated => D::GapsInLogs,
        F::FullDiskKeepsDeleted => D::FullDisk,
        _ => return None,
    })
}

/// Some bugs hardly show in other disasters.
fn has_its_disaster(bug: InjectedBug, seed: u64) -> bool {
    use Failpoint as F;
    use hcube_sim::ArchiveDisaster as D;
    let disaster = D::of_seed(seed);
    match bug.failpoint() {
        Some(F::RestoredProducerKeepsId) => matches!(disaster, D::TotalLoss | D::OldClusterRuns),
        Some(F::ExistingCheckpointAccepted | F::CheckpointsNotListed) => disaster == D::OldClusterRuns,
        Some(F::AbandonedTakeoverCounts) => disaster == D::AbandonedRestores,
        Some(F::AllSlotsNeeded | F::ExtentNotSalvaged) => disaster == D::RestoreWithHoles,
        Some(
            F::RequestedPointNotChecked | F::OldPointsNotChecked | F::ArchiveNotScrubbed | F::AbortedReplaced,
        ) => disaster == D::DamagedObjects,
        Some(F::ArchiveNotAsked) => disaster == D::DamagedDisks,
        Some(F::NoBarrier | F::OwnReleaseNotReported | F::CaptureNotConfirmed) => {
            disaster == D::DisturbedBarriers
        }
        _ if let Some(needed) = needed_tiering(bug) => needed == hcube_sim::TieringDisaster::of_seed(seed),
        _ => needed_recovery(bug).is_none_or(|needed| needed == RecoveryDisaster::of_seed(seed)),
    }
}

/// A seed that detects the bug, and the violated invariant. Without the bug, the same seed must succeed.
fn find(bug: InjectedBug, known: Option<u64>) -> Result<(u64, String), String> {
    let fails = |seed, enabled| fails(seed, enabled, bug);
    let found = known
        .into_iter()
        .chain((0..SEEDS).filter(|seed| has_its_disaster(bug, *seed)))
        .find_map(|seed| Some((seed, fails(seed, Some(bug))?)));
    let (seed, failure) = found.ok_or_else(|| format!("not found in {SEEDS} seeds"))?;
    match fails(seed, None) {
        Some(other) => Err(format!("seed {seed} fails without the bug: {other}")),
        None => Ok((seed, failure)),
    }
}

fn fails(seed: u64, bug: Option<InjectedBug>, scenario_of: InjectedBug) -> Option<String> {
    let scenario = Scenario { bug, ..Scenario::from_seed(seed) };
    let outcome = catch_unwind(|| {
        enable(bug.and_then(InjectedBug::failpoint));
        if scenario_of.needs_transactions() {
            run_transactional(&scenario).trace
        } else if needed_recovery(scenario_of).is_some() {
            hcube_sim::run_recovery(&scenario)
        } else if needed_tiering(scenario_of).is_some() {
            hcube_sim::run_tiered(&scenario).trace
        } else if scenario_of.needs_ill_peer() {
            hcube_sim::run_with_ill_peer(&scenario)
        } else if scenario_of.needs_damage() {
            hcube_sim::run_damaged(&scenario)
        } else if scenario_of.needs_archive() {
            hcube_sim::run_archived(&scenario).trace
        } else if scenario_of.needs_background_work() {
            hcube_sim::run_with_background_work(&scenario)
        } else if scenario_of.needs_load() {
            hcube_sim::run_balanced(&scenario)
        } else if scenario_of.needs_compaction() {
            run_compacted(&scenario).trace
        } else {
            run(&scenario).trace
        }
    });
    outcome.err().map(|failure| what(failure.as_ref()))
}

/// The violated invariant in a panic message, or the failed assertion of the product.
fn what(failure: &(dyn std::any::Any + Send)) -> String {
    let text = failure.downcast_ref::<String>().map(String::as_str);
    let text =
        text.or_else(|| failure.downcast_ref::<&str>().copied()).unwrap_or("a failure without a message");
    match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((invariant, _)) => invariant.to_owned(),
        None => format!("product assertion: {}", text.lines().next().unwrap_or_default()),
    }
}

#[test]
fn every_deliberate_bug_is_found() {
    let mut all = InjectedBug::all();
    // Parts of names, separated by commas.
    let only = std::env::var("HCUBE_SIM_BUGS").unwrap_or_default();
    all.retain(|bug| only.split(',').any(|part| format!("{bug:?}").contains(part)));
    let known = std::fs::read_to_string(KNOWN_SEEDS).unwrap();
    let next = AtomicUsize::new(0);
    let found = Mutex::new(Vec::new());
    // Failures are expected here, so their backtraces are suppressed.
    let hook = take_hook();
    set_hook(Box::new(|_| {}));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(|| {
                while let Some(bug) = all.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let result = find(*bug, known_seed(*bug, &known));
                    // A search can take minutes.
                    if !matches!(&result, Ok((seed, _)) if Some(*seed) == known_seed(*bug, &known)) {
                        println!("  searched for {bug:?}: {result:?}");
                    }
                    found.lock().expect("no search panics").push((*bug, result));
                }
            });
        }
    });
    set_hook(hook);
    let found = found.into_inner().expect("no search panics");
    let mut seeds = String::new();
    for (bug, result) in all.iter().filter_map(|bug| found.iter().find(|(other, _)| other == bug)) {
        match result {
            Ok((seed, failure)) => {
                println!("  {bug:?}: seed {seed}, {failure}");
                seeds += &format!("{bug:?} {seed}\n");
            }
            Err(reason) => println!("  {bug:?}: {reason}"),
        }
    }
    if std::env::var_os("HCUBE_BLESS").is_some() && only.is_empty() {
        std::fs::write(KNOWN_SEEDS, seeds).unwrap();
    } else if seeds != known {
        println!(
            "some bugs needed a search; to keep their seeds: HCUBE_BLESS=1 tests/run --stage failpoints"
        );
    }
    let count = found.iter().filter(|(_, result)| result.is_ok()).count();
    println!("deliberate bugs found: {count} of {}", all.len());
    assert_eq!(count, all.len(), "a deliberate bug was not found");
}

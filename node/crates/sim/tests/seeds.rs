//! Runs the simulator with many seeds. No acknowledged record may be lost, and every cluster must converge.

use std::io::Write;
use std::panic::catch_unwind;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use hcube_sim::{
    ArchiveRunReport, CompactionReport, FaultKind, RunReport, Scenario, TransactionReport, run, run_archived,
    run_compacted, run_transactional,
};

/// Default number of seeds. `HCUBE_SIM_SEEDS` overrides it.
const SEEDS: u64 = 500;

fn seeds() -> u64 {
    std::env::var("HCUBE_SIM_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(SEEDS)
}

fn run_all<R: Send>(seeds: u64, run: fn(&Scenario) -> R) -> Vec<R> {
    let next = AtomicU64::new(0);
    let reports = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds {
                        break;
                    }
                    let report = catch_unwind(|| run(&Scenario::from_seed(seed))).map_err(|_| seed);
                    if report.is_err() {
                        let _broken_pipe = writeln!(std::io::stderr(), "seed {seed} failed");
                    }
                    reports.lock().expect("no run panics while it holds the lock").push(report);
                }
            });
        }
    });
    let reports = reports.into_inner().expect("no run panics while it holds the lock");
    let failed: Vec<_> = reports.iter().filter_map(|report| report.as_ref().err()).collect();
    assert!(
        failed.is_empty(),
        "seeds {failed:?} failed; run one with `cargo run --release -p hcube-sim -- SEED`"
    );
    reports.into_iter().flatten().collect()
}

/// A counter in the report of a run.
type Count = fn(&RunReport) -> u64;

#[test]
fn acknowledged_records_survive_all_faults() {
    let reports = run_all(seeds(), run);
    let sum = |of: fn(&RunReport) -> u64| reports.iter().map(of).sum::<u64>();
    let runs = reports.len() as u64;
    let per_seed = |of: fn(&RunReport) -> u64| sum(of) / runs.max(1);
    println!(
        "simulation: {runs} seeds; {} batches acknowledged ({} per seed), {} records verified, none lost or duplicated",
        sum(|r| r.commits),
        per_seed(|r| r.commits),
        sum(|r| r.records),
    );
    let kinds = FaultKind::ALL.iter().enumerate().map(|(kind, fault)| {
        let count: u64 = reports.iter().map(|report| report.events.faults[kind]).sum();
        (fault.name(), count)
    });
    let kinds: Vec<(&str, u64)> = kinds.collect();
    let listed: Vec<String> = kinds.iter().map(|(name, count)| format!("{count} {name}")).collect();
    println!("  faults: {}", listed.join(", "));
    println!(
        "  faults: {} frames lost, {} frames duplicated, {} torn bytes, {} damaged replicas, {} full disks detected, {} starts refused, {} frames of non-members refused",
        sum(|r| r.frames_lost),
        sum(|r| r.frames_repeated),
        sum(|r| r.events.torn_bytes),
        sum(|r| r.events.damaged),
        sum(|r| r.events.full),
        sum(|r| r.events.refused_starts),
        sum(|r| r.events.refused_frames),
    );
    println!(
        "  members: {} joins, {} removals, {} cancelled drains, {} replacements, {} interrupted joins, {} raised feature levels",
        sum(|r| r.operations.joins),
        sum(|r| r.operations.leaves),
        sum(|r| r.operations.cancels),
        sum(|r| r.operations.replacements),
        sum(|r| r.events.interrupted_joins),
        sum(|r| r.raises),
    );
    println!(
        "  placement: {} moves, {} configurations, {} of them joint, {} changes of the replication factor, {} of read replicas, {} pauses, {} rejected requests, {} retries",
        sum(|r| r.moves),
        sum(|r| r.configurations),
        sum(|r| r.joint),
        sum(|r| r.operations.replications),
        sum(|r| r.operations.readers),
        sum(|r| r.operations.pauses),
        sum(|r| r.operations.rejections),
        sum(|r| r.operations.retries),
    );
    println!(
        "  load: {} elections, {} publishes retried, {} topic life cycles, {} access changes, {} leases of consumers, {} redeliveries, {} coalesced polls, {} durability checks",
        sum(|r| r.elections),
        sum(|r| r.retries),
        sum(|r| r.lifecycles),
        sum(|r| r.access_changes),
        sum(|r| r.leases),
        sum(|r| r.redeliveries),
        sum(|r| r.coalesced_polls),
        sum(|r| r.durability_checks),
    );
    println!(
        "  Kafka group: {} commits, {} assignments with both protocols",
        sum(|r| r.kafka_commits),
        sum(|r| r.mixed_assignments),
    );
    println!(
        "  storage: {} flushes, {} with pinned segments, {} with merged files, {} underused segments, {} batches received by restoring replicas, {} deleted segments, {} log fetches",
        sum(|r| r.events.flushes),
        sum(|r| r.events.left_in_segments),
        sum(|r| r.events.merges),
        sum(|r| r.events.underused_segments),
        sum(|r| r.events.received_batches),
        sum(|r| r.events.reclaimed),
        sum(|r| r.events.fetches),
    );
    // Every kind of event must have occurred. Otherwise the run is no evidence.
    assert!(per_seed(|r| r.commits) > 100 && per_seed(|r| r.elections) > 9, "too few commits or elections");
    for (name, count) in kinds {
        assert!(count > 0, "there were no {name}");
    }
    let happened: [(&str, Count); 29] = [
        ("batches in Kafka's format", |r| r.kafka_batches),
        ("pipelined batches", |r| r.pipelined),
        ("flushes", |r| r.events.flushes),
        ("pinned segments", |r| r.events.left_in_segments),
        ("merges of files", |r| r.events.merges),
        ("underused segments", |r| r.events.underused_segments),
        ("received batches", |r| r.events.received_batches),
        ("fetches", |r| r.events.fetches),
        ("failed syncs", |r| r.events.sync_errors),
        ("damaged replicas", |r| r.events.damaged),
        ("repaired disks", |r| r.events.repairs),
        ("refused starts", |r| r.events.refused_starts),
        ("refused frames", |r| r.events.refused_frames),
        ("invitations", |r| r.events.invitations),
        ("interrupted joins", |r| r.events.interrupted_joins),
        ("joins", |r| r.operations.joins),
        ("removals", |r| r.operations.leaves),
        ("cancelled drains", |r| r.operations.cancels),
        ("replacements", |r| r.operations.replacements),
        ("changes of the replication factor", |r| r.operations.replications),
        ("read replicas", |r| r.operations.readers),
        ("joint configurations", |r| r.joint),
        ("raised feature levels", |r| r.raises),
        ("access changes", |r| r.access_changes),
        ("coalesced polls", |r| r.coalesced_polls),
        ("leases of consumers", |r| r.leases),
        ("commits of a Kafka group", |r| r.kafka_commits),
        ("assignments with both group protocols", |r| r.mixed_assignments),
        ("redeliveries", |r| r.redeliveries),
    ];
    for (name, of) in happened {
        assert!(sum(of) > 0, "there were no {name}");
    }
}

/// Prints how often each kind of event has happened. Without one of them, the runs are no evidence.
#[allow(clippy::print_stdout, reason = "clippy only excuses functions marked as tests")]
fn assert_all_happened(title: &str, seeds: usize, counts: &[(&str, u64)]) {
    let listed: Vec<_> = counts.iter().map(|(name, count)| format!("{count} {name}")).collect();
    println!("{title}: {seeds} seeds; {}", listed.join(", "));
    for (name, count) in counts {
        assert!(*count > 0, "there were no {name}");
    }
}

#[test]
fn compacted_topics_keep_their_tables_under_all_faults() {
    let reports = run_all(seeds() / 2, run_compacted);
    let sum = |of: fn(&CompactionReport) -> u64| reports.iter().map(of).sum::<u64>();
    let counts = [
        ("records", sum(|r| r.records)),
        ("removed records", sum(|r| r.removed)),
        ("steps", sum(|r| r.events.compaction_steps)),
        ("ends that watches reported", sum(|r| r.caught_up)),
        ("tables of readers", sum(|r| r.tables)),
        ("batches received by restoring replicas", sum(|r| r.events.received_batches)),
        ("crashes", sum(|r| r.events.crashes)),
        ("full disks", sum(|r| r.events.full)),
    ];
    assert_all_happened("compaction", reports.len(), &counts);
}

#[test]
fn transactions_are_atomic_under_all_faults() {
    let reports = run_all(seeds() / 2, run_transactional);
    let sum = |of: fn(&TransactionReport) -> u64| reports.iter().map(of).sum::<u64>();
    let counts = [
        ("commits", sum(|r| r.committed)),
        ("aborts", sum(|r| r.aborted)),
        ("fenced producers", sum(|r| r.fenced)),
        ("steps of compactions", sum(|r| r.events.compaction_steps)),
        ("batches received by restoring replicas", sum(|r| r.events.received_batches)),
        ("crashes", sum(|r| r.events.crashes)),
        ("full disks", sum(|r| r.events.full)),
    ];
    assert_all_happened("transactions", reports.len(), &counts);
}

#[test]
fn archives_restore_one_instant_under_all_faults() {
    let reports = run_all(seeds().div_ceil(4).max(10), run_archived);
    let sum = |of: fn(&ArchiveRunReport) -> u64| reports.iter().map(of).sum::<u64>();
    let counts = [
        ("restored checkpoints", sum(|r| r.restored)),
        ("incomplete checkpoints", sum(|r| r.incomplete)),
        ("takeovers", sum(|r| r.takeovers)),
        ("deleted objects", sum(|r| r.deleted)),
        ("late creates and deletes", sum(|r| r.late)),
        ("flipped bits", sum(|r| r.flipped)),
    ];
    assert_all_happened("archive", reports.len(), &counts);
}

#[test]
fn tiered_records_read_like_local_ones_under_all_faults() {
    let reports = run_all(seeds().div_ceil(10).max(14), hcube_sim::run_tiered);
    let counts = [
        ("reads of remote records", reports.iter().map(|report| report.cold_reads).sum()),
        ("reads that the store has failed", reports.iter().map(|report| report.refused_reads).sum()),
    ];
    assert_all_happened("tiering", reports.len(), &counts);
}

#[test]
fn ill_peers_are_taken_out_of_the_way() {
    let delays = run_all(seeds().div_ceil(10), hcube_sim::run_with_ill_peer);
    println!("ill peers: {} seeds", delays.len());
}

#[test]
fn background_work_neither_delays_publishes_nor_starves() {
    let delays_us = run_all(seeds().div_ceil(20), hcube_sim::run_with_background_work);
    println!("background work: {} seeds", delays_us.len());
}

#[test]
fn replicas_that_are_all_damaged_repair_each_other() {
    let repairs = run_all(seeds().div_ceil(4), hcube_sim::run_damaged);
    assert_all_happened("damage", repairs.len(), &[("repaired disks", repairs.iter().sum())]);
}

#[test]
fn recoveries_lose_the_least_and_name_it() {
    let disasters = hcube_sim::RecoveryDisaster::ALL.len() as u64;
    let runs = run_all(seeds().div_ceil(2).max(2 * disasters), hcube_sim::run_recovery);
    println!("recovery: {} seeds", runs.len());
}

#[test]
fn a_replica_whose_tombstone_is_damaged_returns_untrusted_and_goes_again() {
    let runs = run_all(seeds().div_ceil(50).max(4), hcube_sim::run_with_erased_tombstone);
    assert_all_happened(
        "tombstones",
        runs.len(),
        &[("returned replicas", runs.iter().map(|is_back| u64::from(*is_back)).sum())],
    );
}

#[test]
fn runs_are_reproducible() {
    for seed in [1, 2, 7] {
        let scenario = Scenario::from_seed(seed);
        assert_eq!(run(&scenario), run(&scenario));
        assert_eq!(run_archived(&scenario), run_archived(&scenario));
        assert_eq!(hcube_sim::run_tiered(&scenario), hcube_sim::run_tiered(&scenario));
        assert_eq!(run_compacted(&scenario), run_compacted(&scenario));
        assert_eq!(run_transactional(&scenario), run_transactional(&scenario));
        assert_eq!(hcube_sim::run_recovery(&scenario), hcube_sim::run_recovery(&scenario));
    }
    assert_ne!(
        run(&Scenario::from_seed(0)).trace,
        run(&Scenario { seed: 8, ..Scenario::from_seed(0) }).trace
    );
}

#[test]
fn moves_by_load_lower_the_peak_and_end() {
    let moves = run_all(seeds().div_ceil(20), hcube_sim::run_balanced);
    println!("balancing: {} seeds, {} moves", moves.len(), moves.iter().sum::<u64>());
}

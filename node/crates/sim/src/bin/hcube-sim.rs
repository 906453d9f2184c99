//! Runs the simulator with one seed or many.
//!
//! ```text
//! hcube-sim SEED                                      runs one seed and prints its statistics
//! hcube-sim --seeds A..B --minutes M --threads N      runs the seeds from A to B - 1, for at most M minutes
//! ```

use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hcube_sim::{
    Scenario, run, run_archived, run_compacted, run_damaged, run_recovery, run_tiered, run_transactional,
    run_with_background_work, run_with_ill_peer,
};

type RunKind = (&'static str, fn(&Scenario));

/// The runs of each seed in a range.
const KINDS: [RunKind; 7] = [
    ("faults", |scenario| _ = run(scenario)),
    ("compaction", |scenario| _ = run_compacted(scenario)),
    ("transactions", |scenario| _ = run_transactional(scenario)),
    ("damage", |scenario| _ = run_damaged(scenario)),
    ("archive", |scenario| _ = run_archived(scenario)),
    ("tiering", |scenario| _ = run_tiered(scenario)),
    ("recovery", |scenario| _ = run_recovery(scenario)),
];

/// Command line arguments.
struct Args {
    first: u64,
    end: u64,
    minutes: u64,
    threads: usize,
    /// The only kind of run.
    only: Option<String>,
}

fn main() -> std::io::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [seed] = &arguments[..]
        && let Ok(seed) = seed.parse()
    {
        let scenario = Scenario::from_seed(seed);
        let reports = (
            run(&scenario),
            run_compacted(&scenario),
            run_transactional(&scenario),
            run_with_ill_peer(&scenario),
            run_damaged(&scenario),
            run_archived(&scenario),
            run_tiered(&scenario),
            run_with_background_work(&scenario),
            run_recovery(&scenario),
        );
        return writeln!(std::io::stdout(), "{reports:#?}");
    }
    match parse(&arguments) {
        Some(args) if !arguments.is_empty() => run_many(&args),
        _ => writeln!(
            std::io::stderr(),
            "usage: hcube-sim SEED | --seeds A..B [--minutes M] [--threads N] [--only {}]",
            KINDS.map(|(kind, _)| kind).join("|")
        ),
    }
}

fn parse(arguments: &[String]) -> Option<Args> {
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    let mut args = Args { first: 0, end: u64::MAX, minutes: u64::MAX / 60, threads, only: None };
    for pair in arguments.chunks(2) {
        let [name, value] = pair else { return None };
        match name.as_str() {
            "--seeds" => {
                let (first, end) = value.split_once("..")?;
                (args.first, args.end) = (first.parse().ok()?, end.parse().unwrap_or(u64::MAX));
            }
            "--minutes" => args.minutes = value.parse().ok()?,
            "--threads" => args.threads = value.parse().ok()?,
            "--only" if KINDS.iter().any(|(kind, _)| kind == value) => args.only = Some(value.clone()),
            _ => return None,
        }
    }
    Some(args)
}

fn run_many(args: &Args) -> std::io::Result<()> {
    let started = Instant::now();
    let (next, failed) = (AtomicU64::new(args.first), AtomicBool::new(false));

    let out = Mutex::new(std::io::stdout());
    let print = |line: &str| {
        let mut out = out.lock().expect("no run panics while it holds the lock");
        let _broken_pipe = writeln!(out, "{line}").and_then(|()| out.flush());
    };
    std::thread::scope(|scope| {
        for _ in 0..args.threads {
            scope.spawn(|| {
                while started.elapsed() < Duration::from_secs(args.minutes * 60) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= args.end {
                        break;
                    }
                    let scenario = Scenario::from_seed(seed);
                    for (kind, run) in KINDS.iter().filter(|(kind, _)| args.only.as_ref().is_none_or(|only| only == kind)) {
    if catch_unwind(AssertUnwindSafe(|| run(&scenario))).is_err() {
        failed.store(true, Ordering::Relaxed);
        print(&format!("seed {seed} failed; repeat it with `hcube-sim --seeds {seed}..{} --only {kind}`", seed + 1));
    }
}
}
});
        }
    });
    let runs = next.load(Ordering::Relaxed).min(args.end) - args.first;
    print(&format!("ran {runs} seeds from {} in {} s", args.first, started.elapsed().as_secs()));
    if failed.load(Ordering::Relaxed) {
        return Err(std::io::Error::other("some seeds failed"));
    }
    Ok(())
}

//! Runs the comparison for a list of systems. Used by this crate's program and by that of `rivals`.

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::signal::unix::{SignalKind, signal};

use crate::figures::Results;
use crate::machine::{self, Limit};
use crate::options::Options;
use crate::pages;
use crate::report::{ComparisonReport, WrittenReport, print, print_progress};
use crate::run::{Contender, RunPlan, all};
use crate::systems::client_crate::ClientCrate;
use crate::systems::hcube::Hcube;
use crate::systems::http::PlainHttp;
use crate::systems::local::LocalLauncher;

/// File system type of tmpfs (statfs(2)), where a sync is free.
const TMPFS: i64 = 0x0102_1994;

/// The systems that need no client of another vendor.
pub fn ours(options: &Options) -> Vec<Box<dyn Contender>> {
    let launcher = LocalLauncher { program: options.hcube.clone(), tls: false };
    let with_tls = LocalLauncher { tls: true, ..launcher.clone() };
    let mut contenders: Vec<Box<dyn Contender>> = vec![
        Box::new(Hcube { name: "hcube", launcher: launcher.clone(), clients: ClientCrate }),
        Box::new(Hcube { name: "hcube-tls", launcher: with_tls, clients: ClientCrate }),
        Box::new(Hcube { name: "hcube-http", launcher, clients: PlainHttp }),
    ];
    if let Some(program) = options.baseline.clone() {
        let launcher = LocalLauncher { program, tls: false };
        contenders.push(Box::new(Hcube { name: "hcube-baseline", launcher, clients: ClientCrate }));
    }
    contenders
}

/// Measures the selected systems and prints the report. `absent` lists systems that cannot take part, with the reason.
///
/// All servers have ended and their data is deleted when this returns, even on errors. Failed measurements are listed
/// in the report.
pub fn compare(
    options: &Options,
    contenders: Vec<Box<dyn Contender>>,
    absent: Vec<(String, anyhow::Error)>,
) -> Result<()> {
    // `tests/bench/run` starts this program there.
    let repository = Path::new(".");
    if let Some(run) = &options.from {
        let WrittenReport { results } = WrittenReport::read_json(run)?;
        return pages::update(repository, &results);
    }
    let (contenders, absent) = chosen(options, contenders, absent)?;
    let mut results = Results { in_memory: options.in_memory, ..Results::default() };
    for (name, reason) in &absent {
        print_progress(&format!("{name}: {reason:#}"));
        results.fail(name, "all", reason);
    }
    let parent = if options.in_memory { "/dev/shm".into() } else { std::env::temp_dir() };
    let held = tempfile::Builder::new().prefix("hcube-bench-").tempdir_in(parent)?;
    ensure!(
        options.in_memory || rustix::fs::statfs(held.path())?.f_type != TMPFS,
        "{} is in memory, where a sync costs nothing; set TMPDIR to a directory on a disk",
        held.path().display()
    );
    let plan = RunPlan {
        scale: options.scale(),
        workloads: options.chosen(),
        dir: held.path().to_owned(),
        kafka_jars: options.kafka_jars.clone(),
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let ended = runtime.block_on(until_interrupted(async {
        let limits = if options.no_machine { Vec::new() } else { limits(&plan.dir).await? };
        all(&contenders, &plan, &mut results).await;
        Ok(limits)
    }));
    // Waits for blocking tasks such as the disk benchmark, which still write into the directory.
    drop(runtime);
    let machine = about(&plan.dir);
    held.close().context("cannot delete the data of the servers")?;
    let limits = ended?;
    let systems = contenders.iter().map(|one| (one.title().to_owned(), one.settings())).collect();
    let report = ComparisonReport::new(&options.commit, machine, limits, plan.scale, systems, results);
    if let Some(path) = &options.json {
        report.write_json(path)?;
        print_progress(&format!("results: {}", path.display()));
    }
    print(&report.text())?;
    if options.update_docs {
        pages::update(repository, &report.results)?;
    }
    Ok(())
}

/// Names of systems that cannot take part, with the reason.
type Absent = Vec<(String, anyhow::Error)>;

/// Selects systems by `--systems`.
fn chosen(
    options: &Options,
    mut contenders: Vec<Box<dyn Contender>>,
    absent: Absent,
) -> Result<(Vec<Box<dyn Contender>>, Absent)> {
    let known: Vec<&str> = contenders.iter().map(|one| one.title()).collect();
    let absent: Vec<_> = absent
        .into_iter()
        .filter(|(name, _)| options.systems.is_empty() || options.systems.contains(name))
        .collect();
    for name in &options.systems {
        let is_known = known.contains(&name.as_str()) || absent.iter().any(|(absent, _)| absent == name);
        ensure!(
            is_known,
            "unknown system '{name}', or no client in this build; available: {}",
            known.join(", ")
        );
    }
    contenders
        .retain(|one| options.systems.is_empty() || options.systems.iter().any(|name| name == one.title()));
    Ok((contenders, absent))
}

async fn limits(dir: &Path) -> Result<Vec<Limit>> {
    print_progress("measuring the limits of the machine");
    let dir = dir.to_owned();
    tokio::task::spawn_blocking(move || machine::measure(&dir)).await?
}

/// Drops the run on a signal, which kills its servers and deletes their data.
async fn until_interrupted<T>(run: impl Future<Output = Result<T>>) -> Result<T> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    // Dropped on return, so that the message below is printed first.
    tokio::pin!(run);
    let by = tokio::select! {
        ended = &mut run => return ended,
        _ = interrupt.recv() => "interrupted",
        _ = terminate.recv() => "terminated",
        _ = hang_up.recv() => "the terminal was closed",
    };
    print_progress(&format!("{by}: stopping the servers"));
    bail!("{by}; no report was written")
}

/// Properties of the machine for the report.
fn about(dir: &Path) -> Vec<(String, String)> {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let field = |text: &str, name: &str| {
        let line = text.lines().find(|line| line.starts_with(name));
        line.and_then(|line| line.split_once(':'))
            .map(|(_, value)| value.trim().to_owned())
            .unwrap_or_default()
    };
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let file_system = rustix::fs::statfs(dir).map_or(0, |found| found.f_type);
    vec![
        ("processor".into(), format!("{processors} x {}", field(&read("/proc/cpuinfo"), "model name"))),
        ("memory".into(), field(&read("/proc/meminfo"), "MemTotal")),
        ("kernel".into(), read("/proc/sys/kernel/osrelease").trim().to_owned()),
        (
            "file system".into(),
            if file_system == 0xEF53 { "ext4".into() } else { format!("type {file_system:#x}") },
        ),
        ("load average at the end".into(), read("/proc/loadavg").trim().to_owned()),
    ]
}

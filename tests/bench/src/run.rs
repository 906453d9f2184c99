//! Measures the systems in rounds. Each round starts every system once with new servers, in another order.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::time::Instant;

use anyhow::{Context as _, Result, bail};

use crate::figures::{Figure, Results};
use crate::machine::other_load::OtherLoad;
use crate::machine::written::DataDisk;
use crate::report::print_progress;
use crate::scale::{Workload, WorkloadScale};
use crate::system::{Launcher, Mode, System};
use crate::warm_up;
use crate::workloads::{
    batched, busy_topic, concurrent, failover, footprint, growth, java, live, many_topics, one_in_flight,
    read_back, topic_with_publisher, work_queue,
};

/// Number of servers at the start of all workloads.
const PEERS: u16 = 3;

/// What to measure.
#[derive(Debug, Clone)]
pub struct RunPlan {
    pub scale: WorkloadScale,
    pub workloads: Vec<Workload>,
    /// Parent directory for the data of the running servers.
    pub dir: PathBuf,
    /// Directory with the jars of Kafka, for W11 and W12.
    pub kafka_jars: Option<PathBuf>,
}

type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A measurable system. Implemented by every [`Launcher`].
pub trait Contender: Send + Sync {
    fn title(&self) -> &'static str;

    /// Version and settings.
    fn settings(&self) -> Vec<(String, String)>;

    /// Measures one round of all workloads.
    fn round<'a>(&'a self, plan: &'a RunPlan, results: &'a mut Results) -> Boxed<'a, ()>;
}

impl<L: Launcher> Contender for L {
    fn title(&self) -> &'static str {
        self.name()
    }

    fn settings(&self) -> Vec<(String, String)> {
        Launcher::settings(self)
    }

    fn round<'a>(&'a self, plan: &'a RunPlan, results: &'a mut Results) -> Boxed<'a, ()> {
        Box::pin(async move {
            if plan.workloads.iter().any(|workload| !matches!(workload, Workload::W9 | Workload::W13))
                && let Err(error) = round(self, plan, results).await
            {
                print_progress(&format!("{}: {error:#}", self.name()));
                results.fail(self.name(), "start", &error);
            }
            if plan.workloads.contains(&Workload::W13)
                && self.has_partitioned_topics()
                && self.unsupported(Workload::W13).is_none()
            {
                let mut figures = Vec::new();
                if let Err(error) = busy_round(self, plan, &mut figures).await {
                    print_progress(&format!("{}: W13: {error:#}", self.name()));
                    results.fail(self.name(), "W13", &error);
                }
                figures.into_iter().for_each(|(metric, figure)| results.add(self.name(), metric, figure));
            }
            if plan.workloads.contains(&Workload::W9) && self.unsupported(Workload::W9).is_none() {
                let mut figures = Vec::new();
                if let Err(error) = growth_round(self, plan, &mut figures).await {
                    print_progress(&format!("{}: W9: {error:#}", self.name()));
                    results.fail(self.name(), "W9", &error);
                }
                figures.into_iter().for_each(|(metric, figure)| results.add(self.name(), metric, figure));
            }
        })
    }
}

fn folder(dir: &Path) -> Result<tempfile::TempDir> {
    tempfile::tempdir_in(dir).with_context(|| format!("cannot create a directory in {}", dir.display()))
}

async fn round<L: Launcher>(launcher: &L, plan: &RunPlan, results: &mut Results) -> Result<()> {
    let place = folder(&plan.dir)?;
    let storage = DataDisk::of(place.path())?;
    let system = launcher.launch(place.path(), PEERS).await?;
    let publisher = topic_with_publisher(&system, "first", Mode::Prompt).await?;
    let payload = crate::payload::Payloads::new(crate::payload::MESSAGE_BYTES).get(0);
    crate::system::PublishClient::enqueue(&*publisher, 0, payload).await?.await?;
    let start_ms = system.started().elapsed().as_secs_f64() * 1e3;
    system.check_settings().await.context("the servers run with other settings")?;
    print_progress(&format!("{}: started in {start_ms:.0} ms", launcher.name()));
    if plan.workloads.contains(&Workload::W8) {
        results.add(launcher.name(), "w8-start", start_ms);
        for (metric, figure) in footprint::idle(&system).await? {
            results.add(launcher.name(), metric, figure);
        }
    }
    let mut workloads = plan.workloads.clone();
    workloads.retain(|workload| {
        launcher.unsupported(*workload).is_none()
            && !matches!(workload, Workload::W8 | Workload::W9 | Workload::W13)
    });
    // W5 has its own.
    if workloads.iter().any(|workload| *workload != Workload::W5) {
        warm_up::run(launcher, &system).await.context("before the first workload")?;
    }
    for workload in workloads {
        let began = Instant::now();
        let other_load = OtherLoad::begin(system.servers());
        let measured = measure(&system, workload, plan, &storage).await;
        // Measured before W7 kills a server: its CPU time would count as that of other processes.
        let share = other_load.percent(system.servers()).filter(|_| workload != Workload::W7);
        if let Some(share) = share {
            results.add(launcher.name(), "others-cpu", share);
        }
        match measured {
            Ok(mut figures) => {
                if workload == Workload::W3 && plan.workloads.contains(&Workload::W8) {
                    figures.push(footprint::loaded(&system)?);
                }
                let values: Vec<String> =
                    figures.iter().map(|(name, value)| format!("{name} {value:.6}")).collect();
                let seconds = began.elapsed().as_secs_f64();
                print_progress(&format!(
                    "{}: {workload:?} in {seconds:.1} s: {}",
                    launcher.name(),
                    values.join(", ")
                ));
                for (metric, figure) in figures {
                    results.add(launcher.name(), metric, figure);
                }
            }
            Err(error) => {
                print_progress(&format!("{}: {workload:?}: {error:#}", launcher.name()));
                results.fail(launcher.name(), &format!("{workload:?}"), &error);
            }
        }
    }
    Ok(())
}

/// W13 has servers of its own, because it adds some.
async fn busy_round<L: Launcher>(launcher: &L, plan: &RunPlan, figures: &mut Vec<Figure>) -> Result<()> {
    let place = folder(&plan.dir)?;
    let mut system = launcher.launch(place.path(), PEERS).await?;
    busy_topic::run(&mut system, &plan.scale, figures).await
}

/// W9 has servers of its own, because it begins with one topic.
async fn growth_round<L: Launcher>(launcher: &L, plan: &RunPlan, figures: &mut Vec<Figure>) -> Result<()> {
    let place = folder(&plan.dir)?;
    growth::run(&launcher.launch(place.path(), PEERS).await?, &plan.scale, figures).await
}

async fn measure<S: System>(
    system: &S,
    workload: Workload,
    plan: &RunPlan,
    storage: &DataDisk,
) -> Result<Vec<Figure>> {
    let scale = &plan.scale;
    match workload {
        Workload::W1 => one_in_flight::run(system, scale).await,
        Workload::W2 => concurrent::run(system, scale, storage).await,
        Workload::W3 => batched::run(system, scale, storage).await,
        Workload::W4 => many_topics::run(system, scale, storage).await,
        Workload::W5 => read_back::run(system, scale).await,
        Workload::W6 => live::run(system, scale).await,
        Workload::W7 => failover::run(system, scale).await,
        Workload::W10 => work_queue::run(system, scale).await,
        Workload::W11 => java::produce(system, scale, plan.kafka_jars.as_deref()).await,
        Workload::W12 => java::commit(system, scale, plan.kafka_jars.as_deref()).await,
        Workload::W8 | Workload::W9 | Workload::W13 => bail!("{workload:?} is measured elsewhere"),
    }
}

/// Runs all rounds. Failures are recorded in the results.
pub async fn all(contenders: &[Box<dyn Contender>], plan: &RunPlan, results: &mut Results) {
    for round in 0..plan.scale.rounds as usize {
        for turn in 0..contenders.len() {
            let contender = &contenders[(turn + round) % contenders.len()];
            print_progress(&format!("round {} of {}: {}", round + 1, plan.scale.rounds, contender.title()));
            contender.round(plan, results).await;
        }
    }
}

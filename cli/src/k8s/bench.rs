//! The pods of `hcube bench --pods`, as a Job in the namespace of the Hypercube.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::Output;
use hcube_process::ShutdownSignals;
use hcube_verify::bench::BenchArgs;
use hcube_verify::bench::pods::{self, LoadPods, PodPlan, PodsState};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Event, Pod};
use kube::Api;
use kube::api::{DeleteParams, ListParams, PostParams};
use tokio::time::{sleep, timeout};

use super::choose;
use super::port_forward::access::{KubeAccess, explain};
use crate::k8s::args::KubeArgs;

mod job;
mod state;

use job::{JobInput, RUN_LABEL};

/// Timeout for requests to the API server, and to the peers.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for the end of deleted pods.
const END_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval of checking whether they have ended.
const END_INTERVAL: Duration = Duration::from_millis(300);

/// Runs the benchmark. `connection` leads to the same Hypercube as `kube`.
pub async fn run(
    args: &BenchArgs,
    kube: &KubeArgs,
    connection: &Connection,
    output: &Output,
) -> anyhow::Result<()> {
    let access = KubeAccess::open(kube).await?;
    let hypercube = choose::find(&access, kube.hypercube.as_deref()).await?;
    let names = super::names(&hypercube, &access);
    let peers = super::pods(&access, &names).await?;
    let plan = PodPlan::new(args);
    let job = job::build(&JobInput {
        args,
        plan: &plan,
        names: &names,
        uid: hypercube.metadata.uid.as_deref().unwrap_or_default(),
        peers: &peers,
        service_account: kube.service_account.as_deref(),
    })?;
    let client = connection.builder()?.retry_timeout(TIMEOUT).build()?;
    // From here on, a signal waits until the Job can be deleted.
    let mut signals = ShutdownSignals::install()?;
    output.info(format_args!("starting Job {} in namespace {}", plan.run, names.namespace));
    let job = BenchJob { access, job, plan: &plan };
    pods::run(args, &plan, &job, &client, async { _ = signals.recv().await }, output).await
}

struct BenchJob<'a> {
    access: KubeAccess,
    job: Job,
    plan: &'a PodPlan,
}

impl BenchJob<'_> {
    fn jobs(&self) -> Api<Job> {
        Api::namespaced(self.access.client.clone(), &self.access.namespace)
    }

    /// Waits for the response to a request. `action` is that of [`explain`].
    async fn request<T>(
        &self,
        action: &str,
        request: impl Future<Output = kube::Result<T>>,
    ) -> anyhow::Result<T> {
        let response = timeout(TIMEOUT, request).await.with_context(|| {
            format!(
                "cannot {action}: the Kubernetes API server does not respond within {} s",
                TIMEOUT.as_secs()
            )
        })?;
        response.map_err(|error| explain(error, action, &self.access.namespace))
    }

    async fn pods(&self) -> anyhow::Result<Vec<Pod>> {
        let pods: Api<Pod> = Api::namespaced(self.access.client.clone(), &self.access.namespace);
        let selector = ListParams::default().labels(&format!("{RUN_LABEL}={}", self.plan.run));
        Ok(self.request("list pods", pods.list(&selector)).await?.items)
    }

    /// Why the Job cannot create a pod, for example because of a quota.
    async fn refusal(&self) -> Option<String> {
        let events: Api<Event> = Api::namespaced(self.access.client.clone(), &self.access.namespace);
        let fields = format!("involvedObject.name={},reason=FailedCreate", self.plan.run);
        match self.request("list events", events.list(&ListParams::default().fields(&fields))).await {
            Ok(listed) => {
                listed.items.into_iter().next_back()?.message.map(|message| state::refusal(&message))
            }
            // The user may have no right to read Events.
            Err(_) => Some(format!("if pods stay missing, see `kubectl describe job {}`", self.plan.run)),
        }
    }

    async fn delete_and_wait(&self) -> anyhow::Result<()> {
        let (jobs, options) = (self.jobs(), DeleteParams::background());
        let delete = async {
            match jobs.delete(&self.plan.run, &options).await {
                Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
                deleted => deleted.map(drop),
            }
        };
        self.request("delete jobs", delete).await?;
        let begun = Instant::now();
        while !self.pods().await?.is_empty() {
            if begun.elapsed() >= END_TIMEOUT {
                bail!("the pods have not ended within {} s", END_TIMEOUT.as_secs());
            }
            sleep(END_INTERVAL).await;
        }
        Ok(())
    }
}

impl LoadPods for BenchJob<'_> {
    async fn create(&self) -> anyhow::Result<()> {
        let created =
            self.request("create jobs", self.jobs().create(&PostParams::default(), &self.job)).await;
        created
            .map(drop)
            .context("--pods needs the rights to create and delete jobs, which the role `edit` has")
    }

    async fn state(&self) -> anyhow::Result<PodsState> {
        let pods = self.pods().await?;
        let mut state = state::of(&pods)?;
        if state.obstacle.is_none() && pods.len() < usize::from(self.plan.pods) {
            state.obstacle = self.refusal().await;
        }
        Ok(state)
    }

    async fn delete(&self) -> anyhow::Result<()> {
        self.delete_and_wait().await.with_context(|| {
            let (run, namespace) = (&self.plan.run, &self.access.namespace);
            format!("pods may be left until their deadline; see `kubectl -n {namespace} get jobs,pods -l {RUN_LABEL}={run}`")
        })
    }
}

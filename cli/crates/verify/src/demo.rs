//! `hcube demo`: publishes an event feed to a local hypercube, kills a leader in the middle, and scales.

use std::fmt::Display;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use hcube_cli_common::output::{Output, counted};
use hcube_cli_common::signals;
use hcube_client::Client;
use hcube_core::ids::Vertex;
use hcube_local::fleet::{Fleet, FleetOptions, Lifetime};
use hcube_local::ports;

mod args;
mod audit;
mod feed;
mod scaling;
mod scenario;
mod subscriber;

pub use args::DemoArgs;

/// Prints the progress and records checks. Text goes to stdout, or to stderr if stdout is JSON.
pub struct DemoReport<'o> {
    output: &'o Output,
    begun: Instant,
    checks: Vec<Check>,
}

/// The outcome of one check.
#[derive(Debug, Clone, serde::Serialize)]
struct Check {
    description: String,
    passed: bool,
}

/// JSON output.
#[derive(Debug, serde::Serialize)]
struct DemoResult<'c> {
    passed: bool,
    seconds: f64,
    checks: &'c [Check],
}

impl<'o> DemoReport<'o> {
    fn new(output: &'o Output) -> Self {
        Self { output, begun: Instant::now(), checks: Vec::new() }
    }

    /// Starts a section.
    pub fn section(&self, text: impl Display) -> anyhow::Result<()> {
        self.print("")?;
        let line = format!("[{:5.1} s] {text}", self.begun.elapsed().as_secs_f64());
        self.print(&self.output.bold(&line))
    }

    /// Prints details of the current section.
    pub fn detail(&self, text: impl Display) -> anyhow::Result<()> {
        for line in text.to_string().lines() {
            self.print(format!("          {line}").trim_end())?;
        }
        Ok(())
    }

    /// Records and prints a check.
    pub fn check(&mut self, passed: bool, description: impl Into<String>) -> anyhow::Result<()> {
        let description = description.into();
        let mark = self.output.pass_fail(passed, if passed { "ok" } else { "FAILED" });
        self.print(&format!("          {mark}: {description}"))?;
        self.checks.push(Check { description, passed });
        Ok(())
    }

    fn print(&self, line: &str) -> anyhow::Result<()> {
        if self.output.is_json() {
            self.output.info(line);
            return Ok(());
        }
        self.output.line(line.as_bytes())?;
        self.output.flush()
    }
}

/// Runs the command. Stops the peers and deletes their data afterwards.
pub async fn run(args: DemoArgs, output: &Output) -> anyhow::Result<()> {
    let dir =
        tempfile::Builder::new().prefix("hcube-demo-").tempdir().context("cannot create a directory")?;
    let base_port = ports::find_free(args.peers + 1)?;
    let options =
        FleetOptions { peers: Some(args.peers), base_port: Some(base_port), ..FleetOptions::default() };
    let mut fleet = Fleet::open_or_create(dir.path(), options, Lifetime::Attached).await?;
    let mut report = DemoReport::new(output);
    let steps = async {
        scenario::run(&mut fleet, &mut report).await?;
        scaling::run(&mut fleet, &mut report).await
    };
    let finished = tokio::select! {
        finished = steps => finished,
        () = signals::interrupted() => Err(anyhow::anyhow!("interrupted")),
    };
    let stopped = stop(fleet, &report).await;
    if args.keep {
        let dir = dir.keep();
        output.info(format_args!(
            "data and logs of the peers: {0}\nto look at them, run `hcube local up --dir {0}`, and open \
             http://127.0.0.1:{base_port}/console/",
            dir.display()
        ));
    }
    finished.and(stopped)?;
    finish(&report)
}

async fn stop(mut fleet: Fleet, report: &DemoReport<'_>) -> anyhow::Result<()> {
    report.section("Stopping all peers")?;
    let stopped = fleet.down(false).await?;
    report.detail(format_args!("{} stopped", counted(stopped as u64, "peer")))
}

fn finish(report: &DemoReport<'_>) -> anyhow::Result<()> {
    let failed = report.checks.iter().filter(|check| !check.passed).count();
    let seconds = report.begun.elapsed().as_secs_f64();
    if report.output.is_json() {
        report.output.json(&DemoResult { passed: failed == 0, seconds, checks: &report.checks })?;
    }
    if failed > 0 {
        bail!("{failed} of {} checks failed", report.checks.len());
    }
    let text = format!("All {} checks passed in {seconds:.1} s.", report.checks.len());
    report.print("")?;
    report.print(&report.output.pass_fail(true, &text))
}

/// A client that starts at this peer and learns the addresses of the others.
fn client_at(fleet: &Fleet, vertex: Vertex) -> anyhow::Result<Client> {
    let builder = fleet.connection().with_endpoints([fleet.endpoint(vertex)]).builder()?;
    Ok(builder.retry_timeout(Duration::from_secs(20)).build()?)
}

#[cfg(test)]
mod tests {
    use hcube_cli_common::output::Format;
    use hcube_cli_common::output::captured::Captured;

    use super::*;

    #[test]
    fn a_failed_check_fails_the_demo() {
        let captured = Captured::default();
        let output = captured.output(Format::Table);
        let mut report = DemoReport::new(&output);
        report.check(true, "good").unwrap();
        assert!(finish(&report).is_ok());
        report.check(false, "bad").unwrap();
        assert!(finish(&report).is_err());
        assert!(captured.text().contains("FAILED: bad"));
    }

    #[test]
    fn json_output_only_has_the_result() {
        let captured = Captured::default();
        let output = captured.output(Format::Json);
        let mut report = DemoReport::new(&output);
        report.section("Start").unwrap();
        report.check(true, "good").unwrap();
        finish(&report).unwrap();
        let json: serde_json::Value = serde_json::from_str(&captured.text()).unwrap();
        assert_eq!(json["passed"], true);
        assert_eq!(json["checks"][0]["description"], "good");
    }
}

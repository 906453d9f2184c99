//! `hcube doctor`: finds common problems of a hypercube, as seen from this machine.

use anyhow::bail;
use hcube_api::label::Label;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit;
use hcube_cli_common::output::Output;
use serde::Serialize;

use crate::install::local;
use crate::k8s;
use crate::k8s::PortForward;
use crate::k8s::args::KubeArgs;

mod access;
mod compaction;
mod endpoints;
mod groups;
mod load;
mod machine;
mod peers;
mod topics;
mod transactions;

/// Result of a check.
#[derive(Debug, Serialize)]
struct Finding {
    check: &'static str,
    ok: bool,
    /// What was found, with the value that decided.
    detail: String,
    /// What to do about a problem, usually a command.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_step: Option<String>,
    /// The stable name of a problem of the hypercube's health.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    peers: Vec<Label>,
}

impl Finding {
    fn good(check: &'static str, detail: impl Into<String>) -> Self {
        Self { check, ok: true, detail: detail.into(), next_step: None, cause: None, peers: Vec::new() }
    }

    /// Nothing is broken, but something could be better.
    fn advice(check: &'static str, detail: impl Into<String>, next_step: impl Into<String>) -> Self {
        Self { ok: true, ..Self::problem(check, detail, next_step) }
    }

    fn problem(check: &'static str, detail: impl Into<String>, next_step: impl Into<String>) -> Self {
        Self { ok: false, next_step: Some(next_step.into()), ..Self::good(check, detail) }
    }
}

/// JSON output.
#[derive(Debug, Serialize)]
struct Diagnosis {
    ok: bool,
    findings: Vec<Finding>,
}

/// Runs all checks. Fails if one of them finds a problem.
pub async fn run(
    connected: anyhow::Result<(Connection, Option<PortForward>)>,
    kube: Option<&KubeArgs>,
    output: &Output,
) -> anyhow::Result<()> {
    let mut findings = Vec::new();
    if let Some(kube) = kube {
        match k8s::conditions(kube).await {
            Ok(conditions) => findings.extend(conditions.into_iter().map(condition)),
            // Usually the port-forward has failed for the same reason.
            Err(error) if connected.is_ok() => findings.push(unusable(&error)),
            Err(_) => {}
        }
    }
    match connected {
        Ok((connection, _forward)) => check(&connection, &mut findings).await?,
        Err(error) => findings.push(unusable(&error)),
    }
    let problems = findings.iter().filter(|finding| !finding.ok).count();
    let diagnosis = Diagnosis { ok: problems == 0, findings };
    if output.is_json() {
        output.json(&diagnosis)?;
    } else {
        output.write(render(&diagnosis.findings, output).as_bytes())?;
    }
    match problems {
        0 => Ok(()),
        1 => bail!("1 problem found"),
        _ => bail!("{problems} problems found"),
    }
}

async fn check(connection: &Connection, findings: &mut Vec<Finding>) -> anyhow::Result<()> {
    let fleet = if connection.is_default { local::view_default() } else { None };
    let stopped = fleet.as_ref().map_or_else(Vec::new, |fleet| fleet.down_labels());
    if let Some(fleet) = &fleet {
        findings.extend(machine::check(fleet, &stopped));
        if stopped.len() == usize::from(fleet.cube().peers()) {
            return Ok(());
        }
    }
    let (found, responds) = endpoints::check(connection).await;
    findings.extend(found);
    if !responds {
        return Ok(());
    }
    let client = connection.client()?;
    let (found, client) = peers::check(client, &stopped).await;
    findings.extend(found);
    // Without leaders, the groups cannot respond either.
    if findings.iter().all(|finding| finding.ok || finding.check != "slots") {
        findings.extend(groups::check(&client).await);
        findings.extend(topics::check(&client).await);
        findings.extend(transactions::check(&client).await);
        findings.extend(load::check(&client).await);
        findings.extend(access::check(&client).await);
    }
    Ok(())
}

/// A condition of the Hypercube resource, as the operator reports it.
fn condition((is_healthy, text): (bool, String)) -> Finding {
    if is_healthy {
        Finding::good("operator", text)
    } else {
        Finding::problem("operator", text, "hcube k8s status")
    }
}

/// The hypercube cannot be used at all.
fn unusable(error: &anyhow::Error) -> Finding {
    let next_step = exit::next_step_after(error).unwrap_or("check the options that select the hypercube");
    Finding::problem("connection", format!("{error:#}"), next_step)
}

fn render(findings: &[Finding], output: &Output) -> String {
    let width = findings.iter().map(|finding| finding.check.len()).max().unwrap_or(0);
    let mut text = String::new();
    for Finding { check, ok, detail, next_step, .. } in findings {
        let word = match (ok, next_step) {
            (true, None) => "ok     ",
            (true, Some(_)) => "advice ",
            (false, _) => "problem",
        };
        let mark = output.pass_fail(*ok, word);
        text.push_str(&format!("{mark}  {check:width$}  {detail}\n"));
        if let Some(next_step) = next_step {
            text.push_str(&format!("{:9}{:width$}  next: {next_step}\n", "", ""));
        }
    }
    text
}

//! Installs and controls the operator, from `deploy/hcube.yaml`.

use std::time::Duration;

use super::api;
use super::kubectl::kubectl;
use crate::program::CommandOutput;
use crate::readme;

pub const NAMESPACE: &str = "hcube-system";
pub const DEPLOYMENT: &str = "deployment/hcube-operator";
pub const PODS: &str = "app.kubernetes.io/name=hcube-operator";

/// Absolute path of a file of the repository.
pub fn repository(path: &str) -> String {
    readme::root().join(path).to_string_lossy().into_owned()
}

#[track_caller]
pub fn install() {
    let _ = kubectl(&["apply", "-f", &repository("deploy/hcube.yaml")]).ok();
}

#[track_caller]
pub fn wait_rolled_out() {
    let _ = kubectl(&["--namespace", NAMESPACE, "rollout", "status", DEPLOYMENT, "--timeout=120s"]).ok();
}

/// Kills all replicas without a grace period.
#[track_caller]
pub fn kill() {
    let _ = kubectl(&["--namespace", NAMESPACE, "delete", "pods", "-l", PODS, "--grace-period=0", "--force"])
        .ok();
}

/// Name of the active pod, which holds the Lease.
pub fn leader() -> Option<String> {
    let lease = api::object(&format!("{}/hcube-operator", api::path(Some(NAMESPACE), "lease")))?;
    lease["spec"]["holderIdentity"].as_str().map(str::to_owned)
}

/// Recent log lines about a namespace.
pub fn log(since: Duration, namespace: &str) -> CommandOutput {
    let since = format!("--since={}s", since.as_secs() + 5);
    let mut output =
        kubectl(&["--namespace", NAMESPACE, "logs", "-l", PODS, "--prefix", "--tail=-1", &since]);
    let about = |line: &&str| line.contains(namespace) || !line.contains("object.ref");
    let lines: Vec<&str> = output.stdout.lines().filter(about).collect();
    output.stdout = lines[lines.len().saturating_sub(200)..].join("\n");
    output
}

//! Runs kubectl.

use std::io::Write as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tempfile::NamedTempFile;

use crate::program::{CommandOutput, RunningCommand};

/// Longer than any `--timeout` that tests pass to kubectl.
const TIMEOUT: Duration = Duration::from_secs(660);

#[track_caller]
pub fn kubectl(arguments: &[&str]) -> CommandOutput {
    let how = "no cluster is named: run `tests/run --stage kubernetes`, or \
               tests/kind/up && eval \"$(tests/kind/env)\"";
    assert!(std::env::var_os("KUBECONFIG").is_some(), "{how}");
    let mut command = Command::new("kubectl");
    command.args(arguments).stdin(Stdio::null());
    RunningCommand::start(command).finish(TIMEOUT)
}

/// A temporary manifest for `kubectl apply -f`.
pub fn file(objects: &[Value]) -> NamedTempFile {
    let mut file = tempfile::Builder::new().suffix(".json").tempfile().expect("a temporary file");
    let list = serde_json::json!({ "apiVersion": "v1", "kind": "List", "items": objects });
    write!(file, "{list}").expect("a temporary file takes a manifest");
    file
}

//! Runs documented command lines in a shell at the repository's root, with `hcube` and `kubectl` on the path.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use super::{Namespace, kubectl, operator};
use crate::program::{self, CommandOutput, RunningCommand};

/// Longer than any timeout in the documentation.
const TIMEOUT: Duration = Duration::from_secs(330);

/// A shell whose kubeconfig selects a test's namespace.
#[derive(Debug)]
pub struct ReadmeShell {
    home: TempDir,
}

impl ReadmeShell {
    #[track_caller]
    pub fn new(namespace: &Namespace) -> Self {
        let home = tempfile::tempdir().expect("a temporary directory");
        // Stands in for `cargo install`. The second name makes it a kubectl plugin.
        for name in ["hcube", "kubectl-hcube"] {
            let made = std::os::unix::fs::symlink(program::hcube(), home.path().join(name));
            made.unwrap_or_else(|error| panic!("{name}: {error}"));
        }
        let reader = Self { home };
        let mut config = kubectl(&["config", "view", "--raw", "--minify", "-o", "json"]).json();
        config["contexts"][0]["context"]["namespace"] = Value::from(namespace.name.as_str());
        std::fs::write(reader.kubeconfig(), config.to_string()).expect("a temporary directory takes a file");
        reader
    }

    pub fn kubeconfig(&self) -> PathBuf {
        self.home.path().join("kubeconfig")
    }

    /// Runs one line.
    #[track_caller]
    pub fn run(&self, line: &str) -> CommandOutput {
        let path = std::env::var("PATH").unwrap_or_default();
        let mut bash = Command::new("bash");
        bash.args(["-euo", "pipefail", "-c", line]).stdin(Stdio::null());
        bash.current_dir(operator::repository("")).env("KUBECONFIG", self.kubeconfig());
        bash.env("PATH", format!("{}:{path}", self.home.path().display()));
        // Variables of the test stage must not influence the documented commands.
        for name in ["HCUBE_BIN", "HCUBE_FIGURES"] {
            bash.env_remove(name);
        }
        RunningCommand::start(bash).finish(TIMEOUT)
    }
}

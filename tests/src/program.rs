//! Runs the program `hcube` and captures its output.

use std::ffi::OsStr;
use std::io::Read;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::Value;

/// Default timeout of a command. Starting peers may take up to 90 s.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Path of the program, from `HCUBE_BIN`, which `tests/run` sets.
pub fn hcube() -> PathBuf {
    let how = "set HCUBE_BIN to the program, as `tests/run --stage processes` does: \
               cargo build --release --bin hcube && export HCUBE_BIN=$PWD/target/release/hcube";
    let path = PathBuf::from(std::env::var_os("HCUBE_BIN").unwrap_or_else(|| panic!("{how}")));
    assert!(path.is_file(), "HCUBE_BIN names {}, where there is no program; {how}", path.display());
    path
}

/// A command without the `HCUBE_*` variables of the environment.
pub fn command<S: AsRef<OsStr>>(arguments: &[S]) -> Command {
    let mut command = Command::new(hcube());
    command.args(arguments).stdin(Stdio::null());
    let ours = |name: &OsStr| name.to_string_lossy().starts_with("HCUBE_") || name == "RUST_LOG";
    for (name, _) in std::env::vars_os().filter(|(name, _)| ours(name)) {
        command.env_remove(name);
    }
    // Without the endpoint that `hcube config` has saved.
    command.env("XDG_CONFIG_HOME", "/nonexistent");
    command
}

/// A command with the endpoints of these peers.
pub fn with_peers(endpoints: &[String], arguments: &[&str]) -> Command {
    let mut command = command(arguments);
    command.env("HCUBE_ENDPOINT", endpoints.join(","));
    command
}

/// Result of a finished command.
#[derive(Debug, Clone)]
pub struct CommandOutput {
    /// The command line, for failure messages.
    pub line: String,
    /// Exit code, `None` if a signal ended the process.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl CommandOutput {
    /// Asserts the exit code.
    #[track_caller]
    pub fn expect_code(self, code: i32) -> Self {
        assert_eq!(self.code, Some(code), "exit code of {self}");
        self
    }

    /// Asserts exit code 0 and returns stdout.
    #[track_caller]
    pub fn ok(self) -> String {
        self.expect_code(0).stdout
    }

    /// Asserts exit code 0 and parses stdout as one JSON document.
    #[track_caller]
    pub fn json(self) -> Value {
        let line = self.line.clone();
        let text = self.ok();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{line} printed no JSON ({error}): {text}"))
    }

    /// Asserts exit code 0 and parses each line of stdout as JSON.
    #[track_caller]
    pub fn json_lines(self) -> Vec<Value> {
        let line = self.line.clone();
        parse_lines(&line, &self.ok())
    }
}

#[track_caller]
pub fn parse_lines(from: &str, text: &str) -> Vec<Value> {
    let parse = |line: &str| {
        serde_json::from_str(line).unwrap_or_else(|error| panic!("{from} printed no JSON ({error}): {line}"))
    };
    text.lines().map(parse).collect()
}

impl std::fmt::Display for CommandOutput {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { line, code, stdout, stderr } = self;
        write!(f, "`{line}` -> {code:?}\n--- stdout\n{stdout}\n--- stderr\n{stderr}")
    }
}

/// A running command. Threads collect its stdout and stderr.
#[derive(Debug)]
pub struct RunningCommand {
    line: String,
    child: Child,
    stdout: JoinHandle<Vec<u8>>,
    stderr: JoinHandle<Vec<u8>>,
}

impl RunningCommand {
    pub fn start(mut command: Command) -> Self {
        let line = format!("{command:?}");
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|error| panic!("cannot start {line}: {error}"));
        let stdout = collect(child.stdout.take().expect("stdout is piped"));
        let stderr = collect(child.stderr.take().expect("stderr is piped"));
        Self { line, child, stdout, stderr }
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Waits for the end of the command. Kills it and panics on timeout.
    #[track_caller]
    pub fn finish(mut self, timeout: Duration) -> CommandOutput {
        let began = Instant::now();
        let status = loop {
            match self.child.try_wait().unwrap_or_else(|error| panic!("{}: {error}", self.line)) {
                Some(status) => break Some(status),
                None if began.elapsed() >= timeout => break None,
                None => std::thread::sleep(Duration::from_millis(5)),
            }
        };
        let in_time = status.is_some();
        let output = self.end(status);
        assert!(in_time, "not ended within {timeout:?}: {output}");
        output
    }

    /// Kills the command and returns its output so far.
    pub fn kill(self) -> CommandOutput {
        self.end(None)
    }

    fn end(mut self, status: Option<ExitStatus>) -> CommandOutput {
        let status = status.or_else(|| {
            // It may have ended by itself just now; then `wait` returns its own status.
            let _ = self.child.kill();
            self.child.wait().ok()
        });
        let text = |output: JoinHandle<Vec<u8>>| {
            String::from_utf8_lossy(&output.join().expect("reading a pipe does not panic")).into_owned()
        };
        CommandOutput {
            line: self.line,
            code: status.and_then(|status| status.code()),
            stdout: text(self.stdout),
            stderr: text(self.stderr),
        }
    }
}

fn collect(mut pipe: impl Read + Send + 'static) -> JoinHandle<Vec<u8>> {
    std::thread::spawn(move || {
        let mut bytes = Vec::new();
        // After an error, show what was read until then.
        let _ = pipe.read_to_end(&mut bytes);
        bytes
    })
}

/// Runs a command to its end.
#[track_caller]
pub fn run(command: Command) -> CommandOutput {
    RunningCommand::start(command).finish(TIMEOUT)
}

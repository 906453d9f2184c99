//! Runs `hcube publish --file` on a named pipe to which numbered lines are written continuously.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::json;

use crate::cluster::LocalCluster;
use crate::history::{Acked, value};
use crate::program::{CommandOutput, RunningCommand, parse_lines};
use crate::wait::seconds;

/// Pause after each line. A test of half a minute then publishes a few thousand lines.
const PAUSE: Duration = Duration::from_millis(4);
/// How long the command may run after the last line.
const TIMEOUT: Duration = seconds(90);

/// A running `hcube publish TOPIC --file PIPE`.
#[derive(Debug)]
pub struct FilePublisher {
    name: String,
    running: RunningCommand,
    done: Arc<AtomicBool>,
    writer: JoinHandle<u64>,
}

impl FilePublisher {
    /// Starts the command. Each line is one message; the lines share sixteen keys.
    pub fn start(cluster: &LocalCluster, topic: &str, name: &str) -> Self {
        let path: PathBuf = cluster.dir().join(format!("{name}.ndjson"));
        let made = Command::new("mkfifo").arg(&path).status();
        assert!(made.is_ok_and(|status| status.success()), "mkfifo {}", path.display());
        let file = path.to_str().expect("temporary directories have plain names");
        let command = cluster.command(&["publish", topic, "--file", file, "--output", "json"]);
        let running = RunningCommand::start(command);
        let done = Arc::new(AtomicBool::new(false));
        let (stop, publisher) = (Arc::clone(&done), name.to_owned());
        let writer = std::thread::spawn(move || {
            // Opening a pipe blocks until the command opens the other end.
            let Ok(mut pipe) = OpenOptions::new().write(true).open(&path) else { return 0 };
            let mut number = 0;
            while !stop.load(Ordering::Relaxed) {
                let line = json!({ "key": format!("k{}", number % 16), "value": value(&publisher, number) });
                // If the command has ended early, `finish` reports why.
                if writeln!(pipe, "{line}").is_err() {
                    break;
                }
                number += 1;
                std::thread::sleep(PAUSE);
            }
            number
        });
        Self { name: name.to_owned(), running, done, writer }
    }

    /// Closes the pipe, waits for the command, and checks that each line was acknowledged exactly once.
    #[track_caller]
    pub fn finish(self) -> Vec<Acked> {
        self.done.store(true, Ordering::Relaxed);
        let output: CommandOutput = self.running.finish(TIMEOUT).expect_code(0);
        let lines = self.writer.join().expect("writing lines does not panic");
        let mut acked = Vec::new();
        let mut numbers = Vec::new();
        for ack in parse_lines(&output.line, &output.stdout) {
            let figure = |name: &str| ack[name].as_u64().unwrap_or_else(|| panic!("no {name}: {ack}"));
            let partition = u16::try_from(figure("partition")).expect("partitions are few");
            let number = figure("line") - 1;
            numbers.push(number);
            acked.push(Acked { partition, offset: figure("offset"), value: value(&self.name, number) });
        }
        numbers.sort_unstable();
        assert!(numbers.iter().copied().eq(0..lines), "{lines} lines, {} acknowledgements", numbers.len());
        acked
    }
}

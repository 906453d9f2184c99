//! `hcube local logs`: the log files of the peers as one stream.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{ErrorKind, Read as _, Seek as _, SeekFrom};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use hcube_cli_common::output::Output;
use hcube_cli_common::signals;
use hcube_local::fleet::Fleet;
use serde::Serialize;

use crate::install::local::args::LogsArgs;

/// Interval between checks for new lines.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A line in the JSON output.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct LogLine {
    peer: String,
    line: String,
}

/// The log file of one peer.
struct LogFile {
    label: String,
    path: PathBuf,
    /// Position of the first byte that was not read yet.
    position: u64,
    /// Beginning of a line that is still being written.
    partial: Vec<u8>,
}

/// Runs the command. Does not lock the directory, so that it works while another command waits for a peer.
pub async fn run(args: &LogsArgs, output: &Output) -> anyhow::Result<()> {
    let fleet = Fleet::view(&super::directory(&args.dir)?)?;
    let vertices = match &args.peer {
        Some(peer) => vec![fleet.vertex(peer)?],
        None => fleet.cube().vertices().collect(),
    };
    let files = vertices.into_iter().map(|vertex| LogFile {
        label: fleet.label(vertex),
        path: fleet.log_file(vertex),
        position: 0,
        partial: Vec::new(),
    });
    let mut files: Vec<LogFile> = files.collect();
    let is_labelled = args.peer.is_none();
    let mut lines = Vec::new();
    for file in &mut files {
        let all = file.read_new()?;
        let skipped = args.tail.map_or(0, |tail| all.len().saturating_sub(tail));
        lines.push(all.into_iter().skip(skipped).collect());
    }
    print(merge(lines), is_labelled, output)?;
    if !args.follow {
        return Ok(());
    }
    let interrupted = signals::interrupted();
    tokio::pin!(interrupted);
    loop {
        output.flush()?;
        tokio::select! {
            () = &mut interrupted => return Ok(()),
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        let new = files.iter_mut().map(LogFile::read_new).collect::<anyhow::Result<Vec<_>>>()?;
        print(merge(new), is_labelled, output)?;
    }
}

fn print(lines: Vec<LogLine>, is_labelled: bool, output: &Output) -> anyhow::Result<()> {
    for line in lines {
        match (output.is_json(), is_labelled) {
            (true, _) => output.json(&line)?,
            (false, true) => output.line(format!("{} | {}", line.peer, line.line).as_bytes())?,
            (false, false) => output.line(line.line.as_bytes())?,
        }
    }
    Ok(())
}

impl LogFile {
    /// Returns the complete lines that were written since the last call.
    fn read_new(&mut self) -> anyhow::Result<VecDeque<LogLine>> {
        let mut read = || {
            let mut file = File::open(&self.path)?;
            if file.metadata()?.len() < self.position {
                // The file was deleted and created again.
                (self.position, self.partial) = (0, Vec::new());
            }
            file.seek(SeekFrom::Start(self.position))?;
            file.read_to_end(&mut self.partial)
        };
        match read() {
            Ok(bytes) => self.position += bytes as u64,
            // The peer has not been started yet, or was removed.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(error).with_context(|| format!("cannot read {}", self.path.display())),
        }
        let complete = self.partial.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        let complete: Vec<u8> = self.partial.drain(..complete).collect();
        let text = String::from_utf8_lossy(&complete);
        Ok(text.lines().map(|line| LogLine { peer: self.label.clone(), line: line.to_owned() }).collect())
    }
}

/// Merges the lines of several peers by the time at their beginning. A line without a time stays after the one before.
fn merge(mut files: Vec<VecDeque<LogLine>>) -> Vec<LogLine> {
    let mut merged = Vec::new();
    loop {
        let first = |lines: &VecDeque<LogLine>| lines.front().map(|line| time(&line.line).map(str::to_owned));
        let earliest = (0..files.len()).filter_map(|at| Some((first(&files[at])?, at))).min();
        let Some((_, at)) = earliest else { return merged };
        merged.extend(files[at].pop_front());
        while files[at].front().is_some_and(|line| time(&line.line).is_none()) {
            merged.extend(files[at].pop_front());
        }
    }
}

/// The time of a line, such as `2026-12-20T06:39:20.139155Z`. Such texts are in the order of time.
fn time(line: &str) -> Option<&str> {
    let first = line.split(' ').next()?;
    (first.starts_with(|c: char| c.is_ascii_digit()) && first.ends_with('Z') && first.contains('T'))
        .then_some(first)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn lines(peer: &str, lines: &[&str]) -> VecDeque<LogLine> {
        lines.iter().map(|line| LogLine { peer: peer.into(), line: (*line).into() }).collect()
    }

    #[test]
    fn lines_of_all_peers_are_in_the_order_of_time() {
        let first = lines("00", &["2026-01-01T00:00:01Z a", "a panic", "2026-01-01T00:00:04Z b"]);
        let second = lines("01", &["2026-01-01T00:00:02Z c", "2026-01-01T00:00:05Z d"]);
        let merged = merge(vec![first, second]);
        let texts: Vec<&str> = merged.iter().map(|line| line.line.rsplit(' ').next().unwrap()).collect();
        assert_eq!(texts, ["a", "panic", "c", "b", "d"]);
    }

    #[test]
    fn only_complete_new_lines_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut log = LogFile { label: "0".into(), path: path.clone(), position: 0, partial: Vec::new() };
        assert_eq!(log.read_new().unwrap(), lines("0", &[]), "the peer has not started yet");
        let mut file = File::create(&path).unwrap();
        file.write_all(b"one\ntw").unwrap();
        assert_eq!(log.read_new().unwrap(), lines("0", &["one"]));
        file.write_all(b"o\n").unwrap();
        assert_eq!(log.read_new().unwrap(), lines("0", &["two"]));
        std::fs::write(&path, "new\n").unwrap();
        assert_eq!(log.read_new().unwrap(), lines("0", &["new"]), "the file was created again");
    }
}

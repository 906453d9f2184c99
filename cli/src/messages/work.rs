//! `hcube work`.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind, IsTerminal as _, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::process::Stdio;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::future::join_all;
use hcube_api::groups::GroupDescription;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::{Output, grouped, message_count};
use hcube_client::{Client, Error, GroupConsumer, GroupMessage, Name};
use hcube_process::ShutdownSignals;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{ChildStdout, Command};
use tokio::sync::watch;
use tokio::time::timeout;

use super::subscribe::{group_error, long_running_client, report_new_group};
use crate::topics::group::args::WorkArgs;
use crate::topics::transaction::report_waiting;

mod stderr;

use stderr::StderrCopy;

/// Variable with the key of the message.
const KEY: &str = "HCUBE_KEY";
/// Prefix of the variables with its headers.
const HEADER_PREFIX: &str = "HCUBE_HEADER_";

/// How often `--stop-when-empty` looks for failed messages whose next attempt is due.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Longer lines of parallel programs are written in parts.
const LINE_BYTES_MAX: u64 = 1 << 20;
/// How long a program's output is read after its end. It only lasts longer if a process in the background keeps it open.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(1);
/// The same for stderr of a program that has succeeded, which has no line to record.
const STDERR_TIMEOUT: Duration = Duration::from_millis(100);

/// The program to run for each message.
struct Program {
    /// Its name and arguments.
    words: Vec<OsString>,
    /// Whether several of them write to the same file or pipe at the same time.
    shares_stdout: bool,
    /// How long it may run for a message.
    timeout: Option<Duration>,
}

/// Whether the command should end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shutdown {
    No,
    /// Running programs finish.
    Finish,
    /// Running programs are killed.
    Kill,
}

/// What became of a message.
enum WorkOutcome {
    Done,
    Failed(String),
    Killed,
}

#[derive(Debug, Clone, Copy, Default)]
struct WorkSummary {
    done: u64,
    /// Number of failed attempts.
    failed: u64,
    /// Number of messages whose last attempt failed.
    dead: u64,
    lost: u64,
}

/// Runs the command. Each concurrent program has a consumer of its own. So a group that is ordered by partition never has
/// two programs for the same partition.
pub async fn run(args: WorkArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    let WorkArgs { topic, group, parallel, stop_when_empty, timeout, program } = args;
    let program =
        Program { words: program, shares_stdout: parallel > 1 && !io::stdout().is_terminal(), timeout };
    let client = long_running_client(connection, [&topic]).await?;
    let shutdown = watch::Sender::new(Shutdown::No);
    let mut workers = Vec::new();
    for _ in 0..parallel {
        let consumer = client.group_consumer(&topic, &group).follow(!stop_when_empty).build().await;
        let consumer = consumer.map_err(|error| group_error(error.into(), &group))?;
        report_new_group(&consumer, output);
        workers.push(work(&client, consumer, &program, &shutdown, output));
    }
    let mut signals = ShutdownSignals::install().context("cannot handle signals")?;
    let mut workers = std::pin::pin!(join_all(workers));
    let ended = loop {
        tokio::select! {
            ended = &mut workers => break ended,
            _signal = signals.recv() => {
                let next = match *shutdown.borrow() {
                    Shutdown::No => Shutdown::Finish,
                    Shutdown::Finish => Shutdown::Kill,
                    Shutdown::Kill => anyhow::bail!("interrupted before all messages were acknowledged"),
                };
                if next == Shutdown::Finish {
                    output.info("waiting for the running programs; to kill them, interrupt again");
                }
                shutdown.send_replace(next);
            }
        }
    };
    let (mut total, mut result) = (WorkSummary::default(), Ok(()));
    for (summary, ended) in ended {
        total.done += summary.done;
        total.failed += summary.failed;
        total.dead += summary.dead;
        total.lost += summary.lost;
        result = result.and(ended);
    }
    output.info(total.text());
    result.map_err(|error| group_error(error, &group))?;
    if stop_when_empty {
        report_waiting(&client, [&topic], output).await;
    }
    // A command that ends by itself is often run by cron or CI, which only see the exit code.
    anyhow::ensure!(
        !stop_when_empty || total.dead == 0,
        "{} failed for the last time; see `hcube group dead {topic} {group}`",
        message_count(total.dead)
    );
    Ok(())
}

impl WorkSummary {
    fn text(self) -> String {
        let Self { done, failed, dead, lost } = self;
        let mut text = format!("{} done", message_count(done));
        for (count, what) in
            [(dead, "dead"), (failed, "failed attempts"), (lost, "also delivered to another consumer")]
        {
            if count > 0 {
                text.push_str(&format!(", {} {what}", grouped(count)));
            }
        }
        text
    }
}

/// Processes one message after the other. A failure to work at all also ends the other workers.
async fn work(
    client: &Client,
    mut consumer: GroupConsumer,
    program: &Program,
    shutdown: &watch::Sender<Shutdown>,
    output: &Output,
) -> (WorkSummary, anyhow::Result<()>) {
    let mut summary = WorkSummary::default();
    loop {
        let worked = process_all(client, &mut consumer, program, shutdown, &mut summary, output).await;
        if worked.is_err() {
            shutdown.send_modify(|shutdown| {
                if *shutdown == Shutdown::No {
                    *shutdown = Shutdown::Finish;
                }
            });
        }
        summary.lost += consumer.lost();
        let (topic, group) = (consumer.group().topic.clone(), consumer.group().group.clone());
        let closed = consumer.close().await;
        if let Err(error) = worked.and(closed.map_err(Into::into)) {
            return (summary, Err(error));
        }
        consumer = match consumer_for_retries(client, &topic, &group, shutdown).await {
            Ok(Some(consumer)) => consumer,
            Ok(None) => return (summary, Ok(())),
            Err(error) => return (summary, Err(error.into())),
        };
    }
}

/// Returns another consumer after a while, if the group is not empty because failed messages wait for their next attempt.
async fn consumer_for_retries(
    client: &Client,
    topic: &Name,
    group: &Name,
    shutdown: &watch::Sender<Shutdown>,
) -> Result<Option<GroupConsumer>, Error> {
    if *shutdown.borrow() != Shutdown::No || client.describe_group(topic, group).await?.lag.retrying == 0 {
        return Ok(None);
    }
    tokio::time::sleep(RETRY_INTERVAL).await;
    client.group_consumer(topic, group).follow(false).build().await.map(Some)
}

async fn process_all(
    client: &Client,
    consumer: &mut GroupConsumer,
    program: &Program,
    shutdown: &watch::Sender<Shutdown>,
    summary: &mut WorkSummary,
    output: &Output,
) -> anyhow::Result<()> {
    let mut stopped = shutdown.subscribe();
    loop {
        let next = tokio::select! {
            biased;
            _ = stopped.wait_for(|shutdown| *shutdown != Shutdown::No) => None,
            next = consumer.next() => next?,
        };
        let Some(job) = next else { return Ok(()) };
        match process(program, &consumer.group().topic, &job, shutdown.subscribe()).await {
            Ok(WorkOutcome::Done) => {
                summary.done += 1;
                job.done();
            }
            Ok(WorkOutcome::Failed(reason)) => {
                summary.failed += 1;
                let message = &job.message;
                let attempts = attempts(client, consumer.group(), job.attempt).await;
                let is_dead = job.attempt >= attempts;
                summary.dead += u64::from(is_dead);
                let next = if is_dead { "; see `hcube group dead`" } else { "" };
                output.info(format_args!(
                    "message {}:{} failed, attempt {} of {attempts}: {reason}{next}",
                    message.partition, message.offset, job.attempt
                ));
                // A group only keeps the reason of a rejected message.
                if is_dead { job.reject(reason) } else { job.retry() }
            }
            Ok(WorkOutcome::Killed) => job.release(),
            Err(error) => {
                job.release();
                return Err(error).with_context(|| format!("cannot run {}", program.words[0].display()));
            }
        }
    }
}

/// The number of attempts of the group. Before a message is given up, it is read again, because it may have been raised.
async fn attempts(client: &Client, known: &GroupDescription, attempt: u16) -> u16 {
    if attempt < known.attempts {
        return known.attempts;
    }
    client.describe_group(&known.topic, &known.group).await.map_or(known.attempts, |group| group.attempts)
}

/// Runs the program for a message. Returns an error if it cannot run for any message.
async fn process(
    program: &Program,
    topic: &Name,
    job: &GroupMessage,
    mut shutdown: watch::Receiver<Shutdown>,
) -> io::Result<WorkOutcome> {
    let mut command = Command::new(&program.words[0]);
    command.args(&program.words[1..]).stdin(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    if program.shares_stdout {
        command.stdout(Stdio::piped());
    }
    // Ctrl-C reaches all processes of the foreground process group. The program should finish.
    command.process_group(0);
    let inherited = std::env::vars_os().map(|(name, _)| name);
    inherited.filter(|name| name.as_bytes().starts_with(HEADER_PREFIX.as_bytes())).for_each(|name| {
        command.env_remove(name);
    });
    command.env_remove(KEY).envs(variables(topic, job));
    let mut child = match command.spawn() {
        Ok(child) => child,
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {
            return Err(error);
        }
        // For example if the key is too long for a variable.
        Err(error) => {
            return Ok(WorkOutcome::Failed(format!("cannot run {}: {error}", program.words[0].display())));
        }
    };
    let process_group = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    // An error means that all its processes have ended.
    let kill = || _ = process_group.map(|group| kill_process_group(group, Signal::KILL));
    let stdin = child.stdin.take();
    let copy = child.stdout.take().map(|stdout| tokio::spawn(copy_lines(stdout)));
    let stderr = StderrCopy::start(child.stderr.take().expect("stderr is piped"));
    let write = async {
        if let Some(mut stdin) = stdin {
            // The program need not read the value.
            let _ = stdin.write_all(&job.message.record.value).await;
        }
        std::future::pending::<()>().await;
    };
    let end = async {
        let limit = program.timeout.unwrap_or(Duration::MAX);
        let is_late = timeout(limit, child.wait()).await.is_err();
        if is_late {
            kill();
        }
        let status = child.wait().await?;
        if let Some(copy) = copy {
            let _still_open = timeout(OUTPUT_TIMEOUT, copy).await;
        }
        let line = stderr.last_line(if status.success() { STDERR_TIMEOUT } else { OUTPUT_TIMEOUT }).await;
        let cause = if is_late { format!("timed out after {limit:?}") } else { status.to_string() };
        Ok(match line {
            _ if status.success() => WorkOutcome::Done,
            Some(line) => WorkOutcome::Failed(format!("{cause}: {line}")),
            None => WorkOutcome::Failed(cause),
        })
    };
    tokio::select! {
        ended = end => ended,
        () = write => unreachable!("the future never completes"),
        _ = shutdown.wait_for(|shutdown| *shutdown == Shutdown::Kill) => {
            kill();
            Ok(WorkOutcome::Killed)
        }
    }
}

/// Copies the output of a program in whole lines, so that those of programs that run at the same time are not mixed.
async fn copy_lines(from: ChildStdout) -> io::Result<()> {
    let mut from = BufReader::new(from);
    loop {
        let mut line = Vec::new();
        if (&mut from).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await? == 0 {
            return Ok(());
        }
        // If the output is closed, the program gets the error that it would have got without the copy.
        tokio::task::spawn_blocking(move || {
            let mut stdout = io::stdout().lock();
            stdout.write_all(&line)?;
            stdout.flush()
        })
        .await??;
    }
}

/// The environment of the program. Values with zero bytes are left out, because a variable cannot have them.
fn variables(topic: &Name, job: &GroupMessage) -> Vec<(String, OsString)> {
    let message = &job.message;
    let numbers = [
        ("PARTITION", u64::from(message.partition)),
        ("OFFSET", message.offset),
        ("TIMESTAMP", message.timestamp_ms),
        ("ATTEMPT", job.attempt.into()),
        ("FENCING_TOKEN", job.fencing_token()),
    ];
    let numbers = numbers.map(|(name, number)| (format!("HCUBE_{name}"), number.to_string().into()));
    let key = message.record.key.iter().map(|key| (KEY.to_owned(), key));
    let headers = message.record.headers.iter().map(|(name, value)| (header_variable(name), value));
    let texts = key.chain(headers).filter(|(_, value)| !value.contains(&0));
    let texts = texts.map(|(name, value)| (name, OsStr::from_bytes(value).to_owned()));
    let topic = ("HCUBE_TOPIC".to_owned(), topic.as_str().into());
    [topic].into_iter().chain(numbers).chain(texts).collect()
}

/// The variable for the header `content-type` is `HCUBE_HEADER_CONTENT_TYPE`.
fn header_variable(name: &str) -> String {
    let letter = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' };
    HEADER_PREFIX.chars().chain(name.chars().map(letter)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_and_attempts_are_counted_apart() {
        let summary = WorkSummary { done: 2, failed: 5, dead: 1, lost: 0 };
        assert_eq!(summary.text(), "2 messages done, 1 dead, 5 failed attempts");
        assert_eq!(WorkSummary { done: 1, ..WorkSummary::default() }.text(), "1 message done");
    }

    #[test]
    fn headers_have_valid_variable_names() {
        assert_eq!(header_variable("content-type"), "HCUBE_HEADER_CONTENT_TYPE");
        assert_eq!(header_variable("a=b.c"), "HCUBE_HEADER_A_B_C");
    }
}

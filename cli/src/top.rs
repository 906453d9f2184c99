//! `hcube top`: a live view of peers, topics and consumer groups.

use std::io::{self, IsTerminal as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::Output;
use hcube_cli_common::signals;
use hcube_client::Client;
use hcube_core::topic::Name;
use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::top::args::TopArgs;

pub mod args;
mod collector;
mod cube;
mod draw;
mod help;
mod measurements;
mod rate;
mod report;
mod screen;
mod style;
mod table;
mod tables;
#[cfg(test)]
mod tests;
mod view;

use collector::TopicCollector;
use measurements::{Measurements, Sample};
use screen::ScreenState;

/// Timeout for the first peer that responds. It is short, so that the picture stays current.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two frames, if no key is pressed.
const FRAME_INTERVAL: Duration = Duration::from_millis(250);

/// Runs the command.
pub async fn run(args: TopArgs, connection: &Connection, output: &Output) -> anyhow::Result<()> {
    if !output.is_json() && !io::stdout().is_terminal() {
        bail!("`hcube top` needs a terminal; for scripts, use `hcube top -o json`");
    }
    // Errors appear on the screen, not between its lines.
    let connection = Connection { reports_retries: false, ..connection.clone() };
    let client = connection.builder()?.request_timeout(TIMEOUT).retry_timeout(TIMEOUT).build()?;
    if output.is_json() {
        return print(args, client, output).await;
    }
    let terminal = ratatui::try_init().context("cannot control the terminal");
    let result = match terminal {
        Ok(terminal) => show(terminal, args.interval, client, output.has_colours()).await,
        Err(error) => Err(error),
    };
    ratatui::restore();
    result
}

/// Prints a report after each interval.
async fn print(args: TopArgs, client: Client, output: &Output) -> anyhow::Result<()> {
    let mut data = Measurements::default();
    let mut topics = TopicCollector::new(client.clone());
    let mut ticks = tokio::time::interval(args.interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut printed = 0;
    // The first samples have no rates yet.
    for round in 0u64.. {
        ticks.tick().await;
        topics.round(&[], |at, sample| data.record(at, sample)).await;
        let (status, _) = collector::status(&client).await;
        data.record(Instant::now(), status);
        match (&data.failure, report::report(&data)) {
            (Some(reason), None) => return Err(ExitError::unreachable(reason).into()),
            (Some(reason), _) => output.info(reason),
            (None, Some(report)) if round > 0 => {
                output.json(&report)?;
                output.flush()?;
                printed += 1;
            }
            _ => {}
        }
        if args.limit.is_some_and(|limit| printed >= limit) {
            break;
        }
    }
    Ok(())
}

/// Shows the screen until the user leaves.
async fn show(
    mut terminal: DefaultTerminal,
    interval: Duration,
    client: Client,
    has_colours: bool,
) -> anyhow::Result<()> {
    let (mut state, mut data) = (ScreenState::default(), Measurements::default());
    let (visible, visible_topics) = watch::channel(Vec::new());
    let (mut tasks, mut samples) = collect(client, interval, visible_topics);
    let mut events = events();
    let mut frames = tokio::time::interval(FRAME_INTERVAL);
    let interrupted = signals::interrupted();
    tokio::pin!(interrupted);
    loop {
        // Samples alone cause no frame, because there can be hundreds in a second.
        tokio::select! {
            () = &mut interrupted => return Ok(()),
            event = events.recv() => match event.context("the terminal was closed")?? {
                Event::Key(key) if key.is_press() && state.press(key, &data) => return Ok(()),
                _ => {}
            },
            Some((at, sample)) = samples.recv() => {
                data.record(at, sample);
                continue;
            }
            Some(ended) = tasks.join_next() => ended.context("the collection of samples has failed")?,
            _ = frames.tick() => {}
        }
        terminal.draw(|frame| {
            draw::draw(frame, &state, &data, Instant::now());
            if !has_colours {
                style::remove_colours(frame.buffer_mut());
            }
        })?;
        visible.send_replace(state.visible_topics(&data));
    }
}

/// Collects samples in the background. The state of the hypercube does not wait for its topics.
fn collect(
    client: Client,
    interval: Duration,
    visible: watch::Receiver<Vec<Name>>,
) -> (JoinSet<()>, mpsc::UnboundedReceiver<(Instant, Sample)>) {
    let (sender, samples) = mpsc::unbounded_channel();
    // The receiver only goes away together with the tasks.
    let send = move |at, sample| drop(sender.send((at, sample)));
    let mut tasks = JoinSet::new();
    let (status_client, send_status) = (client.clone(), send.clone());
    tasks.spawn(async move {
        loop {
            let begin = tokio::time::Instant::now();
            let (sample, pause) = collector::status(&status_client).await;
            send_status(Instant::now(), sample);
            tokio::time::sleep_until(begin + interval.max(pause)).await;
        }
    });
    tasks.spawn(async move {
        let mut topics = TopicCollector::new(client);
        loop {
            let begin = tokio::time::Instant::now();
            let visible = visible.borrow().clone();
            let pause = topics.round(&visible, &send).await;
            tokio::time::sleep_until(begin + interval.max(pause)).await;
        }
    });
    (tasks, samples)
}

/// Reads keys on a thread of its own.
fn events() -> mpsc::UnboundedReceiver<io::Result<Event>> {
    let (sender, events) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        loop {
            let event = event::read();
            let is_last = event.is_err();
            if sender.send(event).is_err() || is_last {
                return;
            }
        }
    });
    events
}

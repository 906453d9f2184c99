//! Reports what a command is waiting for: a progress bar on a terminal, otherwise occasional lines on stderr.

use std::fmt::Display;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;

use crate::output::Output;

/// Delay before the first line; shorter waits are not reported.
const FIRST_AFTER: Duration = Duration::from_secs(2);
/// Interval between lines.
const INTERVAL: Duration = Duration::from_secs(5);

/// Progress of consecutive waits.
pub struct Progress<'o> {
    output: &'o Output,
    bar: Option<ProgressBar>,
    max: u64,
    begun: Instant,
    reported: Option<Instant>,
    /// The number of pending slots, and since when it has been the same.
    unchanged: Option<(Option<u64>, Instant)>,
}

impl<'o> Progress<'o> {
    pub fn new(output: &'o Output) -> Self {
        Self { output, bar: None, max: 0, begun: Instant::now(), reported: None, unchanged: None }
    }

    /// Ends the current wait and prints a line.
    pub fn info(&mut self, text: impl Display) {
        self.end();
        self.output.info(text);
    }

    /// Reports the state of the current wait. `goal` completes the phrase "waiting for ...".
    pub fn wait(&mut self, goal: &str, pending: u64) {
        self.report(goal, Some(pending));
    }

    /// Like [`Progress::wait`], for an event that nothing measures.
    pub fn wait_for(&mut self, goal: &str) {
        self.report(goal, None);
    }

    fn report(&mut self, goal: &str, pending: Option<u64>) {
        self.max = self.max.max(pending.unwrap_or_default());
        let now = Instant::now();
        self.unchanged =
            Some(self.unchanged.filter(|(before, _)| *before == pending).unwrap_or((pending, now)));
        if self.output.has_bars() {
            let output = self.output;
            if let Some(other) = self.bar.take_if(|bar| bar.length().is_some() != pending.is_some()) {
                other.finish_and_clear();
            }
            let bar = self.bar.get_or_insert_with(|| match pending {
                Some(_) => output.progress_bar(pending, "slots"),
                None => output.spinner(),
            });
            if let Some(pending) = pending {
                bar.set_length(self.max);
                bar.set_position(self.max - pending);
            }
            bar.set_message(format!("waiting for {goal}"));
            bar.tick();
        } else if is_due(now, self.begun, self.reported) {
            self.reported = Some(now);
            let pending =
                pending.map(|pending| pending_text(pending, self.max, now - self.begun)).unwrap_or_default();
            self.output.info(format_args!("waiting for {goal}{pending}"));
        }
    }

    /// For how long nothing has changed.
    pub fn stalled_for(&self) -> Duration {
        self.unchanged.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }

    /// Ends the current wait.
    pub fn end(&mut self) {
        if let Some(bar) = self.bar.take() {
            bar.finish_and_clear();
        }
        (self.max, self.begun, self.reported, self.unchanged) = (0, Instant::now(), None, None);
    }
}

impl Drop for Progress<'_> {
    fn drop(&mut self) {
        self.end();
    }
}

/// The rest is assumed to take as long for each slot as those that are done.
fn pending_text(pending: u64, total: u64, elapsed: Duration) -> String {
    match (elapsed.as_secs() * pending).checked_div(total - pending).filter(|seconds| *seconds > 0) {
        Some(seconds) => format!(" ({pending} pending, about {seconds} s left)"),
        None => format!(" ({pending} pending)"),
    }
}

fn is_due(now: Instant, begun: Instant, reported: Option<Instant>) -> bool {
    match reported {
        None => now.duration_since(begun) >= FIRST_AFTER,
        Some(reported) => now.duration_since(reported) >= INTERVAL,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_is_shown_once_a_slot_is_done() {
        let texts = [40, 30].map(|pending| pending_text(pending, 40, Duration::from_secs(20)));
        assert_eq!(texts, [" (40 pending)", " (30 pending, about 60 s left)"]);
    }

    #[test]
    fn only_long_waits_are_reported_at_intervals() {
        let begun = Instant::now();
        let after = |seconds| begun + Duration::from_secs(seconds);
        assert!(!is_due(after(1), begun, None));
        assert!(is_due(after(2), begun, None));
        assert!(!is_due(after(6), begun, Some(after(2))));
        assert!(is_due(after(7), begun, Some(after(2))));
    }
}

//! The report of a run: timeline, result and statistics.

use std::path::PathBuf;

use hcube_cli_common::output::{Output, Table, grouped};
use serde::Serialize;

use super::check::Violations;
use super::damage::InjuryCounts;
use super::full_disk::FullDiskCounts;
use super::history::History;
use super::keys::KeysReport;
use super::load_state::LoadResult;
use super::nemesis::{FaultRecord, seconds};
use super::outage;
use super::rollback::RollbackCounts;
use super::transactions::TransactionsReport;

/// One fault in the timeline.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct TimelineEntry {
    event: String,
    from_s: f64,
    until_s: f64,
    /// Longest period without an acknowledgement in any partition.
    longest_gap_ms: u64,
    /// The partition with that period.
    partition: Option<String>,
}

/// Results of a run.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Report {
    passed: bool,
    seed: u64,
    seconds: f64,
    timeline: Vec<TimelineEntry>,
    sent: u64,
    acknowledged: u64,
    unacknowledged: u64,
    readable: u64,
    delivered: u64,
    samples: u64,
    replicas: u64,
    compaction: KeysReport,
    /// `None` without `--transactions`.
    transactions: Option<TransactionsReport>,
    /// `None` without `--damage`.
    damage: Option<InjuryCounts>,
    /// `None` without `--rollback`.
    rollback: Option<RollbackCounts>,
    /// `None` without `--full-disk`.
    full_disk: Option<FullDiskCounts>,
    /// Messages that were compared after the restore. `None` without `--restore`.
    restored: Option<u64>,
    violations: Violations,
    /// Errors other than violated guarantees.
    problems: Vec<String>,
    /// Where data and logs of the peers were kept.
    data_dir: Option<PathBuf>,
}

impl Report {
    pub fn new(
        seed: u64,
        faults: &[FaultRecord],
        published: &LoadResult,
        history: &History,
        compaction: KeysReport,
        violations: Violations,
        problems: Vec<String>,
    ) -> Self {
        let end = published.ended_ms;
        let entry = |fault: &FaultRecord| {
            let (from, until) = (fault.from_ms, fault.until_ms);
            let longest = outage::longest(&published.acks, from, until.max(from + 1), end.max(until));
            TimelineEntry {
                event: fault.description.clone(),
                from_s: seconds(from),
                until_s: seconds(until),
                longest_gap_ms: longest.map_or(0, |outage| outage.ms),
                partition: longest.map(|outage| outage.key.to_string()),
            }
        };
        let quiet = FaultRecord {
            description: "no fault".into(),
            from_ms: published.acks.values().filter_map(|times| times.first()).max().copied().unwrap_or(0),
            until_ms: faults.first().map_or(end, |first| first.from_ms),
        };
        let quiet = Some(&quiet).filter(|quiet| quiet.from_ms < quiet.until_ms);
        let timeline: Vec<TimelineEntry> = quiet.into_iter().chain(faults).map(entry).collect();
        let delivered = history.subscriptions.iter().flat_map(|subscription| subscription.records.values());
        let acknowledged =
            (published.acked.len() + published.plain.values().map(Vec::len).sum::<usize>()) as u64;
        let is_clean = violations.total() == 0 && problems.is_empty();
        Self {
            passed: is_clean && published.unacknowledged == 0 && acknowledged > 0,
            seed,
            seconds: seconds(end),
            timeline,
            sent: published.sent,
            acknowledged,
            unacknowledged: published.unacknowledged,
            readable: history.stored.values().map(|stored| stored.len() as u64).sum(),
            delivered: delivered.map(|records| records.len() as u64).sum(),
            samples: history.samples.len() as u64,
            replicas: history.replicas.values().map(|replicas| replicas.len() as u64).sum(),
            compaction,
            transactions: None,
            damage: None,
            rollback: None,
            full_disk: None,
            restored: None,
            violations,
            problems,
            data_dir: None,
        }
    }

    /// Whether all guarantees held, all records were acknowledged, and no other error occurred.
    pub fn passed(&self) -> bool {
        self.passed
    }

    pub fn with_transactions(self, transactions: Option<TransactionsReport>) -> Self {
        Self { transactions, ..self }
    }

    pub fn with_damage(self, damage: Option<InjuryCounts>) -> Self {
        Self { damage, ..self }
    }

    pub fn with_rollback(self, rollback: Option<RollbackCounts>) -> Self {
        Self { rollback, ..self }
    }

    pub fn with_full_disk(self, full_disk: Option<FullDiskCounts>) -> Self {
        Self { full_disk, ..self }
    }

    pub fn with_restore(mut self, restored: anyhow::Result<u64>) -> Self {
        match restored {
            Ok(messages) => self.restored = Some(messages),
            Err(error) => {
                self.passed = false;
                self.problems.push(format!("restore: {error:#}"));
            }
        }
        self
    }

    /// Sets the directory where data and logs were kept.
    pub fn set_data_dir(&mut self, dir: PathBuf) {
        self.data_dir = Some(dir);
    }

    pub fn print(&self, output: &Output) -> anyhow::Result<()> {
        if output.is_json() {
            return output.json(self);
        }
        output.table(&self.timeline())?;
        output.line(self.compaction_summary().as_bytes())?;
        if let Some(transactions) = &self.transactions {
            output.line(transactions_summary(transactions).as_bytes())?;
        }
        if let Some(damage) = &self.damage {
            output.line(damage.to_string().as_bytes())?;
        }
        if let Some(rollback) = &self.rollback {
            output.line(rollback.to_string().as_bytes())?;
        }
        if let Some(full_disk) = &self.full_disk {
            output.line(full_disk.to_string().as_bytes())?;
        }
        if let Some(messages) = self.restored {
            output.line(format!("restore: {} messages at their offsets", grouped(messages)).as_bytes())?;
        }
        let counts = self.violations.counts().into_iter().filter(|(_, count)| *count > 0);
        for (name, count) in counts {
            output.line(format!("{name}: {}", grouped(count)).as_bytes())?;
        }
        for line in self.violations.examples.iter().chain(&self.problems) {
            output.line(format!("  {line}").as_bytes())?;
        }
        if let Some(dir) = &self.data_dir {
            output.line(format!("data and logs of the peers: {}", dir.display()).as_bytes())?;
        }
        output.line(output.pass_fail(self.passed, &self.summary()).as_bytes())
    }

    /// The result in one line.
    pub fn summary(&self) -> String {
        let Self { acknowledged, unacknowledged, readable, delivered, samples, replicas, violations, .. } =
            self;
        let [acknowledged, unacknowledged, readable, delivered, samples, replicas] =
            [*acknowledged, *unacknowledged, *readable, *delivered, *samples, *replicas].map(grouped);
        format!(
            "{}: {acknowledged} acknowledged, {unacknowledged} not acknowledged, {readable} stored; {} lost, \
             {} duplicated, {} reordered; {delivered} delivered to subscriptions, {samples} sampled; \
             {replicas} replicas compared, {} different; seed {}, {:.1} s",
            if self.passed { "PASSED" } else { "FAILED" },
            violations.lost + violations.skipped,
            violations.duplicated,
            violations.reordered,
            violations.diverged,
            self.seed,
            self.seconds,
        )
    }

    fn compaction_summary(&self) -> String {
        let KeysReport {
            keys, acknowledged, unknown, reads, replicas, removed_messages, removed_keys, ..
        } = self.compaction;
        if let Some(reason) = &self.compaction.skipped {
            return format!("compaction: not checked: {reason}");
        }
        let [keys, acknowledged, unknown, reads, replicas, removed_messages, removed_keys] =
            [keys, acknowledged, unknown, reads, replicas, removed_messages, removed_keys].map(grouped);
        format!(
            "compaction: {acknowledged} writes to {keys} keys acknowledged, {unknown} unknown; {reads} reads by key; \
             {replicas} replicas compared; {removed_messages} messages and {removed_keys} deleted keys removed"
        )
    }

    fn timeline(&self) -> Table {
        let mut table = Table::new(["from", "until", "fault", "longest outage", "partition"]);
        for line in &self.timeline {
            table.row([
                format!("{:.1} s", line.from_s),
                format!("{:.1} s", line.until_s),
                line.event.clone(),
                format!("{} ms", grouped(line.longest_gap_ms)),
                line.partition.clone().unwrap_or_default(),
            ]);
        }
        table
    }
}

fn transactions_summary(report: &TransactionsReport) -> String {
    let [committed, aborted, unknown] = [report.committed, report.aborted, report.unknown].map(grouped);
    let [repeated, dropped] = [report.repeated_requests, report.dropped_requests].map(grouped);
    let kafka = match [report.kafka_committed, report.kafka_aborted, report.kafka_abandoned] {
        [0, 0, 0] => String::new(),
        [committed, aborted, abandoned] => {
            format!(" (Kafka: {committed} committed, {aborted} aborted, {abandoned} abandoned)")
        }
    };
    format!(
        "transactions: {committed} committed, {aborted} aborted, {unknown} unknown{kafka}; {repeated} requests repeated, \
         {dropped} dropped; {} readers and replicas compared in {:.1} s",
        report.readers,
        seconds(report.check_ms),
    )
}

#[cfg(test)]
mod tests {
    use hcube_cli_common::output::Format;
    use hcube_cli_common::output::captured::Captured;

    use super::super::history::{AckedRecord, PartitionKey, RecordId};
    use super::*;

    fn report(violations: Violations, problems: Vec<String>, unacknowledged: u64) -> Report {
        let key = PartitionKey { topic: 0, partition: 3 };
        let acked = vec![AckedRecord { id: RecordId { producer: 0, number: 0 }, key, offset: Some(0) }];
        let acks = outage::Acks::from([(key, vec![10, 20, 30, 900, 910])]);
        let published =
            LoadResult { sent: 1, acked, acks, unacknowledged, ended_ms: 1000, ..LoadResult::default() };
        let kill = FaultRecord { description: "kill 01".into(), from_ms: 100, until_ms: 950 };
        Report::new(7, &[kill], &published, &History::default(), KeysReport::default(), violations, problems)
    }

    #[test]
    fn a_run_passes_without_violations_problems_or_unacknowledged_records() {
        let passed = report(Violations::default(), Vec::new(), 0);
        assert!(passed.passed() && passed.summary().starts_with("PASSED: 1 acknowledged, 0 not"));
        for (violations, problems, unacknowledged) in [
            (Violations { lost: 1, ..Violations::default() }, Vec::new(), 0),
            (Violations::default(), vec!["a peer did not restart".to_owned()], 0),
            (Violations::default(), Vec::new(), 1),
        ] {
            assert!(!report(violations, problems, unacknowledged).passed());
        }
    }

    #[test]
    fn the_timeline_shows_the_longest_outage_of_each_fault() {
        let captured = Captured::default();
        report(Violations::default(), Vec::new(), 0).print(&captured.output(Format::Table)).unwrap();
        let text = captured.text();
        assert!(text.contains("kill 01") && text.contains("800 ms"), "{text}");
        assert!(text.contains("topic 0 partition 3"), "{text}");
    }

    #[test]
    fn a_run_without_compaction_passes_and_says_why() {
        let mut report = report(Violations::default(), Vec::new(), 0);
        report.compaction.skipped = Some("the reason".to_owned());
        let captured = Captured::default();
        report.print(&captured.output(Format::Table)).unwrap();
        assert!(report.passed() && captured.text().contains("the reason"), "{}", captured.text());
    }

    #[test]
    fn json_has_all_results() {
        let captured = Captured::default();
        report(Violations { lost: 2, ..Violations::default() }, Vec::new(), 0)
            .print(&captured.output(Format::Json))
            .unwrap();
        let json: serde_json::Value = serde_json::from_str(&captured.text()).unwrap();
        assert_eq!((&json["passed"], &json["violations"]["lost"]), (&false.into(), &2.into()));
        assert_eq!(json["timeline"][1]["longest_gap_ms"], 800);
    }
}

//! Performance goals of hcube, mostly relative to the other systems in the same run.

use crate::figures::{Better, METRICS, Results};

/// A goal for one metric.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Goal {
    /// hcube's value divided by that of a system. A minimum if more is better, otherwise a maximum.
    Ratio(&'static str, f64),
    /// hcube's own value.
    Absolute(f64),
}

const SYNC: &str = "nats-sync";
const NATS: &str = "nats-default";
const KAFKA: &str = "kafka-default";

pub fn of(metric: &str) -> Vec<Goal> {
    use Goal::{Absolute, Ratio};
    let three = |sync, nats, kafka| vec![Ratio(SYNC, sync), Ratio(NATS, nats), Ratio(KAFKA, kafka)];
    match metric {
        "w1" => three(1.5, 0.9, 1.0),
        "w2" => three(3.0, 1.3, 2.5),
        // Lower than all others.
        "w2-p99" => {
            ["nats-sync", "nats-default", "kafka-sync", "kafka-default"].map(|name| Ratio(name, 1.0)).to_vec()
        }
        "w3-256" => three(5.0, 4.0, 1.3),
        "w3-1k" => three(3.0, 2.0, 2.0),
        "w3-16k" => three(1.5, 1.0, 1.5),
        "w4" => three(4.0, 2.0, 2.0),
        "w5" => three(5.0, 5.0, 1.3),
        "w6" => three(3.0, 3.0, 3.0),
        "w6-p99" => three(1.0, 1.0, 1.0),
        "w7-gap" => three(0.25, 0.25, 0.5),
        "w7-missing" | "w7-twice" => vec![Absolute(0.0)],
        "w8-loaded" => three(1.0, 1.0, 0.25),
        "w8-idle" => vec![Absolute(15.0)],
        "w8-cpu" => vec![Absolute(1.0)],
        "w9-all" => vec![Absolute(0.5)],
        "w9-one" => vec![Absolute(0.9)],
        "w12" => vec![Ratio(KAFKA, 1.0)],
        "w10-1" | "w10-8" | "w10-32" => vec![Ratio(SYNC, 1.0), Ratio(NATS, 1.0)],
        "w10-1x100" | "w10-8x100" | "w10-32x100" => vec![Ratio(SYNC, 2.0), Ratio(NATS, 2.0)],
        _ => Vec::new(),
    }
}

/// Result of a goal in this run.
#[derive(Debug, Clone, PartialEq, serde::Serialize)]
pub struct GoalResult {
    pub metric: String,
    /// The other system, `None` for an absolute goal.
    pub against: Option<String>,
    /// The goal.
    pub wanted: f64,
    /// The ratio or hcube's value, `None` if a part of it was not measured.
    pub measured: Option<f64>,
    /// `None` if it was not measured.
    pub met: Option<bool>,
}

pub fn judge(results: &Results) -> Vec<GoalResult> {
    let mut results_of_goals = Vec::new();
    for metric in METRICS {
        let figure = |system: &str| results.spread(system, metric.name).map(|spread| spread.median);
        for goal in of(metric.name) {
            let (against, wanted, measured) = match goal {
                Goal::Absolute(wanted) => (None, wanted, figure("hcube")),
                Goal::Ratio(system, wanted) => {
                    let ratio = figure("hcube").zip(figure(system)).map(|(ours, theirs)| ours / theirs);
                    (Some(system.to_owned()), wanted, ratio)
                }
            };
            let met = measured.map(|measured| match metric.better {
                Better::More => measured >= wanted,
                Better::Less => measured <= wanted,
            });
            results_of_goals.push(GoalResult {
                metric: metric.name.to_owned(),
                against,
                wanted,
                measured,
                met,
            });
        }
    }
    results_of_goals.extend(same_client(results));
    // The only goal for plain HTTP.
    let http = results.spread("hcube-http", "w2").zip(results.spread(KAFKA, "w2"));
    let measured = http.map(|(ours, theirs)| ours.median / theirs.median);
    results_of_goals.push(GoalResult {
        metric: "w2 by plain HTTP".into(),
        against: Some(KAFKA.into()),
        wanted: 1.0,
        measured,
        met: measured.map(|measured| measured >= 1.0),
    });
    results_of_goals.push(ordered(results));
    results_of_goals.push(relief(results));
    results_of_goals
}

/// The goals with Kafka's client, over the figures of Kafka.
fn same_client(results: &Results) -> Vec<GoalResult> {
    let median = |system: &str, metric: &str| results.spread(system, metric).map(|spread| spread.median);
    let result = |metric: &str, wanted: f64, ours: &str, theirs: &str| {
        let measured = median(ours, metric).zip(median(theirs, metric)).map(|(ours, theirs)| ours / theirs);
        let is_rate =
            METRICS.iter().any(|known| known.name == metric && matches!(known.better, Better::More));
        let met = measured.map(|measured| if is_rate { measured >= wanted } else { measured <= wanted });
        let metric = format!("{metric} by Kafka's client");
        GoalResult { metric, against: Some(theirs.into()), wanted, measured, met }
    };
    let goals = [
        ("w1", 1.5),
        ("w2", 1.5),
        ("w3-256", 1.5),
        ("w3-1k", 1.5),
        ("w3-16k", 1.5),
        ("w4", 1.5),
        ("w5-cpu", 1.3),
        ("w6-cpu", 0.3),
        ("w2-p99", 0.5),
    ];
    let mut all = goals.map(|(metric, wanted)| result(metric, wanted, "hcube-kafka", KAFKA)).to_vec();
    all.push(result("w5-cpu", 0.5, "hcube-kafka-tls", "kafka-tls"));
    all
}

/// With one busy topic, the busiest of seven peers should need 1.8 times less CPU time than the busiest of three.
fn relief(results: &Results) -> GoalResult {
    let measured = results.spread("hcube-kafka", "w13-relief").map(|spread| spread.median);
    let met = measured.map(|measured| measured >= 1.8);
    GoalResult { metric: "w13-relief by Kafka's client".into(), against: None, wanted: 1.8, measured, met }
}

/// An ordered consumer group should reach 70 % of a plain consumer.
fn ordered(results: &Results) -> GoalResult {
    let rate = |metric| results.spread("hcube", metric).map(|spread| spread.median);
    let measured = rate("w10-ordered").zip(rate("w5")).map(|(group, plain)| group / plain);
    let met = measured.map(|measured| measured >= 0.7);
    GoalResult { metric: "w10-ordered over w5".into(), against: None, wanted: 0.7, measured, met }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goals_are_of_metrics_that_exist_and_of_measured_figures() {
        let mut results = Results::default();
        results.add("hcube", "w1", 1500.0);
        results.add("nats-sync", "w1", 1000.0);
        let results_of_goals = judge(&results);
        let w1 = |against: &str| {
            let mut all = results_of_goals.iter().filter(|result| result.metric == "w1");
            all.find(|result| result.against.as_deref() == Some(against)).unwrap()
        };
        assert_eq!((w1("nats-sync").measured, w1("nats-sync").met), (Some(1.5), Some(true)));
        assert_eq!((w1("kafka-default").measured, w1("kafka-default").met), (None, None));
    }
}

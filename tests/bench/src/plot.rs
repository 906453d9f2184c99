//! The plot of `docs/benchmarks.md`: how many times better hcube is than Kafka, with the same client.

use crate::figures::{Better, METRICS, Results, Spread};

const PLAIN: [&str; 2] = ["hcube-kafka", "kafka-default"];
const TLS: [&str; 2] = ["hcube-kafka-tls", "kafka-tls"];
/// Title, metric and systems.
const ROWS: [(&str, &str, [&str; 2]); 10] = [
    ("rate: one message in flight", "w1", PLAIN),
    ("rate: 64 messages in flight", "w2", PLAIN),
    ("rate: batches of 256-byte messages", "w3-256", PLAIN),
    ("rate: batches of 1 KiB messages", "w3-1k", PLAIN),
    ("rate: one consumer", "w5", PLAIN),
    ("rate: 50 consumers", "w6", PLAIN),
    ("CPU time: batches of 256-byte messages", "w3-256-cpu", PLAIN),
    ("CPU time: one consumer", "w5-cpu", PLAIN),
    ("CPU time: one consumer, with TLS", "w5-cpu", TLS),
    ("CPU time: 50 consumers", "w6-cpu", PLAIN),
];
const TICKS: [f64; 6] = [0.25, 0.5, 1.0, 2.0, 4.0, 8.0];
const TOP: usize = 44;
const ROW_HEIGHT: usize = 28;
const BOTTOM: usize = TOP + ROWS.len() * ROW_HEIGHT;

/// `None` unless all rows were measured.
pub fn svg(results: &Results) -> Option<String> {
    let height = BOTTOM + 36;
    let mut lines = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="800" height="{height}" font-family="sans-serif" font-size="14">"#
        ),
        r#"<rect width="100%" height="100%" rx="6" fill="white"/>"#.to_owned(),
        text(position(1.0) - 10.0, TOP - 14, "end", "← Kafka is better"),
        text(position(1.0) + 10.0, TOP - 14, "start", "hcube is better →"),
    ];
    for tick in TICKS {
        let (x, color) = (position(tick), if tick == 1.0 { "black" } else { "gainsboro" });
        lines.push(format!(r#"<path d="M{x} {TOP}V{BOTTOM}" stroke="{color}"/>"#));
        lines.push(text(x, BOTTOM + 20, "middle", &format!("{tick}×")));
    }
    for (row, (title, metric, systems)) in ROWS.into_iter().enumerate() {
        let ratio = advantage(results, metric, systems)?;
        let [min, x, max] = [ratio.min, ratio.median, ratio.max].map(position);
        let y = TOP + row * ROW_HEIGHT + ROW_HEIGHT / 2;
        let color = if ratio.median < 1.0 { "chocolate" } else { "steelblue" };
        lines.push(text(16.0, y + 5, "start", title));
        lines.push(format!(r#"<path d="M{min} {y}H{max}" stroke="{color}" stroke-width="2"/>"#));
        lines.push(format!(r#"<circle cx="{x}" cy="{y}" r="5" fill="{color}"/>"#));
    }
    Some(lines.join("\n") + "\n</svg>\n")
}

/// The ratio of the medians, and that of the worst and of the best pair of rounds.
fn advantage(results: &Results, metric: &str, systems: [&str; 2]) -> Option<Spread> {
    let [ours, theirs] = systems.map(|system| results.spread(system, metric));
    let (above, below) = match METRICS.iter().find(|known| known.name == metric)?.better {
        Better::More => (ours?, theirs?),
        Better::Less => (theirs?, ours?),
    };
    Spread::of(&[above.min / below.max, above.median / below.median, above.max / below.min])
}

/// On a logarithmic axis.
fn position(ratio: f64) -> f64 {
    (510.0 + 80.0 * ratio.log2()).round()
}

fn text(x: f64, y: usize, anchor: &str, words: &str) -> String {
    format!(r#"<text x="{x}" y="{y}" text-anchor="{anchor}">{words}</text>"#)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_higher_rate_is_better_and_more_cpu_time_is_worse() {
        let mut results = Results::default();
        for (_, metric, [ours, theirs]) in ROWS {
            assert_eq!(svg(&results), None);
            results.add(ours, metric, 4.0);
            results.add(theirs, metric, 2.0);
        }
        let plot = svg(&results).unwrap();
        let dots_at = |ratio| plot.matches(&format!(r#"cx="{}""#, position(ratio))).count();
        assert_eq!((dots_at(2.0), dots_at(0.5)), (6, 4));
    }
}

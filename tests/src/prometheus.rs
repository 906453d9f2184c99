//! Evaluates queries and the shipped alert rules with promtool, on the metrics of real peers.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::http::{self, HttpResponse};
use crate::program::run;
use crate::wait::seconds;

/// The value of each series of all peers, with the labels of `docs/servers.md`.
#[derive(Debug, Clone)]
pub struct Scrape(BTreeMap<String, String>);

impl Scrape {
    /// The label `pod` is the index of the endpoint.
    #[must_use]
    pub fn of(endpoints: &[String]) -> Self {
        let client = http::client();
        let mut series = BTreeMap::new();
        for (pod, endpoint) in endpoints.iter().enumerate() {
            let target =
                format!(r#"job="hcube",instance="{pod}",pod="{pod}",namespace="test",hypercube="main""#);
            let request = client.get(format!("{endpoint}/metrics")).timeout(seconds(6));
            let text = HttpResponse::of(&client, request).ok().map(|response| response.expect(200).text());
            series.insert(format!("up{{{target}}}"), u8::from(text.is_some()).to_string());
            for line in text.iter().flat_map(|text| text.lines()).filter(|line| !line.starts_with('#')) {
                let (name, value) = line.rsplit_once(' ').expect("a sample has a value");
                let (name, labels) = name.split_once('{').unwrap_or((name, "}"));
                assert!(
                    series.insert(format!("{name}{{{target},{labels}"), value.into()).is_none(),
                    "twice: {line}"
                );
            }
        }
        Self(series)
    }
}

/// A file of `charts/hcube/files`.
#[must_use]
pub fn chart_file(name: &str) -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR");
    Path::new(&package).join("../charts/hcube/files").join(name)
}

/// Checks that no query has a result at the end of a history, in which each scrape lasts for some minutes.
///
/// # Errors
/// The output of promtool, with the results.
pub fn check_empty(history: &[(&Scrape, u32)], queries: &[String]) -> Result<(), String> {
    let rules = chart_file("alerts.yaml");
    let used = std::fs::read_to_string(&rules).expect("the rules exist") + &queries.concat();
    let is_used = |series: &&String| series.split('{').next().is_some_and(|name| used.contains(name));
    let names: BTreeSet<&String> =
        history.iter().flat_map(|(scrape, _)| scrape.0.keys()).filter(is_used).collect();
    let input = |series: &String| {
        let values = history.iter().flat_map(|(scrape, minutes)| {
            (0..*minutes).map(|_| scrape.0.get(series).map_or("stale", String::as_str))
        });
        json!({ "series": series, "values": values.collect::<Vec<_>>().join(" ") })
    };
    let end = format!("{}m", history.iter().map(|(_, minutes)| minutes).sum::<u32>() - 1);
    let test = json!({
        "interval": "1m",
        "input_series": names.into_iter().map(input).collect::<Value>(),
        "promql_expr_test": queries.iter().map(|query| json!({ "expr": query, "eval_time": end })).collect::<Value>(),
    });
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, json!({ "rule_files": [rules], "tests": [test] }).to_string())
        .expect("it is writable");
    let mut command = Command::new("promtool");
    command.args(["test", "rules"]).arg(file.path());
    let output = run(command);
    if output.code == Some(0) { Ok(()) } else { Err(output.to_string()) }
}

//! Compares `hcube doctor` and the alerts with a row of the table.

use std::collections::BTreeSet;
use std::time::Instant;

use hcube_tests::program::{run, with_peers};
use hcube_tests::prometheus::{Scrape, check_empty};
use hcube_tests::seconds;
use serde_json::Value;

/// How long a fault lasts for Prometheus, and the time after it.
const FAULT_MINUTES: u32 = 20;
const HEALED_MINUTES: u32 = 5;

#[derive(Clone, Copy)]
pub struct Expected {
    pub findings: &'static [&'static str],
    pub alerts: &'static [&'static str],
}

pub const HEALTHY: Expected = Expected { findings: &[], alerts: &[] };

impl Expected {
    /// Checks the state before, during and after a fault. `heal` gets the result of `inject`.
    pub fn around<T>(self, endpoints: &[String], inject: impl FnOnce() -> T, heal: impl FnOnce(T)) {
        let before = HEALTHY.wait(endpoints, &[], HEALED_MINUTES);
        let fault = inject();
        let during = self.wait(endpoints, &[(&before, HEALED_MINUTES)], FAULT_MINUTES);
        heal(fault);
        HEALTHY.wait(endpoints, &[(&during, FAULT_MINUTES)], HEALED_MINUTES);
    }

    fn wait(self, endpoints: &[String], past: &[(&Scrape, u32)], minutes: u32) -> Scrape {
        retry(|| self.check_doctor(endpoints));
        retry(|| {
            let scrape = Scrape::of(endpoints);
            check_empty(&[past, &[(&scrape, minutes)]].concat(), &self.queries()).map(|()| scrape)
        })
    }

    pub fn check_doctor(self, endpoints: &[String]) -> Result<(), String> {
        let output = run(with_peers(endpoints, &["doctor", "-o", "json"]));
        let diagnosis: Value = serde_json::from_str(&output.stdout).unwrap();
        let name = |finding: &Value| {
            let peers = finding["peers"].as_array().into_iter().flatten();
            let words = [finding.get("cause").unwrap_or(&finding["check"])].into_iter().chain(peers);
            words.filter_map(Value::as_str).collect::<Vec<_>>().join(" ")
        };
        let all = diagnosis["findings"].as_array().unwrap().iter();
        let found: BTreeSet<String> =
            all.filter(|it| it["ok"] == false || it["cause"].is_string()).map(name).collect();
        if found == self.findings.iter().map(ToString::to_string).collect() {
            Ok(())
        } else {
            Err(format!("expected {:?}, found {found:?}: {output}", self.findings))
        }
    }

    /// Queries for the alerts that are missing, and for all others.
    fn queries(self) -> Vec<String> {
        let selectors = self.alerts.iter().map(|alert| {
            let (name, labels) = alert.split_once(' ').unwrap_or((alert, ""));
            format!("ALERTS{{alertstate='firing',alertname='Hypercube{name}',{labels}}}")
        });
        let others = selectors.clone().fold("ALERTS".to_owned(), |all, one| format!("{all} unless {one}"));
        selectors.map(|one| format!("absent({one})")).chain([others]).collect()
    }
}

/// Unlike `eventually`, it shows the last failure.
pub fn retry<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(done) => return done,
            Err(failure) => assert!(began.elapsed() < seconds(180), "{failure}"),
        }
        std::thread::sleep(seconds(1));
    }
}

//! A namespace for one test. It is deleted at the end; if the test failed, its objects and logs are printed first.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::kubectl::{file, kubectl};
use super::{api, operator};
use crate::program::CommandOutput;

/// Pause between two attempts.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Lines printed of each log.
const TAIL: usize = 60;

#[derive(Debug)]
pub struct Namespace {
    pub name: String,
    began: Instant,
}

impl Namespace {
    /// For a test that can run beside others.
    #[track_caller]
    pub fn shared(scenario: &str) -> Self {
        Self::make(scenario)
    }

    /// For a test that disturbs nodes, the API server or the operator.
    #[track_caller]
    pub fn exclusive(scenario: &str) -> Self {
        let group = std::env::var("NEXTEST_TEST_GROUP").unwrap_or_default();
        assert_eq!(group, "alone", "add this test to the group `alone` in .config/nextest.toml");
        Self::make(scenario)
    }

    /// Another namespace for the same test.
    #[track_caller]
    pub fn sibling(&self, suffix: &str) -> Self {
        Self::make(&format!("{}-{suffix}", self.name))
    }

    #[track_caller]
    fn make(name: &str) -> Self {
        // Remove what an interrupted run may have left.
        let _ = kubectl(&["delete", "namespace", name, "--ignore-not-found", "--timeout=120s"]).ok();
        let namespace = Self { name: name.to_owned(), began: Instant::now() };
        let labels = json!({
            "pod-security.kubernetes.io/enforce": "restricted",
            "pod-security.kubernetes.io/warn": "restricted",
            "hcube-tests": "scenario",
        });
        let made = json!({
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": { "name": name, "labels": labels },
        });
        let manifest = file(&[made]);
        let path = manifest.path().to_string_lossy().into_owned();
        let _ = kubectl(&["apply", "-f", &path]).ok();
        namespace
    }

    /// Runs kubectl in this namespace.
    #[track_caller]
    pub fn kubectl(&self, arguments: &[&str]) -> CommandOutput {
        let mut all = vec!["--namespace", self.name.as_str()];
        all.extend(arguments);
        kubectl(&all)
    }

    /// Applies objects and returns kubectl's result.
    #[track_caller]
    pub fn try_apply(&self, objects: &[Value]) -> CommandOutput {
        let manifest = file(objects);
        self.kubectl(&["apply", "-f", &manifest.path().to_string_lossy()])
    }

    /// Applies objects. Panics on errors and warnings.
    #[track_caller]
    pub fn apply(&self, objects: &[Value]) {
        let output = self.try_apply(objects).expect_code(0);
        assert!(!output.stderr.contains("Warning"), "{output}");
    }

    /// An object, `None` if it does not exist or the API server does not respond.
    pub fn get(&self, kind: &str, name: &str) -> Option<Value> {
        api::object(&format!("{}/{name}", api::path(Some(&self.name), kind)))
    }

    #[track_caller]
    pub fn list(&self, kind: &str) -> Vec<Value> {
        let list = api::list(&api::path(Some(&self.name), kind), "");
        list.unwrap_or_else(|| panic!("no list of {kind} in {}", self.name))
    }

    /// Waits until an object satisfies a predicate. Panics with the object on timeout.
    #[track_caller]
    pub fn wait_until(
        &self,
        kind: &str,
        name: &str,
        what: &str,
        timeout: Duration,
        is_so: impl Fn(&Value) -> bool,
    ) -> Value {
        let began = Instant::now();
        loop {
            let object = self.get(kind, name);
            if let Some(object) = object.filter(|object| is_so(object)) {
                return object;
            }
            if began.elapsed() >= timeout {
                let shown = self.kubectl(&["get", kind, name, "-o", "yaml"]);
                panic!("not within {timeout:?}: {kind}/{name} {what}: {shown}");
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    #[track_caller]
    pub fn wait_gone(&self, kind: &str, name: &str, timeout: Duration) {
        let began = Instant::now();
        loop {
            let found = api::read(&format!("{}/{name}", api::path(Some(&self.name), kind)));
            if found == Ok(None) {
                return;
            }
            assert!(began.elapsed() < timeout, "{kind}/{name} is still there after {timeout:?}: {found:?}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits for an Event about an object and returns its note.
    #[track_caller]
    pub fn wait_event(&self, about: &str, reason: &str, timeout: Duration) -> String {
        let began = Instant::now();
        loop {
            let events = api::list(&api::path(Some(&self.name), "event"), "").unwrap_or_default();
            let is_it = |event: &&Value| event["reason"] == reason && event["regarding"]["name"] == about;
            if let Some(event) = events.iter().find(is_it) {
                return event["note"].as_str().unwrap_or_default().to_owned();
            }
            let reasons: Vec<&Value> = events.iter().map(|event| &event["reason"]).collect();
            assert!(began.elapsed() < timeout, "no Event {reason} about {about}: {reasons:?}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Objects, events and logs of this namespace.
    fn show(&self) -> String {
        let mut shown = format!("==== namespace {}, {:?} old\n", self.name, self.began.elapsed());
        let mut add = |what: &str, output: &CommandOutput| {
            shown.push_str(&format!("---- {what}\n{}{}\n", output.stdout, output.stderr));
        };
        let ours = "hypercubes,hypercubetopics,hypercubegrants";
        let kinds = format!("{ours},statefulsets,pods,persistentvolumeclaims,poddisruptionbudgets");
        add("objects", &self.kubectl(&["get", &kinds, "-o", "wide"]));
        add("resources", &self.kubectl(&["get", ours, "-o", "yaml"]));
        add("events", &self.kubectl(&["events"]));
        for pod in api::list(&api::path(Some(&self.name), "pod"), "").unwrap_or_default() {
            let name = pod["metadata"]["name"].as_str().unwrap_or_default();
            let tail = format!("--tail={TAIL}");
            add(&format!("log of {name}"), &self.kubectl(&["logs", name, &tail]));
            let restarts = pod["status"]["containerStatuses"][0]["restartCount"].as_u64().unwrap_or(0);
            if restarts > 0 {
                add(&format!("earlier log of {name}"), &self.kubectl(&["logs", name, "--previous", &tail]));
            }
        }
        add("operator", &operator::log(self.began.elapsed(), &self.name));
        shown
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // The test harness only captures output of the print macros.
            shout(&self.show());
        }
        let _ = kubectl(&["delete", "namespace", &self.name, "--ignore-not-found", "--wait=false"]);
    }
}

#[allow(clippy::print_stderr, reason = "a failure explains itself")]
fn shout(text: &str) {
    eprintln!("{text}");
}

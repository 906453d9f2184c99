//! A pod that publishes until the test ends it.

use std::io::Write as _;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::Value;

use super::Hypercube;
use crate::history::value;
use crate::wait::{eventually, seconds};

/// Name of the pod, and of the publisher in the values of its messages.
const NAME: &str = "publisher";
/// Pause between two messages.
const PAUSE: Duration = Duration::from_millis(50);

/// `hcube publish` in a client pod. It reads its messages from stdin, which `kubectl attach` forwards.
#[derive(Debug)]
pub struct PodPublisher<'h> {
    hypercube: &'h Hypercube<'h>,
    topic: String,
    attached: Child,
    done: Arc<AtomicBool>,
    /// Returns the number of messages.
    writer: JoinHandle<u64>,
}

impl<'h> PodPublisher<'h> {
    /// Starts to publish to a topic with one partition, and waits for the first message.
    #[track_caller]
    pub fn start(hypercube: &'h Hypercube<'h>, topic: &str) -> Self {
        let mut pod = hypercube.client_pod(NAME, &[&["publish", topic]]);
        // `stdinOnce` ends the input when kubectl disconnects.
        for field in ["stdin", "stdinOnce"] {
            pod["spec"]["containers"][0][field] = Value::Bool(true);
        }
        hypercube.namespace.apply(&[pod]);
        // `kubectl attach` fails for a container that has not started.
        let is_running = |pod: &Value| pod["status"]["phase"] == "Running";
        let _ = hypercube.namespace.wait_until("pod", NAME, "is running", seconds(60), is_running);
        let mut kubectl = Command::new("kubectl");
        kubectl.args(["--namespace", &hypercube.namespace.name, "attach", NAME, "--stdin", "--quiet"]);
        kubectl.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut attached = kubectl.spawn().expect("kubectl starts");
        let mut stdin = attached.stdin.take().expect("stdin is piped");
        let done = Arc::new(AtomicBool::new(false));
        let is_done = Arc::clone(&done);
        let writer = std::thread::spawn(move || {
            let mut count = 0;
            // A failed write means that the pod has ended.
            while !is_done.load(Ordering::Relaxed) && writeln!(stdin, "{}", value(NAME, count)).is_ok() {
                count += 1;
                std::thread::sleep(PAUSE);
            }
            count
        });
        let publisher = Self { hypercube, topic: topic.to_owned(), attached, done, writer };
        eventually("a message of the pod", seconds(60), || (publisher.stored() > 0).then_some(()));
        publisher
    }

    /// Number of stored messages.
    fn stored(&self) -> u64 {
        let described = self.hypercube.topic(&self.topic).expect("the topic exists");
        described["partitions"][0]["high_watermark"].as_u64().unwrap_or_default()
    }

    /// Ends the input. Asserts that each message was acknowledged, and that all are stored once and in order.
    #[track_caller]
    pub fn finish(mut self) {
        self.done.store(true, Ordering::Relaxed);
        let count = self.writer.join().expect("the writer does not panic");
        let _ = self.attached.wait().expect("kubectl was started");
        for output in self.hypercube.namespace.outputs_of_pod(NAME) {
            let _ = output.ok();
        }
        let stored = self.hypercube.check(&self.topic, 1, &[], &[0, 1, 2]);
        assert_eq!(stored[&0].len() as u64, count, "not all messages of the pod are stored");
    }
}

//! `hcube bench --pods`.

use hcube_tests::kubernetes::{Hypercube, Namespace, spec};
use hcube_tests::program::RunningCommand;
use hcube_tests::{eventually, seconds};
use rustix::process::{Pid, Signal, kill_process};

/// The names of the Jobs and pods of benchmarks.
fn objects(namespace: &Namespace) -> String {
    namespace.kubectl(&["get", "jobs,pods", "--selector", "hcube.dev/bench", "--output", "name"]).ok()
}

/// Whether the hypercube has a topic of a benchmark.
fn has_topics(demo: &Hypercube<'_>) -> bool {
    demo.hcube(&["topic", "list"]).ok().contains("hcube-bench-")
}

#[test]
fn a_benchmark_from_pods_leaves_nothing_also_after_ctrl_c() {
    let namespace = Namespace::shared("hct-bench");
    let demo = Hypercube::apply(&namespace, "demo", &spec(3), 3);
    let start = |options: &[&str]| {
        let arguments = [&["bench", "--pods", "2", "--clients", "1"], options].concat();
        RunningCommand::start(demo.port_forward_command(&arguments))
    };
    let assert_nothing_is_left = || {
        assert_eq!(objects(&namespace), "");
        // The peer that responds may learn of the deletion a moment later.
        eventually("no topic of the benchmark", seconds(10), || (!has_topics(&demo)).then_some(()));
    };

    let report = start(&["--duration", "1s", "--output", "json"]).finish(seconds(300)).json();
    let rows = report["rows"].as_array().cloned().unwrap_or_default();
    assert_eq!(rows.len(), 3, "{report}");
    for row in &rows {
        assert!(row["clients"] == 2 && row["count"].as_u64() >= Some(2), "{row}");
        assert!(row["threads"][0]["peer"].is_string(), "{row}");
    }
    assert_nothing_is_left();

    let mut running = start(&["--duration", "10m"]);
    eventually("the topics of the benchmark", seconds(180), || {
        (!running.is_running() || has_topics(&demo)).then_some(())
    });
    // The child has not been reaped while it runs, so the ID is still its own.
    if running.is_running() {
        let pid = i32::try_from(running.id()).ok().and_then(Pid::from_raw).expect("a process ID is positive");
        kill_process(pid, Signal::INT).expect("the command is a child of this process");
    }
    let interrupted = running.finish(seconds(120)).expect_code(1);
    assert!(interrupted.stderr.contains("interrupted"), "{interrupted}");
    assert_nothing_is_left();
}

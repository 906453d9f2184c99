//! What `tests/run` selects, and the builds that clones share. The scripts run in a small repository of their own.

use std::process::Command;

use hcube_tests::{CommandOutput, program, readme};
use tempfile::TempDir;

/// Has the repository `first`, with the scripts and one commit, and a cache.
struct Machine(TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempfile::tempdir().unwrap());
        std::fs::create_dir_all(machine.0.path().join("first/tests")).unwrap();
        machine.ok(r#"cp "$ROOT"/tests/{run,*.sh,parts.txt} tests; touch Cargo.lock; git init -q; commit"#);
        machine
    }

    fn run(&self, script: &str) -> CommandOutput {
        let commit = "commit() { git add -A; git -c user.name=test -c user.email=test commit -qm change; }";
        let mut bash = Command::new("bash");
        bash.args(["-euo", "pipefail", "-c", &format!("{commit}; {script}")]);
        bash.current_dir(self.0.path().join("first")).env("ROOT", readme::root());
        bash.env("HCUBE_CACHE", self.0.path().join("cache"));
        for name in ["CARGO_TARGET_DIR", "HCUBE_BASE", "HCUBE_FIFTH"] {
            bash.env_remove(name);
        }
        program::run(bash)
    }

    fn ok(&self, script: &str) -> String {
        self.run(script).ok()
    }
}

fn selected(listed: &str) -> Vec<&str> {
    listed.lines().filter_map(|line| line.strip_prefix("Selected: ")?.split(" (").next()).collect()
}

#[test]
fn the_five_fifths_have_each_part_once_and_name_what_they_leave_out() {
    let machine = Machine::new();
    let listed = machine.ok("for fifth in 1 2 3 4 5; do HCUBE_FIFTH=$fifth tests/run --list; done");
    let parts = machine.ok("awk '$3 ~ /^[1-5]$/ { print $1, $2 }' tests/parts.txt | LC_ALL=C sort");
    let mut all = selected(&listed);
    all.sort_unstable();
    assert_eq!(all, parts.lines().collect::<Vec<_>>());
    let count = |start: &str, word: &str| {
        listed.lines().filter(|line| line.starts_with(start) && line.contains(word)).count()
    };
    assert_eq!(count("Stages: ", "kubernetes"), 5);
    assert_eq!(count("Left out of kubernetes", "readme"), 0);
    assert_eq!(count("Left out of kubernetes", "topics::"), 4);
    assert_eq!(count("Stages left out", "console"), 4);
    let everything = machine.ok("tests/run --all --list");
    assert_eq!(everything.lines().skip(1).collect::<Vec<_>>(), ["Stages left out: none"]);
}

#[test]
fn a_change_selects_the_parts_that_it_reaches() {
    for (path, part) in [
        ("operator/src/topics/plan.rs", "kubernetes topics::"),
        ("operator/src/plan/volumes.rs", "minikube all"),
        ("node/console/a new file.js", "console all"),
        ("node/src/kafka/fetch/read.rs", "processes kafka_clients::"),
        ("tests/kafka/run", "processes kafka_clients::"),
        ("tests/tests/processes/servers.rs", "processes servers::"),
    ] {
        let listed = Machine::new().ok(&format!("install -D /dev/null '{path}'; tests/run --changed --list"));
        assert!(selected(&listed).contains(&part), "{path}: {listed}");
        assert!(!selected(&listed).contains(&"packages all"), "{path}: {listed}");
    }
}

#[test]
fn changes_count_until_a_whole_run_has_passed() {
    let machine = Machine::new();
    let stages = r#"for name in ${stages[@]}; do eval "stage_$name() { [[ \${FAILS:-} != $name ]]; }"; done"#;
    machine.ok(&format!("echo '{stages}' >>tests/stages.sh; commit; tests/run"));
    machine.ok("install -D /dev/null node/console/app.js; commit; touch other; commit");
    let _ = machine.run("FAILS=console tests/run").expect_code(1);
    machine
        .ok("tests/run --quick; tests/run --all --stage fmt; touch uncommitted; tests/run; rm uncommitted");
    let in_clone = machine.ok("git clone -q . ../second; ../second/tests/run --changed --list");
    assert_eq!(selected(&in_clone), ["console all"]);
    machine.ok("tests/run");
    assert!(selected(&machine.ok("tests/run --changed --list")).is_empty());
    let _ = machine.run("HCUBE_BASE=unknown tests/run --list").expect_code(2);
}

#[test]
fn a_part_that_has_passed_waits_for_its_next_change() {
    let machine = Machine::new();
    let stages = r#"stage_console() { :; }
        stage_processes() {
            printf "%s [ 1s] tests %s\n" PASS damage::a PASS servers::a FAIL servers::b
            echo "Summary [ 1s] 3 tests run"; false
        }"#;
    machine.ok(&format!("echo '{stages}' >>tests/stages.sh; commit; git branch origin/main"));
    machine.ok("for file in node/console/a docs/servers.md crates/log/a; do install -D /dev/null $file; done; commit");
    let after = |script: &str| {
        selected(&machine.ok(&format!("({script}) >&2 || true; tests/run --changed --list"))).join(", ")
    };
    assert_eq!(
        after("tests/run --stage processes -- damage::a"),
        "console all, processes servers::, processes damage::"
    );
    assert_eq!(after("tests/run --stage console --stage processes"), "processes servers::");
    assert_eq!(after("touch node/console/b"), "console all, processes servers::");
}

#[test]
fn each_pattern_and_module_of_the_parts_exists() {
    let unknown = Machine::new().ok(r#"
        cd "$ROOT"; set -f; files=$(git ls-files --cached --others --exclude-standard)
        grep -v '^#' tests/parts.txt | while read stage part turn patterns; do
            [[ $part != *::* ]] || grep -qE "^(fn|mod) ${part#*::}" "tests/tests/$stage/${part%::*}.rs" || echo "$part"
            for pattern in $patterns; do
                for file in $files; do [[ $file != $pattern ]] || continue 2; done
                echo "$pattern"
            done
        done"#);
    assert_eq!(unknown, "", "correct these in tests/parts.txt");
}

#[test]
fn a_clone_reuses_a_build_only_if_it_has_the_same_sources() {
    let machine = Machine::new();
    machine.ok(r#"
        mkdir src; echo one >text
        printf '[package]\nname = "hcube-sample"\nedition = "2024"\n' >Cargo.toml
        echo 'fn main() { print!(include_str!("../text")) }' >src/main.rs
        cargo generate-lockfile; commit
        git clone -q . ../other; echo two >../other/text"#);
    let build = |clone: &str, afterwards: &str| {
        let run = "source tests/build.sh; claim_target_dir; cargo run; record_sources";
        let output = machine.run(&format!("cd ../{clone}; {run}; {afterwards}")).expect_code(0);
        (output.stdout.trim().to_owned(), output.stderr.contains("Compiling"))
    };
    assert_eq!(build("first", "git clone -q . ../same"), ("one".into(), true));
    assert_eq!(build("same", "echo unrecorded >text; cargo build -q"), ("one".into(), false));
    assert_eq!(build("first", ""), ("one".into(), true));
    assert_eq!(build("other", ""), ("two".into(), true));
}

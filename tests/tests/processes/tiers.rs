//! What `tests/run` selects, and the builds that clones share. The scripts run in a small repository of their own.

use std::process::Command;

use hcube_tests::tmpfs::Tmpfs;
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

    /// Its stages do nothing. `FAILS` names a stage, option or test that fails, `SKIPS` a test, and `LACKS` a precondition.
    fn with_fake_stages() -> Self {
        let machine = Self::new();
        machine.ok(r#"cat >>tests/stages.sh <<'END'
            for name in "${stages[@]}"; do eval "stage_$name() { [[ \${FAILS:-} != $name ]]; }"; done
            stage_kafka() { [[ ${FAILS:-} != kafka ]]; ! starts kafka longest || [[ ${FAILS:-} != longest ]]; }
            stage_packages() { source tests/skip.sh; [[ -z ${LACKS:-} ]] || skip_or_fail "$LACKS" "a cause"; }
            stage_processes() {
                local test result
                for test in crashes::a damage::a ill_peers::a; do
                    [[ $test == "${FAILS:-}" ]] && result=FAIL || result=PASS
                    echo "        $result [   1.000s] (1/3) hcube-tests::processes $test"
                done
                [[ -z ${SKIPS:-} ]] || printf '%s\ttmpfs\ta cause\n' "$SKIPS" "$SKIPS" >>"$HCUBE_SKIPPED"
                echo "     Summary [   1.000s] 3 tests run: 3 passed"
                [[ ${FAILS:-} != *::* ]]
            }
END
            commit"#);
        machine
    }

    /// The parts that `--changed` selects after a script, which may fail.
    fn after(&self, script: &str) -> String {
        selected(&self.ok(&format!("({script}) >&2 || true; tests/run --changed --list"))).join(", ")
    }

    fn run(&self, script: &str) -> CommandOutput {
        let commit = "commit() { git add -A; git -c user.name=test -c user.email=test commit -qm change; }";
        let mut bash = Command::new("bash");
        bash.args(["-euo", "pipefail", "-c", &format!("{commit}; {script}")]);
        bash.current_dir(self.0.path().join("first")).env("ROOT", readme::root());
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("HCUBE_"))
        {
            bash.env_remove(name);
        }
        bash.env_remove("CARGO_TARGET_DIR").env("HCUBE_CACHE", self.0.path().join("cache"));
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
        ("node/crates/broker/src/archiving/captures.rs", "processes archive::"),
        ("crates/client/src/lib.rs", "semver all"),
        ("crates/core/src/ids.rs", "semver all"),
        ("node/crates/broker/src/transactions/coordination.rs", "kafka all"),
        ("node/crates/coordinator/src/classic.rs", "kafka all"),
        ("node/src/kafka/produce.rs", "kafka all"),
        ("tests/tests/processes/servers.rs", "processes servers::"),
    ] {
        let listed = Machine::new().ok(&format!("install -D /dev/null '{path}'; tests/run --changed --list"));
        assert!(selected(&listed).contains(&part), "{path}: {listed}");
        for other in ["packages all", "kafka longest"] {
            assert!(!selected(&listed).contains(&other), "{path}: {listed}");
        }
    }
}

#[test]
fn changes_count_until_a_whole_run_has_passed() {
    let machine = Machine::with_fake_stages();
    machine.ok("tests/run");
    machine.ok("install -D /dev/null node/console/app.js; commit; touch other; commit");
    let _ = machine.run("FAILS=fmt tests/run").expect_code(1);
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
    machine.ok("for file in node/console/a docs/servers.md cli/crates/common/src/scrub/a; do install -D /dev/null $file; done; commit");
    assert_eq!(
        machine.after("tests/run --stage processes -- damage::a"),
        "console all, processes servers::, processes damage::"
    );
    assert_eq!(machine.after("tests/run --stage console --stage processes"), "processes servers::");
    assert_eq!(machine.after("touch node/console/b"), "console all, processes servers::");
}

#[test]
fn a_failed_part_is_selected_until_it_passes() {
    let machine = Machine::with_fake_stages();
    for (failing, stage, part) in [
        ("FAILS=console", "console", "console all"),
        ("FAILS=minikube", "minikube", "minikube all"),
        ("FAILS=model", "model", "model core"),
        ("FAILS=kafka", "kafka", "kafka all"),
        ("FAILS=longest", "kafka", "kafka longest"),
        ("FAILS=damage::a", "processes", "processes damage::"),
        ("FAILS=ill_peers::a", "processes", "processes ill_peers::"),
        ("FAILS=crashes::a", "processes", "processes core"),
    ] {
        let _ =
            machine.run(&format!("touch dirty; {failing} tests/run --all --stage {stage}")).expect_code(1);
        assert_eq!(machine.after("rm dirty; echo >>other; commit; tests/run --stage fmt"), part);
        let in_fifth = machine.ok("HCUBE_BASE=HEAD HCUBE_FIFTH=4 tests/run --list");
        assert!(selected(&in_fifth).contains(&part), "{in_fifth}");
        assert!(selected(&machine.ok("tests/run --quick --list")).is_empty());
        assert_eq!(machine.after(&format!("touch dirty; tests/run --stage {stage}; rm dirty")), "", "{part}");
    }
}

#[test]
fn only_a_complete_pass_ends_a_failure() {
    let machine = Machine::with_fake_stages();
    let part = "processes damage::";
    assert_eq!(machine.after("touch other; commit; FAILS=damage::a tests/run --stage processes"), part);
    assert_eq!(machine.after("tests/run --stage processes -- damage::a"), part);
    assert_eq!(machine.after("SKIPS=damage::a tests/run --stage processes"), part);
    assert_eq!(machine.after("git switch -d HEAD~; tests/run --stage processes; git switch -"), part);
    assert_eq!(machine.after("tests/run --stage processes -- damage::"), "");
}

#[test]
fn skipped_tests_do_not_count_as_passed() {
    let machine = Machine::with_fake_stages();
    let last_line = |script: &str| machine.ok(script).lines().last().unwrap_or_default().to_owned();
    assert_eq!(last_line("SKIPS=damage::a tests/run --all"), "2 passed, 0 failed, 1 skipped");
    let _ = machine.run("test -e ../cache/passed").expect_code(1);

    let refused =
        machine.run("LACKS=root HCUBE_ALLOW_SKIP=netns,rootless tests/run --stage packages").expect_code(1);
    assert!(refused.stdout.contains("HCUBE_ALLOW_SKIP=root"), "{refused}");
    let allowed = "LACKS=root HCUBE_ALLOW_SKIP=netns,root tests/run --stage processes --stage packages";
    assert_eq!(last_line(allowed), "3 passed, 0 failed, 1 skipped");
    assert_eq!(machine.after(":"), "packages all");
}

#[test]
fn a_test_that_cannot_run_fails_unless_its_skip_is_allowed() {
    const NAME: &str = "tiers::a_test_that_cannot_run_fails_unless_its_skip_is_allowed";
    if std::env::var_os("LACKS_TMPFS").is_some() {
        let dir = tempfile::tempdir().unwrap();
        assert!(Tmpfs::mount(dir.path(), 1).is_none());
        return;
    }
    // This test again, without the command `mount`.
    let machine = Machine::new();
    let program = std::env::current_exe().unwrap();
    let again = format!(
        "LACKS_TMPFS=1 HCUBE_SKIPPED=skipped PATH=/nonexistent '{}' --exact {NAME}",
        program.display()
    );
    let refused = machine.run(&format!("HCUBE_ALLOW_SKIP=netns {again}")).expect_code(101);
    assert!(refused.stdout.contains("HCUBE_ALLOW_SKIP=tmpfs"), "{refused}");
    machine.ok(&format!("HCUBE_ALLOW_SKIP=netns,tmpfs {again}"));
    assert_eq!(machine.ok("cut -f 1,2 skipped").trim(), format!("{NAME}\ttmpfs"));
}

#[test]
fn fresh_seeds_are_printed_and_a_failed_one_runs_until_it_passes() {
    let machine = Machine::new();
    machine.ok(r#"cat >>tests/stages.sh <<'END'
        cargo_test() { :; }
        with_clippy() {
            [[ $* != *"--seeds ${BAD:-none}.."* ]] || { echo "seed $BAD failed; run it alone"; return 1; }
            echo "ran 1 seeds"
        }
END
        commit"#);
    let seeds = |script: &str, code: i32| {
        let output = machine.run(script).expect_code(code).stdout;
        let ranges = output.lines().filter_map(|line| line.split_once("--seeds ")?.1.split_once(".."));
        ranges.map(|(first, _)| first.parse().unwrap()).collect::<Vec<u64>>()
    };
    assert!(seeds("tests/run --stage simulation", 0).is_empty());
    let all = "tests/run --all --stage simulation";
    assert_ne!(seeds(all, 0), seeds(all, 0));
    assert_eq!(seeds(&format!("BAD=77 HCUBE_SIM_FIRST_SEED=77 {all}"), 1), [77]);
    assert_eq!(seeds("BAD=77 tests/run --stage simulation", 1), [77]);
    assert_eq!(seeds("HCUBE_SIM_FIRST_SEED=5 tests/run --stage simulation", 0), [77, 5]);
    assert!(seeds("tests/run --stage simulation", 0).is_empty());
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

//! The paths in `tests/parts.txt` exist, and the files of a feature select its tests.

use super::{assert_none, files, text_of};

/// A part, and the sources that must select it: those below the directories whose path contains one of the words.
const FEATURES: &[(&str, &[&str], &[&str])] = &[
    ("processes archive::", &["cli/", "crates/", "node/"], &["archiv"]),
    ("kubernetes archive::", &["operator/crd/", "operator/"], &["archiv"]),
    ("processes damage::", &["cli/", "crates/", "node/"], &["damage", "repair", "scrub", "trust"]),
    ("processes kafka_clients::", &["crates/core/", "node/"], &["kafka"]),
    ("kafka all", &["crates/", "node/"], &["coordinator", "kafka", "transaction"]),
    ("semver all", &["crates/api/", "crates/client/", "crates/core/", "crates/tls/"], &["/src/"]),
];

/// Clients and test programs, which the tests of a server's feature do not depend on.
const OTHER_SOURCES: &[&str] = &["node/crates/sim/", "cli/crates/verify/", "crates/client/src/client/"];

struct Part {
    stage: String,
    name: String,
    /// Each alternative of each pattern, so that only `*` remains special.
    patterns: Vec<String>,
}

fn parts() -> Vec<Part> {
    let text = text_of("tests/parts.txt").expect("the file is UTF-8").replace("\\\n", " ");
    let parse = |line: &str| {
        let mut words = line.split_whitespace();
        let stage = words.next()?.to_owned();
        let name = words.next()?.to_owned();
        Some(Part { stage, name, patterns: words.skip(1).flat_map(alternatives).collect() })
    };
    text.lines().filter(|line| !line.starts_with('#')).filter_map(parse).collect()
}

/// Expands each `@(a|b)` of a pattern, the innermost first.
fn alternatives(pattern: &str) -> Vec<String> {
    let Some((before, rest)) = pattern.rsplit_once("@(") else { return vec![pattern.to_owned()] };
    let (choices, after) = rest.split_once(')').expect("each parenthesis is closed");
    choices.split('|').flat_map(|choice| alternatives(&format!("{before}{choice}{after}"))).collect()
}

fn matches(pattern: &str, path: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else { return pattern == path };
    let Some(path) = path.strip_prefix(start) else { return false };
    (0..=path.len()).filter_map(|at| path.get(at..)).any(|rest| matches(pattern, rest))
}

#[test]
fn each_pattern_and_module_of_the_parts_exists() {
    let files = files();
    let mut offenders = Vec::new();
    for Part { stage, name, patterns } in parts() {
        let unused = patterns.iter().filter(|pattern| !files.iter().any(|path| matches(pattern, path)));
        offenders.extend(unused.map(|pattern| format!("{stage} {name}: no file matches {pattern}")));
        let Some((module, test)) = name.split_once("::") else { continue };
        let path = format!("tests/tests/{stage}/{module}.rs");
        let source = files.contains(&path).then(|| text_of(&path)).flatten().unwrap_or_default();
        if !["fn", "mod"].iter().any(|item| source.contains(&format!("\n{item} {test}"))) {
            offenders.push(format!("{stage} {name}: {path} has no such test"));
        }
    }
    assert_none("correct these in tests/parts.txt", &offenders);
}

#[test]
fn the_files_of_a_feature_select_its_tests() {
    let parts = parts();
    let mut sources = files();
    sources
        .retain(|path| path.contains("/src/") && !OTHER_SOURCES.iter().any(|other| path.starts_with(other)));
    let mut offenders = Vec::new();
    for (name, directories, words) in FEATURES {
        let part = parts.iter().find(|part| format!("{} {}", part.stage, part.name) == *name);
        let part = part.unwrap_or_else(|| panic!("tests/parts.txt has no part {name}"));
        for path in &sources {
            let belongs = directories.iter().any(|directory| path.starts_with(directory))
                && words.iter().any(|word| path.contains(word));
            if belongs && !part.patterns.iter().any(|pattern| matches(pattern, path)) {
                offenders.push(format!("{name}: {path}"));
            }
        }
    }
    assert_none("add these paths to their parts in tests/parts.txt", &offenders);
}

#[test]
fn patterns_mean_the_same_as_in_bash() {
    let is_match =
        |path: &str| alternatives("@(a|b/@(c|d))/*e*.rs").iter().any(|pattern| matches(pattern, path));
    assert!(["a/e.rs", "b/c/x/e/y.rs", "b/d/ee.rs"].into_iter().all(is_match));
    assert!(!["b/e.rs", "a/x.rs", "a/e.rs.in", "x/a/e.rs"].into_iter().any(is_match));
}

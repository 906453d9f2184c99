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
    /// Folders, modules and files.
    places: Vec<String>,
}

fn parts() -> Vec<Part> {
    let text = text_of("tests/parts.txt").expect("the file is UTF-8").replace("\\\n", " ");
    let parse = |line: &str| {
        let mut words = line.split_whitespace();
        let stage = words.next()?.to_owned();
        let name = words.next()?.to_owned();
        Some(Part { stage, name, places: words.skip(1).map(str::to_owned).collect() })
    };
    text.lines().filter(|line| !line.starts_with('#')).filter_map(parse).collect()
}

fn contains(place: &str, path: &str) -> bool {
    path.strip_prefix(place).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '/']))
}

#[test]
fn each_place_and_module_of_the_parts_exists() {
    let files = files();
    let mut offenders = Vec::new();
    for Part { stage, name, places } in parts() {
        let unused = places.iter().filter(|place| !files.iter().any(|path| contains(place, path)));
        offenders.extend(unused.map(|place| format!("{stage} {name}: no file is in {place}")));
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
            if belongs && !part.places.iter().any(|place| contains(place, path)) {
                offenders.push(format!("{name}: {path}"));
            }
        }
    }
    assert_none("add these paths to their parts in tests/parts.txt", &offenders);
}

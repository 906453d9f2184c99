//! Rules that keep the broker a small kernel with components.

use crate::modules::imports_by_crate;
use crate::{assert_none, product_code, rust_sources};

const SOURCES: &str = "node/crates/broker/src/";
/// The crates in which a let-else that gives no result names its case.
const ASSERTING: [&str; 4] = ["archive", "broker", "coordinator", "protocol"];
/// The types that could grow with each feature, and in how many files each may have methods.
const CENTRAL: [(&str, usize); 6] =
    [("Peer", 3), ("Components", 3), ("Context", 3), ("Environment", 1), ("Replicas", 5), ("Kernel", 6)];
const FIELDS_MAX: usize = 15;

fn sources() -> Vec<(String, String)> {
    rust_sources()
        .into_iter()
        .filter(|(path, _)| path.starts_with(SOURCES) && !path.ends_with("/tests.rs"))
        .collect()
}

#[test]
fn the_central_types_stay_small() {
    let code: Vec<String> = sources()
        .iter()
        .map(|(_, source)| product_code(source).replace("<'_>", "").replace("<'k>", ""))
        .collect();
    let mut offenders = Vec::new();
    for (name, files_max) in CENTRAL {
        let extends = |line: &str| {
            line.starts_with("impl") && line.trim_end_matches(" {").rsplit([' ', ':']).next() == Some(name)
        };
        let files = code.iter().filter(|code| code.lines().any(extends)).count();
        let (_, rest) = code.iter().find_map(|code| code.split_once(&format!("struct {name} {{"))).unwrap();
        let fields = rest.lines().take_while(|line| *line != "}").filter(|line| line.contains(": ")).count();
        if files > files_max || fields > FIELDS_MAX {
            offenders.push(format!("{name}: {fields} fields, and methods in {files} files"));
        }
    }
    assert_none("move the state and its methods to a component", &offenders);
}

#[test]
fn only_the_peer_imports_components() {
    let part = |module: &str| module.split("::").next().unwrap_or_default().to_owned();
    let sources = sources();
    let mut offenders = Vec::new();
    for (module, imported) in &imports_by_crate(&sources)["node/crates/broker"] {
        let is_foreign = |other: &&String| part(other) != part(module) && part(other) != "kernel";
        if !["", "peer"].contains(&&*part(module)) {
            offenders
                .extend(imported.iter().filter(is_foreign).map(|other| format!("{module} imports {other}")));
        }
    }
    assert_none("use a notice, or connect them in peer/serve.rs", &offenders);
}

/// The sources of `Replicas`.
fn replicas() -> Vec<(String, String)> {
    let own =
        sources().into_iter().filter(|(path, _)| path.starts_with(&format!("{SOURCES}kernel/replicas")));
    own.map(|(path, source)| (path, product_code(&source))).collect()
}

#[test]
fn components_cannot_change_a_field_of_the_replicas() {
    let mut offenders = Vec::new();
    for (path, code) in replicas() {
        let fields = code
            .split_once("struct Replicas {")
            .map_or("", |(_, rest)| rest)
            .lines()
            .take_while(|line| *line != "}");
        let open =
            fields.filter(|line| ["    pub ", "    pub(crate)"].iter().any(|start| line.starts_with(start)));
        offenders.extend(open.map(|line| format!("{path}: {}", line.trim())));
        let signatures = code
            .split("pub fn ")
            .skip(1)
            .filter_map(|rest| rest.split_once(" {"))
            .map(|(signature, _)| signature);
        // The guards have only named functions themselves, and belong to the archive alone.
        let lends = |signature: &&str| {
            signature
                .split_once("->")
                .is_some_and(|(_, result)| result.contains("mut ") && !result.contains("RecordGuards"))
        };
        offenders.extend(signatures.filter(lends).map(|signature| format!("{path}: {signature}")));
    }
    assert_none("add a function that makes this one change, and asserts its conditions", &offenders);
}

#[test]
fn only_repair_changes_its_findings() {
    let (_, findings) = replicas().into_iter().find(|(path, _)| path.ends_with("/findings.rs")).unwrap();
    let names: Vec<&str> =
        findings.split("pub fn ").skip(1).filter_map(|rest| rest.split('(').next()).collect();
    let mut offenders = Vec::new();
    for (path, source) in sources() {
        if ["kernel", "repair"].iter().all(|owner| !path.starts_with(&format!("{SOURCES}{owner}"))) {
            let calls = names.iter().filter(|name| source.contains(&format!(".{name}(")));
            offenders.extend(calls.map(|name| format!("{path}: {name}")));
        }
    }
    assert_none("send a notice to repair instead", &offenders);
}

#[test]
fn a_silent_return_names_its_case() {
    let mut offenders = Vec::new();
    for (path, source) in rust_sources() {
        let is_product = !path.contains("tests") && !path.ends_with("/fixture.rs");
        if !is_product || !ASSERTING.iter().any(|name| path.starts_with(&format!("node/crates/{name}/src/")))
        {
            continue;
        }
        let code = product_code(&source);
        let code: Vec<&str> = code.lines().map(str::trim).collect();
        let lines: Vec<&str> = source.lines().map(str::trim).collect();
        for end in 0..code.len() {
            let is_silent = ["return", "continue", "break"].iter().any(|word| {
                code[end].ends_with(&format!("else {{ {word} }};"))
                    || code[end].ends_with("else {")
                        && code[end + 1..].starts_with(&[&format!("{word};"), "};"])
            });
            let start =
                is_silent.then(|| code[..=end].iter().rposition(|line| line.starts_with("let "))).flatten();
            if let Some(start) = start.filter(|start| !lines[start - 1].starts_with("//")) {
                offenders.push(format!("{path}:{}", start + 1));
            }
        }
    }
    assert_none("say above the line when this happens, or use `expect` if it cannot", &offenders);
}

//! House rules that a test can check. A failure lists all violations with what to do.

#[path = "tidy/broker.rs"]
mod broker;
#[path = "tidy/builds.rs"]
mod builds;
#[path = "tidy/docs.rs"]
mod docs;
#[path = "tidy/modules.rs"]
mod modules;
#[path = "tidy/parts.rs"]
mod parts;
#[path = "tidy/settings.rs"]
mod settings;
#[path = "tidy/walls.rs"]
mod walls;
#[path = "tidy/words.rs"]
mod words;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// Maximum length of a source file, in lines.
const LINES_MAX: usize = 600;

/// Longer files with their current length. They may only shrink.
const LONG_FILES: &[(&str, usize)] = &[];

/// Maximum size of a committed file.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Marks of unfinished work, split so that this file does not contain them.
const UNFINISHED: &[&str] =
    &[concat!("TO", "DO"), concat!("FIX", "ME"), concat!("to", "do!("), concat!("unimpl", "emented!(")];

/// Paths and hosts of a single machine.
const MACHINE_BOUND: &[&str] =
    &[concat!("arti", "factory"), concat!("/ro", "ot/."), concat!("/wo", "rk/main")];

/// The layer of each package. Packages depend on lower layers only.
const LAYERS: &[(&str, u32)] = &[
    ("hcube-core", 0),
    ("hcube-process", 0),
    ("hcube-tls", 1),
    ("hcube-log", 1),
    ("hcube-api", 1),
    ("hcube-crd", 1),
    ("hcube-metadata", 1),
    ("hcube-consensus", 2),
    ("hcube-client", 2),
    ("hcube-health", 2),
    ("hcube-protocol", 3),
    ("hcube-examples", 3),
    ("hcube-load", 3),
    ("hcube-operator", 3),
    ("hcube-cli-common", 3),
    ("hcube-broker", 4),
    ("hcube-coordinator", 4),
    ("hcube-archive", 4),
    ("hcube-storage", 4),
    ("hcube-input", 4),
    ("hcube-local", 4),
    ("hcube-sim", 5),
    ("hcube-objects", 5),
    ("hcube-verify", 5),
    ("hcube-node", 6),
    ("hcube-cli", 7),
    ("hcube-tests", 8),
    ("hcube-compare", 8),
    ("hcube-micro", 8),
];

/// Packages without I/O, threads, clocks and randomness, with their directories.
const PURE: &[(&str, &str)] = &[
    ("hcube-core", "crates/core/src/"),
    ("hcube-metadata", "node/crates/metadata/src/"),
    ("hcube-protocol", "node/crates/protocol/src/"),
    ("hcube-consensus", "node/crates/consensus/src/"),
    ("hcube-broker", "node/crates/broker/src/"),
    ("hcube-coordinator", "node/crates/coordinator/src/"),
    ("hcube-archive", "node/crates/archive/src/"),
    ("hcube-health", "crates/health/src/"),
];
const IO_CRATES: &[&str] = &["axum", "rand", "reqwest", "rustix", "tempfile", "tokio"];
const IO_CALLS: &[&str] =
    &["std::env", "std::fs", "std::net", "std::process", "std::thread", "Instant::now", "SystemTime::now"];

/// The root of the workspace, looked up at run time: the binary may have been built in another clone.
fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR");
    Path::new(&package).parent().expect("the package is in a subdirectory of the root").to_path_buf()
}

/// Runs a command in the root and returns its stdout.
fn output_of(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).current_dir(root()).output();
    let output = output.unwrap_or_else(|error| panic!("cannot run {program}: {error}"));
    assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("git and cargo print UTF-8")
}

/// Paths of all files except ignored ones, relative to the root.
fn files() -> Vec<String> {
    let listed = output_of("git", &["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
    let mut files: Vec<String> =
        listed.split('\0').filter(|path| !path.is_empty()).map(str::to_owned).collect();
    files.retain(|path| root().join(path).is_file());
    files.sort();
    files.dedup();
    assert!(!files.is_empty(), "git lists no file");
    files
}

/// The text of a file, `None` if it is not UTF-8.
fn text_of(path: &str) -> Option<String> {
    String::from_utf8(std::fs::read(root().join(path)).expect("git listed it")).ok()
}

/// Paths and texts of all Rust sources.
fn rust_sources() -> Vec<(String, String)> {
    let mut sources = Vec::new();
    for path in files().into_iter().filter(|path| path.ends_with(".rs")) {
        let text = text_of(&path).unwrap_or_else(|| panic!("{path} is not UTF-8"));
        sources.push((path, text));
    }
    sources
}

/// Source code without comments and without the items marked `#[cfg(test)]`. Line numbers stay the same.
///
/// An item ends at the first line that has the indentation of its attribute and ends like an item. That relies on rustfmt.
fn product_code(source: &str) -> String {
    let mut code = String::with_capacity(source.len());
    let mut test_item: Option<usize> = None;
    for line in source.lines() {
        let line = line.split("//").next().unwrap_or_default().trim_end();
        let indentation = line.len() - line.trim_start().len();
        if line.trim_start() == "#[cfg(test)]" {
            test_item = test_item.or(Some(indentation));
        } else if test_item.is_none() {
            code.push_str(line);
        } else if test_item == Some(indentation) && line.ends_with(['}', ';', ',']) {
            test_item = None;
        }
        code.push('\n');
    }
    code
}

/// Fails with all violations of a rule.
fn assert_none(rule: &str, offenders: &[String]) {
    assert!(offenders.is_empty(), "{rule}:\n  {}\n", offenders.join("\n  "));
}

/// The workspace members from `cargo metadata`.
fn members() -> Vec<Value> {
    let arguments = ["metadata", "--no-deps", "--offline", "--format-version", "1"];
    let metadata: Value =
        serde_json::from_str(&output_of(env!("CARGO"), &arguments)).expect("cargo prints JSON");
    metadata["packages"].as_array().expect("metadata lists packages").clone()
}

fn name_of(value: &Value) -> &str {
    value["name"].as_str().expect("packages and dependencies have names")
}

/// Dependencies of a member: name, whether it is a member too, whether only tests use it.
fn dependencies_of(member: &Value) -> Vec<(&str, bool, bool)> {
    let all = member["dependencies"].as_array().expect("a package lists its dependencies");
    all.iter().map(|one| (name_of(one), one["path"].is_string(), one["kind"] == "dev")).collect()
}

/// Crates in the tables of docs/dependencies.md, by heading.
fn documented_crates() -> BTreeMap<String, BTreeSet<String>> {
    let text = text_of("docs/dependencies.md").expect("docs/dependencies.md is UTF-8");
    let mut sections = BTreeMap::<String, BTreeSet<String>>::new();
    let mut heading = String::new();
    for line in text.lines() {
        if let Some(title) = line.strip_prefix("## ") {
            heading = title.to_owned();
        } else if let Some((name, _)) = line.strip_prefix("| `").and_then(|row| row.split_once('`')) {
            let new = sections.entry(heading.clone()).or_default().insert(name.to_owned());
            assert!(new, "docs/dependencies.md lists {name} twice");
        }
    }
    sections
}

#[test]
fn every_source_has_a_module_comment() {
    let undocumented = rust_sources().into_iter().filter(|(_, text)| !text.starts_with("//! "));
    assert_none(
        "begin these files with a `//!` line",
        &undocumented.map(|(path, _)| path).collect::<Vec<_>>(),
    );
}

#[test]
fn no_work_is_left_unfinished() {
    let mut offenders = Vec::new();
    for (path, text) in rust_sources() {
        for (number, line) in text.lines().enumerate() {
            if UNFINISHED.iter().any(|word| line.contains(word)) {
                offenders.push(format!("{path}:{}: {}", number + 1, line.trim()));
            }
        }
    }
    assert_none("finish these, or open an issue", &offenders);
}

#[test]
fn source_files_are_short() {
    let exceptions: BTreeMap<&str, usize> = LONG_FILES.iter().copied().collect();
    let mut offenders = Vec::new();
    let mut found = BTreeSet::new();
    for (path, text) in rust_sources() {
        let lines = text.lines().count();
        match exceptions.get_key_value(path.as_str()) {
            None if lines > LINES_MAX => {
                offenders.push(format!("{path}: {lines} lines, at most {LINES_MAX}"))
            }
            None => {}
            Some((known, &size)) => {
                found.insert(*known);
                if lines > size {
                    offenders.push(format!("{path}: {lines} lines, it had {size} and may only shrink"));
                } else if lines <= LINES_MAX {
                    offenders.push(format!("{path}: {lines} lines, remove it from LONG_FILES"));
                } else if lines < size {
                    offenders.push(format!("{path}: {lines} lines, update LONG_FILES, which says {size}"));
                }
            }
        }
    }
    let gone = exceptions.keys().filter(|path| !found.contains(*path));
    offenders.extend(gone.map(|path| format!("{path}: no such file: remove it from LONG_FILES")));
    assert_none("split these files by purpose", &offenders);
}

#[test]
fn modules_and_tests_follow_the_naming_rules() {
    let mut offenders = Vec::new();
    for (path, text) in rust_sources() {
        if path.ends_with("/mod.rs") {
            offenders.push(format!("{path}: name it like its directory, foo.rs for foo/"));
        }
        let prefixed = text.lines().filter(|line| line.trim_start().starts_with(concat!("fn te", "st_")));
        offenders
            .extend(prefixed.map(|line| format!("{path}: {}: name the expected behaviour", line.trim())));
    }
    assert_none("rename these", &offenders);
}

#[test]
fn every_allow_has_a_reason() {
    let mut offenders = Vec::new();
    for (path, text) in rust_sources() {
        let lines: Vec<&str> = text.lines().collect();
        for (number, line) in lines.iter().enumerate() {
            if !["#[allow(", "#![allow("].iter().any(|open| line.trim_start().starts_with(open)) {
                continue;
            }
            let end = lines[number..].iter().position(|line| line.contains(")]")).unwrap_or_default();
            let attribute = lines[number..=number + end].concat();
            let explained = number > 0 && lines[number - 1].trim_start().starts_with("// ");
            let reasoned = explained || attribute.contains("reason =") || attribute.contains("//");
            if !reasoned {
                offenders.push(format!("{path}:{}: {}", number + 1, line.trim_start()));
            }
        }
    }
    assert_none("give these a `reason = \"…\"`", &offenders);
}

#[test]
fn no_file_is_large_or_specific_to_a_machine() {
    let mut offenders = Vec::new();
    for path in files() {
        let bytes = std::fs::metadata(root().join(&path)).expect("git listed it").len();
        if bytes > FILE_BYTES_MAX {
            offenders.push(format!("{path}: {bytes} bytes, at most {FILE_BYTES_MAX}"));
        }
        let text = text_of(&path).unwrap_or_default();
        let bound = MACHINE_BOUND.iter().filter(|word| text.contains(*word));
        offenders.extend(bound.map(|word| format!("{path}: contains `{word}`")));
    }
    assert_none("remove these", &offenders);
}

#[test]
fn dependencies_match_their_documentation() {
    let members = members();
    let direct = members.iter().flat_map(dependencies_of).filter(|(_, internal, _)| !internal);
    let used: BTreeSet<String> = direct.map(|(name, ..)| name.to_owned()).collect();
    let sections = documented_crates();
    let none = BTreeSet::new();
    let documented = sections.get("Used directly").unwrap_or(&none);
    let missing =
        used.difference(documented).map(|name| format!("{name}: add a row under \"Used directly\""));
    let stale = documented.difference(&used).map(|name| format!("{name}: no member uses it, remove its row"));
    let mut offenders: Vec<String> = missing.chain(stale).collect();

    let lock = text_of("Cargo.lock").expect("cargo creates Cargo.lock");
    for name in sections.get("Through another crate").unwrap_or(&none) {
        if used.contains(name) {
            offenders.push(format!("{name}: a member uses it directly, move its row to \"Used directly\""));
        } else if !lock.contains(&format!("name = \"{name}\"\n")) {
            offenders.push(format!("{name}: no longer in Cargo.lock, remove its row"));
        }
    }
    assert_none("docs/dependencies.md and the manifests differ", &offenders);
}

#[test]
fn packages_depend_on_lower_layers_only() {
    let layers: BTreeMap<&str, u32> = LAYERS.iter().copied().collect();
    let members = members();
    let mut offenders = Vec::new();
    for member in &members {
        let name = name_of(member);
        let Some(layer) = layers.get(name) else {
            offenders.push(format!("{name}: add it to LAYERS"));
            continue;
        };
        let internal = dependencies_of(member).into_iter().filter(|(_, internal, dev)| *internal && !dev);
        let upward = internal.filter(|(used, ..)| layers.get(used).is_none_or(|used| used >= layer));
        offenders.extend(
            upward.map(|(used, ..)| format!("{name} depends on {used}, which is not in a lower layer")),
        );
    }
    assert_none("remove these dependencies", &offenders);
}

#[test]
fn cargo_builds_no_test_program_without_tests() {
    let sources = rust_sources();
    let mut offenders = Vec::new();
    for member in &members() {
        for target in member["targets"].as_array().into_iter().flatten() {
            let path = Path::new(target["src_path"].as_str().expect("a target has a source"));
            let path = path.strip_prefix(root()).expect("members are below the root");
            let below =
                |file: &str| path.parent().is_some_and(|directory| Path::new(file).starts_with(directory));
            let (setting, needed) = match target["kind"][0].as_str() {
                Some("lib") => (
                    "doctest",
                    sources.iter().any(|(file, text)| below(file) && has_documentation_test(text)),
                ),
                Some("bin") => {
                    let is_own = |file: &str| {
                        Path::new(file) == path || (member["targets"][1].is_null() && below(file))
                    };
                    ("test", sources.iter().any(|(file, text)| is_own(file) && text.contains("#[test]")))
                }
                _ => continue,
            };
            if target[setting] != needed {
                offenders.push(format!("{}: {setting} = {needed} for {}", name_of(member), name_of(target)));
            }
        }
    }
    assert_none("change these settings in the manifests", &offenders);
}

/// Whether comments contain code that `cargo test` would compile: a block without another language.
fn has_documentation_test(source: &str) -> bool {
    let comments = source.lines().filter_map(|line| line.trim_start().strip_prefix("//"));
    let fences = comments.filter_map(|line| line.trim_start_matches(['/', '!', ' ']).strip_prefix("```"));
    // Every other fence ends a block.
    fences.step_by(2).any(|language| !["text", "sh"].contains(&language))
}

#[test]
fn pure_packages_do_no_io() {
    let mut offenders = Vec::new();
    for member in &members() {
        let name = name_of(member);
        if !PURE.iter().any(|(pure, _)| *pure == name) {
            continue;
        }
        let used =
            dependencies_of(member).into_iter().filter(|(used, _, dev)| !dev && IO_CRATES.contains(used));
        offenders.extend(used.map(|(used, ..)| format!("{name} uses {used}")));
    }
    for (path, text) in rust_sources() {
        if !PURE.iter().any(|(_, folder)| path.starts_with(folder)) {
            continue;
        }
        for (number, line) in product_code(&text).lines().enumerate() {
            if IO_CALLS.iter().any(|call| line.contains(call)) {
                offenders.push(format!("{path}:{}: {}", number + 1, line.trim()));
            }
        }
    }
    assert_none("move these to a package that may do I/O", &offenders);
}

#[test]
fn only_the_simulator_can_enable_failpoints() {
    let mut offenders = Vec::new();
    for member in &members() {
        let name = name_of(member);
        let features = member["features"].as_object().expect("a package lists its features");
        let allowed = match name {
            "hcube-core" => &[][..],
            "hcube-sim" => &["hcube-core/failpoints"],
            _ => &["no feature of this name"],
        };
        for (feature, enabled) in features {
            let enabled: Vec<&str> =
                enabled.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
            let is_failpoints =
                feature == "failpoints" || enabled.iter().any(|other| other.contains("failpoints"));
            if is_failpoints && (feature != "failpoints" || enabled != allowed) {
                offenders.push(format!("{name}: feature {feature} enables {enabled:?}"));
            }
        }
        for dependency in member["dependencies"].as_array().into_iter().flatten() {
            let enabled = dependency["features"].as_array().into_iter().flatten();
            if enabled.filter_map(Value::as_str).any(|feature| feature.contains("failpoints")) {
                offenders.push(format!("{name} enables it for {}", name_of(dependency)));
            }
        }
    }
    assert_none("remove the feature failpoints here", &offenders);
}

#[test]
fn scripts_are_executable_and_stop_at_the_first_error() {
    let mut offenders = Vec::new();
    for path in files() {
        let mode = std::fs::metadata(root().join(&path)).expect("git listed it").permissions().mode();
        let executable = mode & 0o111 != 0;
        let text = text_of(&path).unwrap_or_default();
        let first = text.lines().next().unwrap_or_default();
        let script = first.starts_with("#!") && !first.starts_with("#![");
        if script && !executable {
            offenders.push(format!("{path}: chmod +x"));
        }
        if executable && !script {
            offenders.push(format!("{path}: executable, but its first line names no interpreter"));
        }
        // POSIX shells have no option pipefail.
        let wanted = if first == "#!/bin/sh" { "set -eu" } else { "set -euo pipefail" };
        if script && first.ends_with("sh") && !text.lines().any(|line| line == wanted) {
            offenders.push(format!("{path}: no `{wanted}`"));
        }
    }
    assert_none("correct these scripts", &offenders);
}

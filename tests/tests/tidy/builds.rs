//! What is shipped is optimized and has no test features, and builds that follow each other share their dependencies.

use std::collections::{BTreeMap, BTreeSet};

use super::{assert_none, output_of, text_of};

/// Features that only tests may have.
const TEST_FEATURES: &[&str] = &["failpoints", "faulty", "test-util"];

/// Crates with a feature that tests need and that does not belong into the programs.
const CHANGED_BY_TESTS: &[&str] = &["hcube-log", "kube", "kube-core", "reqwest", "tokio"];

/// The options with which `tests/build.sh` selects the packages of the programs.
fn shipped() -> String {
    let script = text_of("tests/build.sh").expect("the script is UTF-8");
    let options = script.lines().find_map(|line| line.strip_prefix("readonly shipped=(")?.strip_suffix(')'));
    options.expect("tests/build.sh defines the array `shipped`").to_owned()
}

/// The crates that a build with these options of `cargo tree` compiles: name, version and features of each.
fn crates(options: &str) -> BTreeSet<(String, String, String)> {
    let mut arguments = vec!["tree", "--prefix=none", "--format={p}|{f}|"];
    arguments.extend(options.split(' '));
    let tree = output_of(env!("CARGO"), &arguments);
    let parse = |line: &str| {
        let mut columns = line.split('|');
        let mut package = columns.next()?.split(' ');
        Some((package.next()?.to_owned(), package.next()?.to_owned(), columns.next()?.to_owned()))
    };
    tree.lines().filter_map(parse).collect()
}

/// The crates of the first build that the second one compiles again, because it needs other features.
fn compiled_again(first: &str, second: &str) -> Vec<String> {
    let second = crates(second);
    let mut offenders = Vec::new();
    for (name, version, features) in crates(first).difference(&second) {
        let others = second.iter().filter(|other| other.0 == *name && other.1 == *version);
        offenders.extend(others.map(|(.., other)| format!("{name} {version}: [{features}], then [{other}]")));
    }
    offenders
}

/// The packages whose optimization level a profile sets, with that level.
fn levels(profile: &str) -> Vec<(String, String)> {
    let manifest = text_of("Cargo.toml").expect("the manifest is UTF-8");
    let heading = format!("profile.{profile}.package]");
    let section = manifest.split("\n[").find_map(|section| section.strip_prefix(&heading));
    let levels = section.unwrap_or_default().lines().filter_map(|line| line.split_once(".opt-level = "));
    levels.map(|(package, level)| (package.to_owned(), level.to_owned())).collect()
}

#[test]
fn shipped_programs_have_no_test_features() {
    let mut offenders = Vec::new();
    for (name, _, features) in crates(&format!("--edges=normal {}", shipped())) {
        let for_tests = features.split(',').filter(|feature| TEST_FEATURES.contains(feature));
        offenders.extend(for_tests.map(|feature| format!("{name}/{feature}")));
    }
    assert_none("enable these features in dev-dependencies only", &offenders);
}

#[test]
fn the_profile_dist_optimizes_every_crate() {
    let mut effective = BTreeMap::new();
    effective.extend(levels("release"));
    assert!(!effective.is_empty(), "the profile release has settings for packages");
    effective.extend(levels("dist"));
    effective.retain(|_, level| level == "0" || level == "1");
    let offenders: Vec<String> = effective.into_keys().collect();
    assert_none("give these an opt-level of 3 or \"s\" in [profile.dist.package]", &offenders);
}

#[test]
fn images_reuse_the_dependencies_of_cargo_install() {
    let offenders =
        compiled_again("--edges=no-dev --package=hcube-cli", &format!("--edges=no-dev {}", shipped()));
    assert_none("add the missing features to cli/Cargo.toml", &offenders);
}

#[test]
fn tests_reuse_the_dependencies_of_the_demo() {
    let mut offenders = compiled_again("--edges=no-dev --package=hcube-cli", "--workspace");
    offenders.retain(|line| !CHANGED_BY_TESTS.iter().any(|name| line.starts_with(&format!("{name} "))));
    assert_none("add the missing features to cli/Cargo.toml", &offenders);
}

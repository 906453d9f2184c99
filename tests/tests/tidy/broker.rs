//! Rules that keep the broker a small kernel with components.

use crate::modules::imports_by_crate;
use crate::{assert_none, product_code, rust_sources};

const SOURCES: &str = "node/crates/broker/src/";
/// The modules that all components may use. Each other one is a component, except for `peer`, which connects them.
const SHARED: [&str; 3] = ["kernel", "protocol", "slot"];
/// The types that could grow with each feature, and in how many files each may have methods.
const CENTRAL: [(&str, usize); 6] =
    [("Peer", 3), ("Components", 3), ("Context", 3), ("Environment", 1), ("Replicas", 2), ("Kernel", 6)];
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
        let is_foreign = |other: &&String| part(other) != part(module) && !SHARED.contains(&&*part(other));
        if !["", "peer"].contains(&&*part(module)) {
            offenders
                .extend(imported.iter().filter(is_foreign).map(|other| format!("{module} imports {other}")));
        }
    }
    assert_none("use a notice, or connect them in peer/serve.rs", &offenders);
}

//! The walls between the programs, and between the folders of the node.

use std::collections::BTreeMap;
use std::path::Path;

use crate::modules::imports_by_crate;
use crate::{assert_none, dependencies_of, members, name_of, root, rust_sources};

/// The folders of the node. Each imports only those with a lower number.
const NODE_LAYERS: [(&str, u32); 6] =
    [("peer", 0), ("service", 1), ("http", 2), ("kafka", 2), ("server", 3), ("run", 4)];

/// The folders that the packages of a folder may depend on, beside their own. The command contains a peer, and reads resources.
fn allowed(folder: &str) -> &'static [&'static str] {
    match folder {
        "crates" => &[],
        "cli" => &["crates", "node", "operator"],
        "tests" => &["crates", "node", "cli"],
        _ => &["crates"],
    }
}

#[test]
fn shared_crates_depend_on_no_program() {
    let members = members();
    let folders: BTreeMap<&str, &str> = members
        .iter()
        .map(|member| {
            let manifest = Path::new(member["manifest_path"].as_str().expect("a package has a manifest"));
            let folder = manifest.strip_prefix(root()).expect("members are below the root").iter().next();
            (name_of(member), folder.and_then(|folder| folder.to_str()).expect("members have a folder"))
        })
        .collect();
    let mut offenders = Vec::new();
    for member in &members {
        let name = name_of(member);
        let own = folders[name];
        for (used, _, is_dev) in dependencies_of(member).into_iter().filter(|(_, is_member, _)| *is_member) {
            let may_run_peer = is_dev || own == "tests" || ["hcube-node", "hcube-sim"].contains(&name);
            let is_allowed = folders[used] == own || allowed(own).contains(&folders[used]);
            if !is_allowed || (used == "hcube-broker" && !may_run_peer) {
                offenders.push(format!("{name} in {own}/ depends on {used} in {}/", folders[used]));
            }
        }
    }
    assert_none("move what both need to crates/, or to hcube-protocol", &offenders);
}

#[test]
fn protocols_import_the_service_and_the_service_imports_the_peer() {
    let layers = BTreeMap::from(NODE_LAYERS);
    let folder = |module: &str| module.split("::").next().unwrap_or_default().to_owned();
    let sources = rust_sources();
    let mut offenders = Vec::new();
    for (module, imported) in
        imports_by_crate(&sources)["node"].iter().filter(|(module, _)| !module.is_empty())
    {
        let Some(layer) = layers.get(&*folder(module)) else {
            offenders.push(format!("{module} is in none of the folders"));
            continue;
        };
        let is_upward =
            |other: &&String| folder(other) != folder(module) && layers.get(&*folder(other)) >= Some(layer);
        offenders.extend(imported.iter().filter(is_upward).map(|other| format!("{module} imports {other}")));
    }
    assert_none("move what both need to the lower folder", &offenders);
}

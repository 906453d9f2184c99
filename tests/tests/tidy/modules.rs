//! Rules for modules: no import cycles within a crate, and one public type for each name.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::{assert_none, product_code, rust_sources};

/// Names that every crate may use for a type of its own.
const COMMON_NAMES: &[&str] = &["Config", "Context", "Error", "Result"];

/// Packages whose modules add methods to a type of their parent, which holds the state of all of them.
const SHARED_STATE: &[&str] = &["cli", "node/crates/consensus", "node/crates/log"];

/// The modules that every protocol of a peer uses, and what belongs to a single protocol.
const SERVICE: &str = "node/src/service";
const PROTOCOLS: &[&str] =
    &["axum", "crate::http", "http", "http_body", "http_body_util", "hyper", "hyper_util"];

/// The modules of a crate, with the modules that each imports. Modules are written `a::b`, the root is empty.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Splits the path of a source file into its crate and its module.
fn module_of(path: &str) -> Option<(&str, String)> {
    let (package, file) = path.split_once("/src/")?;
    let module = file.strip_suffix(".rs")?.replace('/', "::");
    let is_root = ["lib", "main"].contains(&module.as_str());
    (!module.starts_with("bin::")).then(|| (package, if is_root { String::new() } else { module }))
}

/// Splits code into words and symbols. Of the symbols, only `::` has more than one character.
fn tokens(code: &str) -> Vec<&str> {
    let mut tokens = Vec::new();
    let mut rest = code.trim_start();
    while let Some(first) = rest.chars().next() {
        let is_word = |c: char| c.is_alphanumeric() || c == '_';
        let length = match rest.find(|c| !is_word(c)) {
            Some(0) if rest.starts_with("::") => 2,
            Some(0) => first.len_utf8(),
            Some(length) => length,
            None => rest.len(),
        };
        let (token, tail) = rest.split_at(length);
        tokens.push(token);
        rest = tail.trim_start();
    }
    tokens
}

/// All paths in the code, with groups such as `a::{b, c::d}` expanded.
fn paths(code: &str) -> Vec<Vec<&str>> {
    let mut paths = Vec::new();
    let mut path: Vec<&str> = Vec::new();
    // What precedes each open brace: the path of a group, or nothing for a block.
    let mut groups: Vec<Vec<&str>> = Vec::new();
    let mut previous = "";
    for token in tokens(code) {
        if token == "{" {
            groups.push(if previous == "::" { std::mem::take(&mut path) } else { Vec::new() });
        } else if token == "}" {
            groups.pop();
        } else if token.starts_with(|c: char| c.is_alphabetic() || c == '_') {
            if previous != "::" {
                paths.push(std::mem::replace(&mut path, groups.last().cloned().unwrap_or_default()));
            }
            path.push(token);
        }
        previous = token;
    }
    paths.push(path);
    paths.retain(|path| path.len() > 1);
    paths
}

/// What a module declares. Relies on rustfmt, which begins only items at the start of a line.
#[derive(Debug, Default)]
struct Declarations<'c> {
    paths: Vec<Vec<&'c str>>,
    /// The path of each name that is imported.
    names: BTreeMap<&'c str, Vec<&'c str>>,
    /// The definition of each type.
    types: BTreeMap<&'c str, &'c str>,
}

impl<'c> Declarations<'c> {
    fn parse(package: &str, code: &'c str) -> Self {
        let mut declared = Self { paths: paths(code), ..Self::default() };
        if SHARED_STATE.contains(&package) {
            return declared;
        }
        let lines = code.match_indices('\n').map(|(at, _)| at + 1);
        let mut starts: Vec<usize> =
            lines.filter(|at| code[*at..].starts_with(char::is_alphabetic)).collect();
        starts.insert(0, 0);
        starts.push(code.len());
        for item in starts.windows(2).map(|range| &code[range[0]..range[1]]) {
            let first = tokens(item.lines().next().unwrap_or_default());
            let after = |keyword| first.iter().position(|token| *token == keyword).map(|at| &first[at + 1..]);
            if let Some([name, ..]) = after("struct").or_else(|| after("enum")) {
                declared.types.insert(*name, item);
            } else if after("use").is_some() {
                for mut path in paths(item) {
                    path.pop_if(|last| *last == "self");
                    declared.names.extend(path.last().copied().map(|name| (name, path.clone())));
                }
            }
        }
        declared
    }
}

/// The modules of a crate with their declarations.
type Modules<'c> = BTreeMap<String, Declarations<'c>>;

/// The module that a path within `module` leads to, and the item there. `None` for other crates.
fn resolve<'p>(module: &str, path: &[&'p str], modules: &Modules<'_>) -> Option<(String, Option<&'p str>)> {
    let mut at: Vec<&str> = module.split("::").filter(|name| !name.is_empty()).collect();
    let mut path = path;
    match path[0] {
        "crate" => (at, path) = (Vec::new(), &path[1..]),
        "self" => path = &path[1..],
        "super" => {
            while let Some(rest) = path.strip_prefix(&["super"]) {
                at.pop();
                path = rest;
            }
        }
        child if modules.contains_key(&[&at[..], &[child]].concat().join("::")) => {}
        _ => return None,
    }
    let parents = at.len();
    at.extend(path);
    let (length, target) = (parents..=at.len())
        .rev()
        .map(|length| (length, at[..length].join("::")))
        .find(|(_, target)| modules.contains_key(target))?;
    Some((target, path.get(length - parents).copied()))
}

/// The modules that a path within `module` depends on. A type of an ancestor depends on all modules in its definition.
/// `seen` has the types that were followed.
fn imported(
    module: &str,
    path: &[&str],
    modules: &Modules<'_>,
    seen: &mut BTreeSet<(String, String)>,
) -> BTreeSet<String> {
    let Some((target, item)) = resolve(module, path, modules) else { return BTreeSet::new() };
    let is_ancestor = target.is_empty() || module == target || module.starts_with(&format!("{target}::"));
    if !is_ancestor {
        return BTreeSet::from([target]);
    }
    let Some(item) = item.filter(|item| seen.insert((target.clone(), (*item).to_owned()))) else {
        return BTreeSet::new();
    };
    let declared = &modules[&target];
    let definition = declared.types.get(item).copied().unwrap_or(item);
    let mut known = BTreeSet::new();
    for path in paths(definition) {
        known.extend(imported(&target, &path, modules, seen));
    }
    for name in tokens(definition) {
        if let Some(path) = declared.names.get(name) {
            known.extend(imported(&target, path, modules, seen));
        } else if name != item && declared.types.contains_key(name) {
            known.extend(imported(&target, &["self", name], modules, seen));
        }
    }
    known
}

/// The shortest way along imports from a module back to itself.
fn cycle(start: &str, imports: &Imports) -> Option<Vec<String>> {
    let mut queue = VecDeque::from([vec![start.to_owned()]]);
    let mut seen = BTreeSet::new();
    while let Some(way) = queue.pop_front() {
        for next in way.last().and_then(|last| imports.get(last)).into_iter().flatten() {
            let longer = [&way[..], std::slice::from_ref(next)].concat();
            if next == start {
                return Some(longer);
            }
            if seen.insert(next) {
                queue.push_back(longer);
            }
        }
    }
    None
}

/// The modules of each crate with their imports. A module may define a part of its parent's state, and so import itself.
pub fn imports_by_crate(sources: &[(String, String)]) -> BTreeMap<&str, Imports> {
    let code: Vec<String> = sources.iter().map(|(_, source)| product_code(source)).collect();
    let mut crates: BTreeMap<&str, Modules<'_>> = BTreeMap::new();
    for ((path, _), code) in sources.iter().zip(&code) {
        let Some((package, module)) = module_of(path) else { continue };
        crates.entry(package).or_default().insert(module, Declarations::parse(package, code));
    }
    let imports = |modules: &Modules<'_>, module: &String| {
        let targets = modules[module].paths.iter();
        let mut targets: BTreeSet<String> =
            targets.flat_map(|path| imported(module, path, modules, &mut BTreeSet::new())).collect();
        targets.remove(module);
        targets
    };
    let all = crates.iter().map(|(package, modules)| {
        (*package, modules.keys().map(|module| (module.clone(), imports(modules, module))).collect())
    });
    all.collect()
}

#[test]
fn modules_have_no_import_cycles() {
    let sources = rust_sources();
    let mut offenders = Vec::new();
    for (package, imports) in imports_by_crate(&sources) {
        for module in imports.keys() {
            // A cycle is reported once, by its first module.
            if let Some(cycle) = cycle(module, &imports).filter(|cycle| cycle.iter().min() == Some(module)) {
                offenders.push(format!("{package}: {}", cycle.join(" -> ")));
            }
        }
    }
    assert_none("move what two modules share into a third one", &offenders);
}

/// The name of the type that a line declares as `pub`, `pub(crate)` or similar.
fn public_type(line: &str) -> Option<&str> {
    let declaration = line.trim_start().strip_prefix("pub")?;
    let declaration = match declaration.strip_prefix('(') {
        Some(restricted) => restricted.split_once(") ")?.1,
        None => declaration.strip_prefix(' ')?,
    };
    let (kind, rest) = declaration.split_once(' ')?;
    // The `$name` of a macro is none.
    let name = rest.split(|c: char| !c.is_alphanumeric()).next().filter(|name| !name.is_empty())?;
    ["struct", "enum", "trait", "type", "union"].contains(&kind).then_some(name)
}

#[test]
fn public_types_have_unique_names() {
    let mut files_by_name: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (path, source) in rust_sources() {
        // Clients of other systems are a workspace of their own.
        let is_separate = path.starts_with("tests/bench/rivals/");
        if module_of(&path).is_none() || is_separate {
            continue;
        }
        for name in source.lines().filter_map(public_type).filter(|name| !COMMON_NAMES.contains(name)) {
            files_by_name.entry(name.to_owned()).or_default().insert(path.clone());
        }
    }
    let shared = files_by_name.iter().filter(|(_, files)| files.len() > 1);
    let offenders: Vec<String> = shared.map(|(name, files)| format!("{name}: {files:?}")).collect();
    assert_none("give these types names that are unique in the workspace", &offenders);
}

#[test]
fn the_service_knows_no_protocol() {
    let mut offenders = Vec::new();
    for (path, source) in rust_sources() {
        let is_service = path.strip_prefix(SERVICE).is_some_and(|rest| rest.starts_with(['.', '/']));
        if !is_service || path.contains("/tests/") {
            continue;
        }
        let used: BTreeSet<String> =
            paths(&product_code(&source)).iter().map(|path| path.join("::")).collect();
        let is_protocol = |used: &String| PROTOCOLS.iter().any(|name| used.starts_with(&format!("{name}::")));
        offenders.extend(used.into_iter().filter(is_protocol).map(|used| format!("{path}: {used}")));
    }
    assert_none("parse and encode in the module of the protocol", &offenders);
}

#[test]
fn imports_are_found_in_groups_and_in_code() {
    let code = "use crate::a::{self, b::{C, D}, e};\nfn f() { super::g::h(i::j()); k.l() }";
    let found: Vec<String> = paths(code).iter().map(|path| path.join("::")).collect();
    assert_eq!(
        found,
        ["crate::a::self", "crate::a::b::C", "crate::a::b::D", "crate::a::e", "super::g::h", "i::j"]
    );
}

#[test]
fn cycles_are_found_between_siblings_but_not_with_ancestors() {
    let source = |path: &str, code: &str| (format!("x/src/{path}.rs"), code.to_owned());
    let sources = [
        source("lib", "mod a; mod b; use a::A;"),
        source("a", "mod c; use crate::b::B;"),
        source("a/c", "use super::A;"),
        source("b", "use crate::a::c::C;\n#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}\n"),
    ];
    let acyclic = imports_by_crate(&sources);
    assert!(acyclic["x"].keys().all(|module| cycle(module, &acyclic["x"]).is_none()), "{acyclic:?}");
    let sources = [&sources[..], &[source("a/c", "#[cfg(test)]\nmod tests;\nuse crate::b::B;")]].concat();
    let cyclic = imports_by_crate(&sources);
    assert_eq!(cycle("b", &cyclic["x"]), Some(vec!["b".into(), "a::c".into(), "b".into()]));
}

#[test]
fn cycles_are_found_through_the_state_of_a_parent() {
    let source = |path: &str, code: &str| (format!("x/src/{path}.rs"), code.to_owned());
    let state = "use a::A;\nuse b::B;\npub struct State { a: A, parts: Parts }\nstruct Parts { b: B }";
    let sources = [source("lib", state), source("a", "use crate::State;"), source("b", "pub struct B;")];
    let acyclic = imports_by_crate(&sources);
    assert!(acyclic["x"].keys().all(|module| cycle(module, &acyclic["x"]).is_none()), "{acyclic:?}");
    let sources = [&sources[..2], &[source("b", "use crate::a::A;")]].concat();
    let cyclic = imports_by_crate(&sources);
    assert_eq!(cycle("a", &cyclic["x"]), Some(vec!["a".into(), "b".into(), "a".into()]));
}

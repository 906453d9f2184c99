//! Command lines from the README and the pages under `docs`, for tests that run them as documented.

use std::path::{Path, PathBuf};

/// The root of the workspace, looked up at run time: the binary may have been built in another clone.
pub fn root() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR");
    Path::new(&package).join("..")
}

/// The lines of each fenced `sh` block that follows `mark`, for each block: first those of the README, then those of the
/// pages under `docs` by file name.
pub fn blocks(mark: &str) -> Vec<Vec<String>> {
    let root = root();
    let docs = std::fs::read_dir(root.join("docs")).expect("there is a directory docs");
    let mut pages: Vec<PathBuf> = docs.map(|entry| entry.expect("docs can be listed").path()).collect();
    pages.retain(|page| page.extension().is_some_and(|extension| extension == "md"));
    pages.sort();
    pages.insert(0, root.join("README.md"));
    let text = |page: &PathBuf| {
        std::fs::read_to_string(page).unwrap_or_else(|error| panic!("{}: {error}", page.display()))
    };
    pages.iter().flat_map(|page| blocks_of(&text(page), mark)).collect()
}

fn blocks_of(page: &str, mark: &str) -> Vec<Vec<String>> {
    let block = |after: &str| {
        let fenced = after.trim_start().strip_prefix("```sh\n").expect("a fenced sh block follows each mark");
        let (block, _) = fenced.split_once("\n```").expect("the block is closed");
        block.lines().filter(|line| !line.trim().is_empty()).map(str::to_owned).collect()
    };
    page.split(&format!("\n{mark}\n")).skip(1).map(block).collect()
}

/// A command of a block.
#[derive(Debug, PartialEq, Eq)]
pub struct DocumentedCommand {
    /// One line, or several with a here-document.
    pub script: String,
    /// The lines after it that begin with `#> `: what it prints.
    pub output: Vec<String>,
}

/// Splits the lines of blocks into commands.
pub fn commands(lines: &[String]) -> Vec<DocumentedCommand> {
    let mut commands: Vec<DocumentedCommand> = Vec::new();
    for line in lines {
        match (commands.last_mut(), line.strip_prefix("#> ")) {
            (Some(last), _) if last.script.contains("<<EOF") && !last.script.ends_with("\nEOF") => {
                last.script.extend(["\n", line.as_str()]);
            }
            (Some(last), Some(printed)) => last.output.push(printed.to_owned()),
            _ => commands.push(DocumentedCommand { script: line.clone(), output: Vec::new() }),
        }
    }
    commands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_includes_its_here_document_and_its_output() {
        let found = commands(&["cat <<EOF", "  a", "EOF", "#> a", "true"].map(str::to_owned));
        let cat = DocumentedCommand { script: "cat <<EOF\n  a\nEOF".into(), output: vec!["a".into()] };
        assert_eq!(found, [cat, DocumentedCommand { script: "true".into(), output: Vec::new() }]);
    }

    #[test]
    fn only_marked_blocks_are_returned() {
        let page = "# Page\n```sh\na\n```\n<!-- tested -->\n```sh\nb\n\nc\n```\n`<!-- tested -->` marks\n";
        assert_eq!(blocks_of(page, "<!-- tested -->"), [["b", "c"]]);
    }
}

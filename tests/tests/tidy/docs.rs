//! Rules for the documentation.

use std::collections::BTreeSet;
use std::path::Path;

use crate::{assert_none, files, root, text_of};

/// Extensions by which a file name is recognized in text.
const EXTENSIONS: &[&str] = &[".rs", ".md", ".yaml", ".toml", ".sh", ".svg", ".json"];

#[test]
fn documented_files_exist() {
    let files = files();
    let mut offenders = Vec::new();
    for page in files.iter().filter(|path| path.ends_with(".md")) {
        let text = text_of(page).unwrap_or_default();
        let folder = root().join(Path::new(page).parent().unwrap_or(Path::new("")));
        // Links are relative to the page.
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { root().join(page) } else { folder.join(file) };
            let has_anchor =
                || anchors(&std::fs::read_to_string(&target).unwrap_or_default()).contains(anchor);
            if !target.exists() || !anchor.is_empty() && !has_anchor() {
                offenders.push(format!("{page}: broken link {link}"));
            }
        }
        // File names in code may omit leading directories.
        let names = text.split('`').skip(1).step_by(2).filter(|code| {
            code.contains('/')
                && !code.contains([' ', '*', '<'])
                && EXTENSIONS.iter().any(|end| code.ends_with(end))
        });
        let is_known = |name: &str| files.iter().any(|file| Path::new(file).ends_with(name));
        let unknown = names.filter(|name| !name.starts_with('/') && !is_known(name));
        offenders.extend(unknown.map(|name| format!("{page}: no file {name}")));
    }
    assert_none("correct these references", &offenders);
}

/// The anchors of a page's headings, as GitHub and mdBook make them.
fn anchors(page: &str) -> BTreeSet<String> {
    let headings = page.lines().filter(|line| line.starts_with('#'));
    let anchor = |heading: &str| {
        let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        text.chars().filter(|c| c.is_alphanumeric() || ['-', '_'].contains(c)).collect()
    };
    headings.map(anchor).collect()
}

/// The table of contents, and pages that are no part of the manual.
const OUTSIDE_THE_BOOK: [&str; 3] = ["docs/SUMMARY.md", "docs/dependencies.md", "docs/student-system.md"];

#[test]
fn the_book_contains_each_page_once() {
    let summary = text_of("docs/SUMMARY.md").expect("it is UTF-8");
    let links = summary.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    let mut listed: Vec<String> = links.map(|link| format!("docs/{link}")).collect();
    listed.sort();
    let is_page = |path: &String| {
        path.starts_with("docs/") && path.ends_with(".md") && !OUTSIDE_THE_BOOK.contains(&path.as_str())
    };
    let pages: Vec<String> = files().into_iter().filter(is_page).collect();
    assert_eq!(listed, pages, "list each page once in docs/SUMMARY.md");
}

#[test]
fn every_alert_links_to_its_runbook() {
    let runbooks = anchors(&text_of("docs/runbooks.md").expect("it is UTF-8"));
    let alerts = text_of("charts/hcube/files/alerts.yaml").expect("it is UTF-8");
    let mut offenders = Vec::new();
    for rule in alerts.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap_or_default();
        let anchor = name.to_lowercase();
        if !runbooks.contains(&anchor) {
            offenders.push(format!("{name}: add its section to docs/runbooks.md"));
        }
        if !rule.contains(&format!("\n        runbook_url: docs/runbooks.md#{anchor}\n")) {
            offenders.push(format!("{name}: add runbook_url: docs/runbooks.md#{anchor}"));
        }
    }
    assert_none("alerts without a runbook", &offenders);
}

#[test]
fn every_cause_of_a_finding_has_a_runbook() {
    let page = text_of("docs/runbooks.md").expect("it is UTF-8");
    let causes = text_of("crates/health/src/cause.rs").expect("it is UTF-8");
    let values = |field: &'static str| causes.split(field).skip(1).filter_map(|rest| rest.split('"').next());
    assert!(values("name: \"").count() > 10);
    let unlisted = values("name: \"").filter(|name| !page.contains(&format!("`{name}`")));
    let missing = values("runbook: \"").filter(|anchor| !anchors(&page).contains(*anchor));
    assert_none(
        "add these to docs/runbooks.md",
        &unlisted.chain(missing).map(str::to_owned).collect::<Vec<_>>(),
    );
}

/// Whether a word is written `LikeThis`.
fn is_camel_case(word: &str) -> bool {
    let mut letters = word.chars();
    let capitals = word.chars().filter(char::is_ascii_uppercase).count();
    letters.next().is_some_and(|first| first.is_ascii_uppercase())
        && letters.all(|letter| letter.is_ascii_alphanumeric())
        && (2..word.len().div_ceil(2)).contains(&capitals)
}

#[test]
fn documented_names_exist() {
    let files = files();
    let is_page = |path: &&String| path.ends_with(".md");
    let code: String = files.iter().filter(|path| !is_page(path)).filter_map(|path| text_of(path)).collect();
    let known: BTreeSet<&str> = code.split(|c: char| !c.is_ascii_alphanumeric()).collect();
    let mut offenders = Vec::new();
    for page in files.iter().filter(is_page) {
        let text = text_of(page).unwrap_or_default();
        let inline = text.split('`').skip(1).step_by(2).filter(|code| !code.contains('\n'));
        let words = inline.flat_map(|code| code.split(|c: char| !c.is_alphanumeric()));
        let unknown = words.filter(|word| is_camel_case(word) && !known.contains(word));
        offenders.extend(unknown.map(|name| format!("{page}: nothing is named {name}")));
    }
    assert_none("correct these names", &offenders);
}

//! Compares the pages that are written by hand with the definitions of commands and responses.

use std::fs;
use std::path::PathBuf;

use clap::Parser as _;
use clap::error::ErrorKind;
use hcube_api::messages::{PublishAck, PullResponse};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::args::Cli;

/// The pages below `docs` and the README.
fn pages() -> Vec<PathBuf> {
    let is_page = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "md");
    let listed = fs::read_dir("../docs").unwrap().map(|entry| entry.unwrap().path());
    listed.filter(is_page).chain(["../README.md".into()]).collect()
}

/// The commands in inline code and in blocks.
fn commands(page: &str) -> Vec<&str> {
    let (mut code, mut in_block) = (Vec::new(), false);
    for line in page.lines() {
        if line.starts_with("```") {
            in_block = !in_block;
        } else if in_block {
            code.push(line);
        } else {
            code.extend(line.split('`').skip(1).step_by(2));
        }
    }
    code.retain(|code| code.starts_with("hcube "));
    code
}

/// Splits a line like a shell, up to the end of its first command.
fn words(line: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut quote = None;
    for c in line.chars() {
        match (quote, c) {
            (None, '|' | ';' | '&' | '>' | '<' | '#' | '$' | ')') => break,
            (None, ' ') => words.push(String::new()),
            (None, '"' | '\'') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            (_, c) => words.last_mut().unwrap().push(c),
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

#[test]
fn documented_commands_and_options_exist() {
    let (mut offenders, mut known) = (Vec::new(), 0);
    for page in pages() {
        let text = fs::read_to_string(&page).unwrap();
        for line in commands(&text) {
            let words = words(line);
            // `...` and [OPTION] stand for any arguments.
            if words.iter().any(|word| word.contains("...") || word.starts_with('[')) {
                continue;
            }
            known += 1;
            // Text may leave out arguments, and have placeholders for them.
            let error = Cli::try_parse_from(&words).err().map(|error| error.kind());
            if let Some(kind @ (ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand)) = error {
                offenders.push(format!("{}: {line}: {kind}", page.display()));
            }
        }
    }
    assert!(
        known > 100 && offenders.is_empty(),
        "{known} are known; correct these:\n{}",
        offenders.join("\n")
    );
}

/// The JSON after a mark is what a peer would send: it has all fields and no others.
fn is_complete<T: DeserializeOwned + Serialize>(page: &str, name: &str) -> bool {
    let mark = format!("<!-- response: {name} -->\n```json\n");
    let (_, after) = page.split_once(&mark).unwrap();
    let (json, _) = after.split_once("\n```").unwrap();
    let sent = serde_json::to_value(serde_json::from_str::<T>(json).unwrap()).unwrap();
    sent == serde_json::from_str::<Value>(json).unwrap()
}

#[test]
fn documented_responses_are_complete() {
    let page = fs::read_to_string("../docs/http-api.md").unwrap();
    assert!(is_complete::<PublishAck>(&page, "PublishAck"));
    assert!(is_complete::<PullResponse>(&page, "PullResponse"));
}

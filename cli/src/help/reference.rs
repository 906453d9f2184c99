//! Generates the pages in `docs/reference` from the definitions of commands, settings, endpoints and error codes.

mod errors;
mod http;
mod limits;
mod pages;
mod settings;

use std::fmt::Write as _;

use clap::{Arg, Command, CommandFactory as _};
use hcube_api::openapi::Port;

use crate::args::Cli;

const INTRODUCTION: &str = "\
# Commands

`hcube COMMAND --help` prints the same. This page is generated from `cli/src/args.rs`.
";

#[test]
fn references_of_the_book_are_current() {
    for (name, page) in [
        ("commands", commands()),
        ("settings", settings::page()),
        ("http", http::endpoints_page(Port::Client)),
        ("admin", http::endpoints_page(Port::Admin)),
        ("types", http::types_page()),
        ("errors", errors::page()),
    ] {
        let path = format!("../docs/reference/{name}.md");
        if std::env::var_os("HCUBE_BLESS").is_some() {
            std::fs::write(&path, &page).expect("the page can be written");
        }
        let is_current = std::fs::read_to_string(&path).is_ok_and(|committed| committed == page);
        assert!(
            is_current,
            "docs/reference/{name}.md differs; to update it: HCUBE_BLESS=1 tests/run --stage unit -- reference"
        );
    }
}

fn commands() -> String {
    let mut command = Cli::command();
    command.build();
    let mut page = INTRODUCTION.to_owned();
    for subcommand in visible(&command) {
        write_command(&mut page, subcommand, "##");
    }
    page.push_str("\n## Options of all commands\n\n");
    for arg in command.get_arguments().filter(|arg| arg.is_global_set() && !arg.is_hide_set()) {
        page.push_str(&describe(arg));
    }
    write_examples(&mut page, &command);
    page
}

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

fn write_command(page: &mut String, command: &Command, heading: &str) {
    let name = command.get_bin_name().unwrap_or_default();
    let about = command.get_long_about().or(command.get_about());
    let about = escape(&about.map(ToString::to_string).unwrap_or_default());
    write!(page, "\n{heading} {name}\n{about}\n").expect("writing to a string cannot fail");
    let mut subcommands = visible(command).peekable();
    if subcommands.peek().is_some() {
        return subcommands.for_each(|subcommand| write_command(page, subcommand, "###"));
    }
    let usage = command.clone().render_usage().to_string();
    let usage = usage.trim_start_matches("Usage: ");
    write!(page, "\n```text\n{usage}\n```\n").expect("writing to a string cannot fail");
    if name == settings::COMMAND {
        return page.push_str("\n[Settings of a peer](settings.md) describes the options.\n");
    }
    let is_own = |arg: &&Arg| !arg.is_global_set() && !arg.is_hide_set() && arg.get_id() != "help";
    let options: String = command.get_arguments().filter(is_own).map(describe).collect();
    if !options.is_empty() {
        write!(page, "\n{options}").expect("writing to a string cannot fail");
    }
    write_examples(page, command);
}

/// The text that `--help` prints after the options.
fn write_examples(page: &mut String, command: &Command) {
    if let Some(examples) = command.get_after_help() {
        write!(page, "\n```text\n{examples}\n```\n").expect("writing to a string cannot fail");
    }
}

/// A list item with the argument and its description.
fn describe(arg: &Arg) -> String {
    let short = arg.get_short().filter(|_| arg.get_long().is_some());
    let short = short.map(|short| format!("-{short}, ")).unwrap_or_default();
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut item = format!("- `{short}{arg}`: {}", escape(&help).replace("\n\n", ". "));
    let takes_values = arg.get_action().takes_values();
    if takes_values && !arg.is_hide_possible_values_set() {
        let values: Vec<String> =
            arg.get_possible_values().iter().map(|value| format!("`{}`", value.get_name())).collect();
        if !values.is_empty() {
            item += &format!(" ({})", values.join(", "));
        }
    }
    let default = default_of(arg);
    if takes_values && !arg.is_hide_default_value_set() && !default.is_empty() {
        item += &format!(" \\[default: {default}\\]");
    }
    if let Some(variable) = arg.get_env() {
        item += &format!(" \\[env: `{}`\\]", variable.to_string_lossy());
    }
    item + "\n"
}

fn default_of(arg: &Arg) -> String {
    let values: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    values.join(" ")
}

/// Escapes the text outside of backticks for Markdown.
fn escape(text: &str) -> String {
    let escape = |(index, part): (usize, &str)| {
        let is_code = index % 2 == 1;
        let special = |c: char| !is_code && ['*', '<', '[', ']'].contains(&c);
        part.chars().map(|c| if special(c) { format!("\\{c}") } else { c.to_string() }).collect::<String>()
    };
    text.split('`').enumerate().map(escape).collect::<Vec<_>>().join("`")
}

//! Shell completions. They include the topics, groups and peers of the running hypercube.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command, CommandFactory as _};
use clap_complete::engine::{ArgValueCandidates, CompletionCandidate};
use clap_complete::env::{CompleteEnv, Shells};
use hcube_api::Code;
use hcube_api::cluster::MemberSummary;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::Output;
use hcube_client::{Client, Error};

use crate::args::Cli;
use crate::install::{config, local};

/// The script sets this variable when it asks for candidates.
const VARIABLE: &str = "HCUBE_COMPLETE";
/// Timeout for the hypercube. A completion without candidates is better than a slow one.
const TIMEOUT: Duration = Duration::from_millis(700);

/// Prints candidates and exits, if the shell asks for them. Call this before anything else.
pub fn answer() {
    if std::env::var_os(VARIABLE).is_some() {
        CompleteEnv::with_factory(|| with_candidates(Cli::command())).var(VARIABLE).complete();
    }
}

/// Prints the script that makes a shell ask for candidates.
pub fn print_script(shell: clap_complete::Shell, output: &Output) -> anyhow::Result<()> {
    let shells = Shells::builtins();
    let shell = shells.completer(&shell.to_string()).with_context(|| format!("{shell} is not supported"))?;
    let mut script = Vec::new();
    shell.write_registration(VARIABLE, "hcube", "hcube", "hcube", &mut script)?;
    output.write(&script)
}

/// Adds candidates to all arguments that name something in the hypercube.
fn with_candidates(command: Command) -> Command {
    // The name of a new topic or group is not in the list.
    let (is_new, is_copy) = (command.get_name() == "create", command.get_name() == "copy");
    // Hidden candidates only appear if there are no others.
    let hide_option = |arg: Arg| if arg.is_positional() { arg } else { arg.hide(true) };
    let command = command.mut_args(|arg| match arg.get_id().as_str() {
        "topic" | "topics" | "view" if !is_new => arg.add(ArgValueCandidates::new(topics)),
        "to" if is_copy => arg.add(ArgValueCandidates::new(topics)),
        "group" if !is_new => arg.add(ArgValueCandidates::new(groups)),
        "peer" | "replica" | "lost" => arg.add(ArgValueCandidates::new(peers)),
        "code" => arg.add(ArgValueCandidates::new(codes)),
        _ => arg,
    });
    let command = command.mut_args(hide_option).disable_help_flag(true);
    command.mut_subcommands(with_candidates)
}

fn codes() -> Vec<CompletionCandidate> {
    Code::ALL.iter().map(|code| CompletionCandidate::new(code.as_str())).collect()
}

fn topics() -> Vec<CompletionCandidate> {
    candidates(async |client| {
        Ok(client.list_topics().await?.into_iter().map(|topic| topic.name.to_string()).collect())
    })
}

/// The groups of the topics in the command line, otherwise of all topics.
fn groups() -> Vec<CompletionCandidate> {
    candidates(async |client| {
        let (mut topics, words) = (client.list_topics().await?, words());
        let is_named = |topic: &str| words.iter().any(|word| word == topic);
        if topics.iter().any(|topic| is_named(topic.name.as_str())) {
            topics.retain(|topic| is_named(topic.name.as_str()));
        }
        let mut groups = Vec::new();
        for topic in topics {
            groups.extend(client.groups(&topic.name).await?.into_iter().map(|group| group.group.to_string()));
            let kafka_groups = client.kafka_groups(Some(&topic.name)).await?;
            groups.extend(kafka_groups.into_iter().map(|group| group.group.to_string()));
        }
        Ok(groups)
    })
}

fn peers() -> Vec<CompletionCandidate> {
    if words().iter().any(|word| word == "local" || word == "logs") {
        let fleet = local::view_default();
        let labels = fleet.iter().flat_map(|fleet| fleet.cube().vertices().map(|vertex| fleet.label(vertex)));
        return labels.map(CompletionCandidate::new).collect();
    }
    let label = |member: MemberSummary| member.label.to_string();
    candidates(async |client| Ok(client.cluster().await?.members.into_iter().map(label).collect()))
}

/// Candidates from the selected hypercube; none if it does not respond in time.
fn candidates(request: impl AsyncFnOnce(Client) -> Result<Vec<String>, Error>) -> Vec<CompletionCandidate> {
    let found = || {
        let builder = selected()?.builder().ok()?;
        let client = builder.request_timeout(TIMEOUT).retry_timeout(TIMEOUT).build().ok()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
        runtime.block_on(async { tokio::time::timeout(TIMEOUT, request(client)).await.ok()?.ok() })
    };
    found().unwrap_or_default().into_iter().map(CompletionCandidate::new).collect()
}

/// The hypercube that the options in the command line select. `None` on Kubernetes, where a port-forward takes too long.
fn selected() -> Option<Connection> {
    let words = words();
    let matches = Cli::command().ignore_errors(true).try_get_matches_from(words).ok()?;
    if ["context", "namespace", "hypercube"].iter().any(|name| matches.contains_id(name)) {
        return None;
    }
    let endpoints: Vec<String> = matches.get_many("endpoint").into_iter().flatten().cloned().collect();
    let file = |name| path(&matches, name);
    config::connection(&endpoints, file("ca_file"), file("token_file"), local::default_dir().as_deref()).ok()
}

fn path<'m>(matches: &'m ArgMatches, name: &str) -> Option<&'m Path> {
    matches.get_one::<PathBuf>(name).map(PathBuf::as_path)
}

/// The words of the command line that is being completed, which the script passes after `--`.
fn words() -> Vec<OsString> {
    std::env::args_os().skip_while(|word| word != "--").skip(1).collect()
}

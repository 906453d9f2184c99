//! The `hcube` command.

use std::process::ExitCode;

use anyhow::Context as _;
use clap::parser::ValueSource;
use clap::{CommandFactory as _, Parser as _};
use hcube_cli_common::connection::Connection;
use hcube_cli_common::exit;
use hcube_cli_common::output::{Output, StdoutClosed, print_error, with_causes};

mod access;
mod archive;
mod args;
mod cluster;
mod help;
mod install;
mod k8s;
mod messages;
mod rough_time;
mod top;
mod topics;

use args::tips::add_tip;
use args::{Cli, Command, Global, NodeCli};
use install::local::args::LocalCommand;
use k8s::PortForward;
use k8s::args::{ArgSources, Target};

/// Runs the command that the arguments of this process name.
pub fn run_process() -> ExitCode {
    help::completion::answer();
    let (cli, target) = parse_node_args().unwrap_or_else(parse_args);
    let output = Output::new(cli.global.output);
    let result = run_to_end(cli, target, &output).and_then(|()| output.flush());
    match result {
        Ok(()) => ExitCode::SUCCESS,
        // For example `hcube pull | head`.
        Err(error) if error.is::<StdoutClosed>() => ExitCode::SUCCESS,
        Err(error) => {
            // Print the results from before the failure.
            let _ = output.flush();
            let code = exit::code_of(&error);
            print_error(with_causes(&error));
            if let Some(next_step) = exit::next_step_after(&error) {
                print_error(next_step);
            }
            if code == exit::UNREACHABLE && target == Target::Endpoints {
                print_error(format_args!(
                    "find the cause with `hcube doctor`, start the hypercube of this machine with `{}`, or select another one \
                     with --endpoint",
                    install::server::start_command()
                ));
            }
            ExitCode::from(code)
        }
    }
}

/// Parses the arguments of `hcube node`; returns `None` for other commands.
fn parse_node_args() -> Option<(Cli, Target)> {
    let mut words = std::env::args_os().skip(1).peekable();
    words.next_if(|word| word == "node")?;
    let NodeCli { global, command } = NodeCli::parse_from(std::iter::once("hcube node".into()).chain(words));
    Some((Cli { global, command: Command::Node(Box::new(command)) }, Target::Endpoints))
}

/// Parses the arguments and selects the target. Exits on a usage error.
fn parse_args() -> (Cli, Target) {
    let is_plugin = std::env::args().next().is_some_and(|program| k8s::args::is_plugin(&program));
    let mut definition = help::headings::add(args::short::with_cluster_quotas(Cli::command()));
    if is_plugin {
        definition = definition.bin_name("kubectl hcube");
    }
    let matches = definition.try_get_matches_from_mut(std::env::args_os());
    let matches = matches.unwrap_or_else(|error| add_tip(error).exit());
    let mut cli = args::short::from_matches(&matches).unwrap_or_else(|error| error.exit());
    if let Command::Short(short) = cli.command {
        cli.command = short.expand();
    }
    let kube =
        ["context", "namespace", "hypercube", "service_account"].map(|name| matches.value_source(name));
    let kube = kube.into_iter().flatten().max();
    let sources = ArgSources { endpoint: matches.value_source("endpoint"), kube, is_plugin };
    let usage_error = |reason: &str| -> ! {
        definition.clone().error(clap::error::ErrorKind::ArgumentConflict, reason).exit()
    };
    let target = match &cli.command {
        command if command.is_local() && kube == Some(ValueSource::CommandLine) => {
            usage_error("this command does not support Kubernetes options")
        }
        command
            if command.ignores_endpoint()
                && sources.endpoint == Some(ValueSource::CommandLine)
                && !cli.global.endpoint.iter().all(|url| is_loopback(url)) =>
        {
            usage_error(
                "this command only concerns this machine; remove --endpoint, or run the command on that one",
            )
        }
        Command::Publish(args) if args.atomic && args.publisher.is_some() && args.sequence.is_none() => {
            usage_error("with --atomic, a publisher needs --sequence, a number that rises with each publish")
        }
        command if command.is_local() => Target::Endpoints,
        Command::Bench(args) if args.pods.is_some() => match sources.endpoint {
            Some(ValueSource::CommandLine) => usage_error(
                "--pods needs a Hypercube on Kubernetes; select it with --namespace and --hypercube instead of --endpoint",
            ),
            _ => Target::Kubernetes,
        },
        Command::K8s(_) => {
            ArgSources { is_plugin: true, ..sources }.target().unwrap_or_else(|reason| usage_error(reason))
        }
        _ => sources.target().unwrap_or_else(|reason| usage_error(reason)),
    };
    (cli, target)
}

fn is_loopback(endpoint: &str) -> bool {
    let url = hcube_client::parse_endpoint(endpoint.trim());
    url.is_ok_and(|url| {
        url.host_str().is_some_and(|host| ["localhost", "[::1]"].contains(&host) || host.starts_with("127."))
    })
}

fn run_to_end(cli: Cli, target: Target, output: &Output) -> anyhow::Result<()> {
    anyhow::ensure!(
        cfg!(target_os = "linux") || !cli.command.runs_peers(),
        "peers run on Linux only; here, hcube is a client of other machines: use --endpoint, or a Kubernetes context"
    );
    if let Command::Node(command) = cli.command {
        return install::node::run(*command);
    }
    let runtime = tokio::runtime::Runtime::new().context("cannot start the async runtime")?;
    let result = runtime.block_on(run(cli, target, output));
    // Do not wait for a thread that may still be blocked on stdin.
    runtime.shutdown_background();
    result
}

async fn run(cli: Cli, target: Target, output: &Output) -> anyhow::Result<()> {
    if let Command::K8s(command) = cli.command {
        return k8s::run(command, &cli.global.kube, output).await;
    }
    let kube = cli.global.kube.clone();
    let connected = match target {
        Target::Endpoints if cli.command.is_local() => Ok((Connection::default(), None)),
        _ => connect(cli.global, target).await,
    };
    if matches!(cli.command, Command::Doctor) {
        let kube = Some(&kube).filter(|_| target == Target::Kubernetes);
        return cluster::doctor::run(connected, kube, output).await;
    }
    let (connection, forward) = connected?;
    // These two inject faults, and measure them.
    let reports_retries = !matches!(cli.command, Command::Verify(_) | Command::Bench(_));
    let connection = Connection { reports_retries, ..connection };
    let result = match cli.command {
        Command::Bench(args) if args.pods.is_some() => k8s::bench(&args, &kube, &connection, output).await,
        command => run_command(command, &connection, forward.as_ref(), output).await,
    };
    result.map_err(|error| match forward.as_ref().and_then(PortForward::last_error) {
        Some(cause) if exit::code_of(&error) == exit::UNREACHABLE => {
            error.context(format!("port-forward failed: {cause}"))
        }
        None if exit::code_of(&error) == exit::UNREACHABLE => match connection.default_port() {
            Some(explanation) => error.context(explanation),
            None => error,
        },
        _ => error,
    })
}

/// Finds the selected hypercube. On Kubernetes, opens a port-forward.
async fn connect(global: Global, target: Target) -> anyhow::Result<(Connection, Option<PortForward>)> {
    let Global { endpoint, ca_file, token_file, kube, .. } = global;
    match target {
        Target::Endpoints => {
            let local = install::local::default_dir().filter(|dir| dir.join("url").exists());
            let dir = local.or_else(install::server::default_dir);
            let (ca_file, token_file) = (ca_file.as_deref(), token_file.as_deref());
            let connection = match install::server::selected_dir() {
                Some(dir) => Connection::find(&endpoint, ca_file, token_file, Some(&dir))?,
                None => install::config::connection(&endpoint, ca_file, token_file, dir.as_deref())?,
            };
            Ok((install::server::with_administration(connection)?, None))
        }
        Target::Kubernetes => {
            let forward = k8s::connect(&kube).await?;
            let mut connection = forward.connection();
            if ca_file.is_some() {
                (connection.ca_file, connection.ca) = (ca_file, None);
            }
            if token_file.is_some() {
                (connection.token_file, connection.token) = (token_file, None);
            }
            Ok((connection, Some(forward)))
        }
    }
}

async fn run_command(
    command: Command,
    connection: &Connection,
    forward: Option<&PortForward>,
    output: &Output,
) -> anyhow::Result<()> {
    let client = || connection.client();
    match command {
        Command::Demo(args) => hcube_verify::demo::run(args, output).await,
        Command::Local(command) => {
            if matches!(command, LocalCommand::Up(_)) {
                install::config::report_saved_endpoint(output);
            }
            install::local::run(command, output).await
        }
        Command::Config(command) => install::config::run(command, output),
        Command::Server(command) => install::server::run(command, output).await,
        Command::Topic(command) => topics::topic::run(command, connection, forward, output).await,
        Command::Publish(args) => messages::publish::run(args, connection, output).await,
        Command::Pull(args) => messages::pull::run(args, &client()?, output).await,
        Command::Subscribe(args) if args.no_ack => messages::ack::lease(&args, connection, output).await,
        Command::Subscribe(args) => messages::subscribe::run(args, connection, output).await,
        Command::Work(args) => messages::work::run(args, connection, output).await,
        Command::Ack(args) => messages::ack::run(args, &client()?, output).await,
        Command::Publisher(command) => messages::publisher::run(command, &client()?, output).await,
        Command::Group(command) => topics::group::run(command, &client()?, output).await,
        Command::Transaction(command) => topics::transaction::run(command, &client()?, output).await,
        Command::Get(args) => messages::keys::get(args, connection, output).await,
        Command::Set(args) => messages::keys::set(args, connection, output).await,
        Command::Unset(args) => messages::keys::unset(args, connection, output).await,
        Command::Archive(command) => archive::run(command, connection, forward, output).await,
        Command::Backup(args) => topics::backup::run(args, connection, output).await,
        Command::Restore(args) => topics::backup::restore::run(args, connection, output).await,
        Command::Replica(command) => cluster::replica::run(command, &client()?, output).await,
        Command::Route(args) => cluster::route(args, &client()?, output).await,
        Command::Quota(command) => access::quota::run(command, connection, forward, output).await,
        Command::Cluster(command) => cluster::run(command, connection, forward, output).await,
        Command::Top(args) => top::run(args, connection, output).await,
        Command::Console(args) => cluster::console::run(args, connection, output).await,
        Command::Token(command) => access::token::run(command, connection, forward, output).await,
        Command::User(command) => access::user::run(command, connection, forward, output).await,
        Command::Acl(command) => access::acl::run(command, connection, forward, output).await,
        Command::Auth(command) => access::auth(command, connection, forward, output).await,
        Command::Block(args) => access::set_blocked(args, true, connection, forward, output).await,
        Command::Unblock(args) => access::set_blocked(args, false, connection, forward, output).await,
        Command::Verify(args) => hcube_verify::verify::run(args, connection, output).await,
        Command::Bench(args) => hcube_verify::bench::run(args, connection, output).await,
        Command::Explain { code } => help::explain::run(code.as_deref(), output),
        Command::K8s(_) | Command::Doctor => unreachable!("handled by `run`"),
        Command::Short(_) => unreachable!("expanded by `parse_args`"),
        Command::Completions { shell } => help::completion::print_script(shell, output),
        Command::Manual { dir } => help::manual::write(&dir),
        Command::Node(_) => unreachable!("handled by `run_to_end`"),
    }
}

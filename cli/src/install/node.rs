//! `hcube node`: runs one peer.

use std::io::{self, Read as _};

use tokio::sync::oneshot;

use crate::install::local::args::NodeCommand;

/// Runs the peer until SIGTERM or, if requested, until stdin is closed.
pub fn run(command: NodeCommand) -> anyhow::Result<()> {
    let NodeCommand::Run(args) = command;
    hcube_node::run::main_with(&args.peer, args.end_with_stdin.then(end_of_stdin))
}

/// The channel closes when stdin is closed, which happens when the parent process exits for any reason.
fn end_of_stdin() -> oneshot::Receiver<()> {
    let (sender, ended) = oneshot::channel::<()>();
    std::thread::spawn(move || {
        let mut byte = [0];
        while !matches!(io::stdin().read(&mut byte), Ok(0) | Err(_)) {}
        drop(sender);
    });
    ended
}

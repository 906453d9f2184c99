//! The `hcube` command. Its code is a library, because cargo compiles that while it still optimizes the peer.

fn main() -> std::process::ExitCode {
    hcube_cli::run_process()
}

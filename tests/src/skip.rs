//! Tests that cannot run on this machine. They fail, unless `HCUBE_ALLOW_SKIP` names what is missing.
//!
//! `tests/skip.sh` does the same for scripts.

use std::io::Write as _;

/// Fails the current test, which lacks a precondition such as `netns`. If the skip is allowed, records it and returns `None`.
///
/// `tests/run` counts the test as skipped, even if the rest of it passes.
#[must_use]
#[allow(clippy::print_stdout, reason = "without tests/run, only this line shows the skip")]
pub fn skip_or_fail<T>(precondition: &str, cause: &str) -> Option<T> {
    let cause = cause.trim().replace(['\n', '\t'], " ");
    let allowed = std::env::var("HCUBE_ALLOW_SKIP").unwrap_or_default();
    assert!(
        allowed.split(',').any(|name| name == precondition),
        "this test cannot run: {cause}; HCUBE_ALLOW_SKIP={precondition} allows skipping it"
    );
    println!("skipped: {cause}");
    if let Some(path) = std::env::var_os("HCUBE_SKIPPED") {
        let thread = std::thread::current();
        let test = thread.name().expect("the thread of the test checks its preconditions");
        // One write, because tests run side by side.
        let line = format!("{test}\t{precondition}\t{cause}\n");
        let file = std::fs::File::options().append(true).create(true).open(path);
        file.and_then(|mut file| file.write_all(line.as_bytes())).expect("HCUBE_SKIPPED is writable");
    }
    None
}

/// Runs a command that sets up a precondition. If it fails, this is [`skip_or_fail`] with its error as the cause.
pub(crate) fn set_up(precondition: &str, command: &mut std::process::Command) -> Option<()> {
    let error = match command.output() {
        Ok(output) if output.status.success() => return Some(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    skip_or_fail(precondition, &format!("{command:?} has failed: {error}"))
}

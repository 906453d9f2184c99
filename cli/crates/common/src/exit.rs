//! Exit codes, as documented by `hcube --help`.

use std::fmt;

use hcube_client::Error;

use crate::next_step::next_step;

/// General failure, explained on stderr.
pub const FAILURE: u8 = 1;
/// Invalid arguments; `clap` sets this code.
const USAGE: u8 = 2;
/// The requested object does not exist.
pub const NOT_FOUND: u8 = 3;
/// Some messages were not acknowledged.
pub const UNACKNOWLEDGED: u8 = 4;
/// No peer could be reached.
pub const UNREACHABLE: u8 = 5;

/// An exit code of the command.
#[derive(Debug, Clone, Copy)]
pub struct ExitCodeInfo {
    pub code: u8,
    pub meaning: &'static str,
    pub next_step: &'static str,
}

/// All exit codes.
pub const CODES: [ExitCodeInfo; 6] = [
    ExitCodeInfo { code: 0, meaning: "success", next_step: "nothing to do" },
    ExitCodeInfo {
        code: FAILURE,
        meaning: "failure, explained on stderr",
        next_step: "read the message on stderr; `hcube explain CODE` explains the code in it",
    },
    ExitCodeInfo {
        code: USAGE,
        meaning: "usage error",
        next_step: "see the arguments of the command with --help",
    },
    ExitCodeInfo {
        code: NOT_FOUND,
        meaning: "not found: topic, group, replica, hypercube or context",
        next_step: "list what exists, for example with `hcube topic list`",
    },
    ExitCodeInfo {
        code: UNACKNOWLEDGED,
        meaning: "some messages were not acknowledged",
        next_step: "the message on stderr lists them; they may be stored, so check before you publish them again",
    },
    ExitCodeInfo {
        code: UNREACHABLE,
        meaning: "no peer could be reached",
        next_step: "start a local hypercube with `hcube local up`, or find the cause with `hcube doctor`",
    },
];

/// The exit codes as a section of the help text.
pub fn help() -> String {
    let lines = CODES.iter().map(|info| format!("\n  {}  {}", info.code, info.meaning));
    format!("Exit codes:{}", lines.collect::<String>())
}

/// An error with an exit code.
#[derive(Debug)]
pub struct ExitError {
    code: u8,
    text: String,
}

impl ExitError {
    pub fn not_found(text: impl Into<String>) -> Self {
        Self { code: NOT_FOUND, text: text.into() }
    }

    pub fn unreachable(text: impl Into<String>) -> Self {
        Self { code: UNREACHABLE, text: text.into() }
    }

    pub fn unacknowledged(text: impl Into<String>) -> Self {
        Self { code: UNACKNOWLEDGED, text: text.into() }
    }
}

impl fmt::Display for ExitError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for ExitError {}

/// Returns the exit code of the first cause that has one, otherwise [`FAILURE`].
pub fn code_of(error: &anyhow::Error) -> u8 {
    let code = error.chain().find_map(|cause| match cause.downcast_ref::<ExitError>() {
        Some(coded) => Some(coded.code),
        None => cause.downcast_ref::<Error>().map(code_of_request),
    });
    code.unwrap_or(FAILURE)
}

/// Returns what the user can do about the error of a request.
pub fn next_step_after(error: &anyhow::Error) -> Option<&'static str> {
    let request = error.chain().find_map(|cause| cause.downcast_ref::<Error>())?;
    request.code().map(next_step)
}

fn code_of_request(error: &Error) -> u8 {
    match error {
        Error::Problem(problem) if problem.status == 404 => NOT_FOUND,
        Error::Unreachable { .. } | Error::Disconnected { .. } | Error::Timeout { .. } => UNREACHABLE,
        Error::RetriesExhausted { last, .. } => code_of_request(last),
        _ => FAILURE,
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;
    use hcube_api::Code;

    use super::*;

    #[test]
    fn context_keeps_the_exit_code() {
        let error = anyhow::Error::new(ExitError::not_found("no topic")).context("while describing");
        assert_eq!(code_of(&error), NOT_FOUND);
        assert_eq!(code_of(&anyhow!("anything else")), FAILURE);
    }

    #[test]
    fn refused_clients_get_advice() {
        for (code, option) in [
            (Code::Unauthorized, "--token-file"),
            (Code::Forbidden, "hcube auth can-i"),
            (Code::TlsRequired, "--ca-file"),
        ] {
            let error =
                anyhow::Error::new(Error::from(hcube_api::Problem::new(code, ""))).context("while listing");
            assert!(next_step_after(&error).is_some_and(|text| text.contains(option)), "{code}");
        }
    }

    #[test]
    fn a_timeout_has_the_exit_code_of_its_last_error() {
        let refused = |code| Error::Problem(Box::new(hcube_api::Problem::new(code, "")));
        let code = |error: Error| code_of(&error.into());
        assert_eq!(code(refused(hcube_api::Code::UnknownTopic)), NOT_FOUND);
        assert_eq!(code(refused(hcube_api::Code::TopicExists)), FAILURE);
        let last = Box::new(Error::Unreachable { endpoint: "e".into(), reason: "r".into() });
        assert_eq!(code(Error::RetriesExhausted { after_ms: 1, maybe_executed: false, last }), UNREACHABLE);
    }
}

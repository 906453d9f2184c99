//! `hcube explain`: the error codes of the HTTP API and the exit codes of the command.

use hcube_api::Code;
use hcube_api::error::Retry;
use hcube_cli_common::exit::{self, ExitCodeInfo, ExitError};
use hcube_cli_common::next_step::next_step;
use hcube_cli_common::output::{Output, Table};
use serde::Serialize;

/// A code in the JSON output.
#[derive(Debug, Serialize)]
struct Explanation {
    /// `unknown-topic` of the API, or `3` of the command.
    code: String,
    /// HTTP status; null for an exit code.
    status: Option<u16>,
    title: &'static str,
    cause: &'static str,
    next_step: &'static str,
    /// Whether the same request may succeed later: `never`, `later` or `if-idempotent`; null for an exit code.
    retry: Option<&'static str>,
}

/// Explains one code, or lists all.
pub fn run(code: Option<&str>, output: &Output) -> anyhow::Result<()> {
    let all: Vec<Explanation> = all().collect();
    let Some(code) = code else { return output.document(&all, |all| table(all)) };
    let wanted = code.trim().trim_end_matches(':').to_lowercase();
    let Some(found) = all.iter().find(|known| known.code == wanted) else {
        let similar = all
            .iter()
            .filter(|known| known.code.split('-').any(|word| word.len() > 2 && wanted.contains(word)));
        let similar: Vec<&str> = similar.map(|known| known.code.as_str()).collect();
        let hint = match similar.as_slice() {
            [] => "list all codes with `hcube explain`".to_owned(),
            similar => format!("similar codes: {}", similar.join(" ")),
        };
        return Err(ExitError::not_found(format!("there is no code {code}; {hint}")).into());
    };
    if output.is_json() { output.json(found) } else { output.write(text(found).as_bytes()) }
}

fn all() -> impl Iterator<Item = Explanation> {
    Code::ALL.iter().map(|code| of_api(*code)).chain(exit::CODES.iter().map(of_command))
}

fn of_api(code: Code) -> Explanation {
    let retry = match code.retry() {
        Retry::Never => "never",
        Retry::Later => "later",
        Retry::IfIdempotent => "if-idempotent",
    };
    Explanation {
        code: code.to_string(),
        status: Some(code.status().as_u16()),
        title: code.title(),
        cause: code.doc(),
        next_step: next_step(code),
        retry: Some(retry),
    }
}

fn of_command(info: &ExitCodeInfo) -> Explanation {
    let ExitCodeInfo { code, meaning, next_step } = *info;
    Explanation {
        code: code.to_string(),
        status: None,
        title: "Exit code of the command",
        cause: meaning,
        next_step,
        retry: None,
    }
}

fn text(explanation: &Explanation) -> String {
    let Explanation { code, status, title, cause, next_step, retry } = explanation;
    let status = status.map(|status| format!(" (HTTP {status})")).unwrap_or_default();
    let retry = match retry {
        Some("later") => "\nRetry:     the same request may succeed later",
        Some("if-idempotent") => {
            "\nRetry:     the request may have been executed; repeat it only if that does no harm"
        }
        _ => "",
    };
    format!("{code}: {title}{status}\nCause:     {cause}\nNext step: {next_step}{retry}\n")
}

fn table(all: &[Explanation]) -> Table {
    let mut table = Table::new(["code", "HTTP", "meaning"]);
    for Explanation { code, status, title, cause, .. } in all {
        let (status, meaning) = match status {
            Some(status) => (status.to_string(), title),
            None => ("exit code".to_owned(), cause),
        };
        table.row([code.clone(), status, (*meaning).to_owned()]);
    }
    table
}

#[cfg(test)]
mod tests {
    use hcube_cli_common::output::Format;
    use hcube_cli_common::output::captured::Captured;

    use super::*;

    fn explained(code: Option<&str>, format: Format) -> anyhow::Result<String> {
        let captured = Captured::default();
        run(code, &captured.output(format)).map(|()| captured.text())
    }

    #[test]
    fn every_code_is_explained() {
        let list = explained(None, Format::Table).unwrap();
        for code in Code::ALL {
            assert!(list.contains(code.as_str()), "{code}");
            let text = explained(Some(code.as_str()), Format::Table).unwrap();
            assert!(text.contains(code.doc()) && text.contains(next_step(*code)), "{text}");
        }
        let all: serde_json::Value = serde_json::from_str(&explained(None, Format::Json).unwrap()).unwrap();
        assert_eq!(all.as_array().unwrap().len(), Code::ALL.len() + exit::CODES.len());
        assert!(explained(Some("5"), Format::Table).unwrap().contains("no peer could be reached"));
    }

    #[test]
    fn unknown_codes_get_similar_ones() {
        let error = explained(Some("leader"), Format::Table).unwrap_err();
        assert_eq!(exit::code_of(&error), exit::NOT_FOUND);
        assert!(error.to_string().contains("no-leader"), "{error}");
        assert!(explained(Some("No-Leader:"), Format::Table).is_ok(), "as copied from an error");
    }
}

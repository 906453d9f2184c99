//! Generates the reference of the error codes.

use std::fmt::Write as _;

use hcube_api::error::{Code, Retry};
use hcube_cli_common::next_step::next_step;

const INTRODUCTION: &str = "\
# Error codes

Every error response is a problem document (RFC 9457) with one of these codes, and the command `hcube` prints them too.
`hcube explain CODE` shows the same text. Codes are stable across versions.
";

/// The page.
pub fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for code in Code::ALL {
        let retry = match code.retry() {
            Retry::Never => "",
            Retry::Later => " The same request may succeed later.",
            Retry::IfIdempotent => " Repeat the request only if it may be executed twice.",
        };
        let (title, status) = (code.title(), code.status().as_u16());
        write!(
            page,
            "\n## {code}\n**{title}** (HTTP status {status}). {}{retry}\n\nNext step: {}.\n",
            code.doc(),
            next_step(*code)
        )
        .expect("writing to a string cannot fail");
    }
    page
}

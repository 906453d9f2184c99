//! The web console: files inside of the program. They need no token, but the data that they load does.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::LazyLock;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use hcube_api::{Code, Problem};
use http::header::{self, HeaderMap, HeaderName, HeaderValue};
use http::{Method, Request, StatusCode};

use super::body::{Body, Response};
use super::response;

/// The path of the console, without its last slash.
const PATH: &str = "/console";
const INDEX: &str = "index.html";

/// Only files of the console may be loaded or requested, and text never becomes markup.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

macro_rules! console_files {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../../console/", $name)))),*]
    };
}

/// All files of the console by name.
const FILES: &[(&str, &str)] = console_files![
    "access-view.js" "access.js"
    "api.js" "captions.js" "command-line.js" "compare.js" "content.js" "cube-view.js" "cube.css" "cube.js" "data.js"
    "dialogs.js" "dom.js" "download.js" "draft.js" "fields.js" "filter-syntax.js" "filter.js" "form.js" "format.js"
    "group-data.js" "group-dialogs.js" "group-tables.js" "group-view.js" "groups-view.js" "headers.js" "health.js"
    "history.js" "holes.js" "icon.svg" "index.html" "journey.js" "key-dialog.js" "keys-view.js" "lag.js" "layout.js" "main.js"
    "markdown.js" "matrix.js" "message-list.js" "message-status.js" "message.js" "messages-view.js" "overview.js"
    "parts.js" "peers-view.js" "plan.js" "poll.js" "problems-view.js" "problems.js" "publish-view.js" "redraw.js"
    "rights.js" "router.js" "selection.js" "sse.js" "style.css" "table.js" "tail.js" "topic-dialogs.js"
    "topic-figures.js" "topic-heading.js" "topic-settings.js" "topic-view.js" "topics-view.js" "transactions.js"
    "units.js" "views.css"
];

/// The runbooks, which the console shows beside problems.
const RUNBOOKS: (&str, &str) = ("runbooks.md", include_str!("../../../docs/runbooks.md"));

/// A file as it is sent.
#[derive(Debug)]
struct ServedFile {
    media_type: &'static str,
    text: &'static str,
    compressed: Bytes,
    etag: HeaderValue,
}

/// Compressed when the console is opened for the first time. Until then, it needs no memory.
static SERVED: LazyLock<BTreeMap<&str, ServedFile>> = LazyLock::new(|| {
    FILES.iter().chain([&RUNBOOKS]).map(|(name, text)| (*name, ServedFile::new(name, text))).collect()
});

impl ServedFile {
    fn new(name: &str, text: &'static str) -> Self {
        let media_type = match name.rsplit('.').next() {
            Some("html") => "text/html; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "text/plain; charset=utf-8",
        };
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(text.as_bytes()).expect("a vector accepts all bytes");
        let compressed = encoder.finish().expect("a vector accepts all bytes").into();
        // Weak, because the compressed file has the same tag.
        let etag = format!("W/\"{:08x}\"", crc32c::crc32c(text.as_bytes()));
        let etag = HeaderValue::try_from(etag).expect("hexadecimal digits are visible ASCII");
        Self { media_type, text, compressed, etag }
    }
}

/// Responds to a request for a file of the console. Returns `None` for other paths.
///
/// # Errors
/// `method-not-allowed`.
pub(super) fn respond<B>(request: &Request<B>) -> Option<Result<Response, Problem>> {
    let name = request.uri().path().strip_prefix(PATH)?;
    if name.is_empty() {
        // Relative, so that it also works behind a proxy with a path of its own.
        let mut redirect = response::empty(StatusCode::PERMANENT_REDIRECT);
        redirect.headers_mut().insert(header::LOCATION, HeaderValue::from_static("console/"));
        return Some(Ok(redirect));
    }
    let name = name.strip_prefix('/')?;
    let file = SERVED.get(if name.is_empty() { INDEX } else { name })?;
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        let problem = Problem::new(Code::MethodNotAllowed, "this path supports GET, HEAD");
        return Some(Err(problem.with("allow", "GET, HEAD")));
    }
    Some(Ok(serve(file, request.headers())))
}

fn serve(file: &ServedFile, headers: &HeaderMap) -> Response {
    let contains = |name: HeaderName, wanted: &str| {
        headers.get(name).and_then(|value| value.to_str().ok()).is_some_and(|value| value.contains(wanted))
    };
    let mut served = if contains(header::IF_NONE_MATCH, file.etag.to_str().unwrap_or_default()) {
        response::empty(StatusCode::NOT_MODIFIED)
    } else if contains(header::ACCEPT_ENCODING, "gzip") {
        let body = Body::buffers([file.compressed.clone()]);
        let mut compressed = response::with_body(StatusCode::OK, file.media_type, body);
        compressed.headers_mut().insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        compressed
    } else {
        let body = Body::buffers([Bytes::from_static(file.text.as_bytes())]);
        response::with_body(StatusCode::OK, file.media_type, body)
    };
    let headers = served.headers_mut();
    headers.insert(header::ETAG, file.etag.clone());
    for (name, value) in [
        // Browsers ask each time whether a file has changed, because a peer may have another version after a restart.
        (header::CACHE_CONTROL, "no-cache"),
        (header::VARY, "accept-encoding"),
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    served
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    /// Maximum size of all compressed files.
    const COMPRESSED_BYTES_MAX: usize = 130_000;

    fn get(path: &str, headers: &[(HeaderName, &str)]) -> Option<Response> {
        let mut request = Request::get(path);
        for (name, value) in headers {
            request = request.header(name, *value);
        }
        respond(&request.body(()).unwrap()).map(Result::unwrap)
    }

    #[test]
    fn every_file_is_served() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("console");
        let names = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name());
        // Only the type checker reads declarations.
        let names = names.map(|name| name.into_string().unwrap()).filter(|name| !name.ends_with(".d.ts"));
        let mut names: Vec<String> = names.collect();
        names.sort();
        assert_eq!(names, FILES.iter().map(|(name, _)| *name).collect::<Vec<_>>());
    }

    #[test]
    fn the_console_is_small() {
        let bytes: usize = SERVED.values().map(|file| file.compressed.len()).sum();
        assert!(bytes <= COMPRESSED_BYTES_MAX, "{bytes} compressed bytes");
    }

    #[test]
    fn files_are_compressed_for_browsers() {
        let plain = get("/console/", &[]).unwrap();
        assert_eq!(plain.headers()[header::CONTENT_TYPE], "text/html; charset=utf-8");
        assert!(!plain.headers().contains_key(header::CONTENT_ENCODING));
        let compressed = get("/console/main.js", &[(header::ACCEPT_ENCODING, "gzip, deflate, br")]).unwrap();
        assert_eq!(compressed.headers()[header::CONTENT_ENCODING], "gzip");
        assert!(compressed.body().len() < get("/console/main.js", &[]).unwrap().body().len());
    }

    #[test]
    fn unchanged_files_are_not_sent_again() {
        let first = get("/console/style.css", &[]).unwrap();
        let etag = first.headers()[header::ETAG].to_str().unwrap();
        let second = get("/console/style.css", &[(header::IF_NONE_MATCH, etag)]).unwrap();
        assert_eq!((second.status(), second.body().len()), (StatusCode::NOT_MODIFIED, Some(0)));
        assert_eq!(
            get("/console/cube.css", &[(header::IF_NONE_MATCH, etag)]).unwrap().status(),
            StatusCode::OK
        );
    }

    #[test]
    fn other_paths_and_methods_are_refused() {
        for path in
            ["/", "/consoles", "/console/none.js", "/console/../console/main.js", "/console/types.d.ts"]
        {
            assert!(get(path, &[]).is_none(), "{path}");
        }
        assert_eq!(get("/console", &[]).unwrap().headers()[header::LOCATION], "console/");
        let posted = respond(&Request::post("/console/").body(()).unwrap()).unwrap();
        assert_eq!(posted.unwrap_err().code, Code::MethodNotAllowed);
    }
}

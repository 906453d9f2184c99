//! Stores the W3C Trace Context of a request with its message, so that consumers continue the trace.

use bytes::Bytes;
use hcube_core::limits::OLD_HEADERS_MAX;
use hcube_core::record::Record;
use http::{HeaderMap, HeaderValue};

const NAMES: [&str; 2] = ["traceparent", "tracestate"];

/// Adds the context, unless the message has its own. Proxies add these headers too, so they must never cause a refusal: those
/// that exceed a limit of the message are left out.
pub(super) fn add(request: &HeaderMap, record: &mut Record, bytes_max: usize) {
    if record.headers.iter().any(|(name, _)| NAMES.contains(&name.as_str())) {
        return;
    }
    for name in NAMES {
        let lines: Vec<&[u8]> = request.get_all(name).iter().map(HeaderValue::as_bytes).collect();
        let value = Bytes::from(lines.join(&b','));
        let fits = record.headers.len() < OLD_HEADERS_MAX
            && record.payload_bytes() + name.len() + value.len() <= bytes_max;
        if value.is_empty() || !fits {
            return;
        }
        record.headers.push((name.to_owned(), value));
    }
}

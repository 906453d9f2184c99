//! Limits that every published message is checked against.

use hcube_core::limits;
use hcube_core::record::Record;

use crate::error::{Code, Problem};
use crate::media::PublishFormat;

/// Limits of one publish request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublishLimits {
    /// Maximum size of key, headers and value of one message together, in bytes.
    pub message_bytes: usize,
    /// Maximum number of messages in one request.
    pub messages: usize,
}

impl Default for PublishLimits {
    fn default() -> Self {
        Self { message_bytes: limits::MESSAGE_BYTES_DEFAULT, messages: limits::BATCH_RECORDS_MAX as usize }
    }
}

impl PublishLimits {
    /// Maximum size of the request body. A peer stops reading there and responds `batch-too-large`, or
    /// `message-too-large` to a single message.
    #[must_use]
    pub fn body_bytes(self, format: PublishFormat) -> usize {
        let lengths = limits::LARGE_BATCH_BYTES_MAX - limits::MESSAGE_BYTES_MAX;
        let batch_bytes = limits::BATCH_BYTES_MAX.max(self.message_bytes + lengths);
        match format {
            PublishFormat::Single => self.message_bytes,
            PublishFormat::Batch => batch_bytes,
            // Base64 grows data by a third, and each line repeats the field names.
            PublishFormat::Ndjson => (2 * limits::BATCH_BYTES_MAX).max(batch_bytes + self.message_bytes / 3),
        }
    }
}

/// Checks a message against the limits. They are the same for all formats.
///
/// # Errors
/// `message-too-large`, `invalid-argument`.
pub(super) fn check_record(record: &Record, limits: PublishLimits) -> Result<(), Problem> {
    let bytes = record.payload_bytes();
    if bytes > limits.message_bytes {
        let detail = format!(
            "key, headers and value together have {bytes} bytes; the limit is {}; to raise it, use `hcube topic alter --max-message-bytes`",
            limits.message_bytes
        );
        return Err(Problem::new(Code::MessageTooLarge, detail));
    }
    if record.headers.len() > limits::HEADERS_MAX {
        return Err(Problem::invalid(format!(
            "the message has {} headers; the limit is {}",
            record.headers.len(),
            limits::HEADERS_MAX
        )));
    }
    Ok(())
}

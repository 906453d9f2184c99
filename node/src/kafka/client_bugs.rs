//! All that depends on the name of a client: the bugs that nothing else can recognize.

use std::time::Duration;

use kacrab_protocol::generated::ApiKey;

use crate::service::access::connection::ConnectionState;

/// A producer that does not hang usually ends its transaction within this time after adding offsets.
const HANG_TIMEOUT: Duration = Duration::from_secs(3);
const LOOKUP_DELAY: Duration = Duration::from_secs(1);

/// Confluent's bindings replace the name of the library with their own.
fn is_librdkafka(connection: &ConnectionState) -> bool {
    connection
        .software
        .get()
        .is_some_and(|name| name.contains("rdkafka") || name.starts_with("confluent-kafka"))
}

/// Whether a gap in the client's sequences may close by itself. librdkafka, in all versions up to 2.16.
///
/// When a leader changes, it can send a batch ahead of one that has just failed on another connection. The error for a gap would end it.
pub(super) fn may_overtake_failed_batch(connection: &ConnectionState) -> bool {
    is_librdkafka(connection)
}

/// Whether a temporary error for a batch may block the client. librdkafka, in all versions up to 2.16.
///
/// If the error arrives during an abort, it queues the batch again after its purge, and waits for it until the transaction times out.
pub(super) fn may_hang_in_abort(connection: &ConnectionState) -> bool {
    is_librdkafka(connection)
}

/// Whether a request for a transaction may come from KafkaJS, up to 2.2.4. It has no name, and knows only version 1 of these requests.
///
/// It repeats neither an end nor `AddOffsetsToTxn` after a temporary error, and offsets only after `UNKNOWN_TOPIC_OR_PARTITION`.
/// A failed end finishes its producer, so no late one can reach a next transaction.
pub(super) fn may_not_repeat(connection: &ConnectionState, version: i16) -> bool {
    version == 1 && connection.software.get().is_none()
}

/// Whether the client may hang after this request, until one of its connections closes. `before` is the result for the previous one.
/// librdkafka, in all versions up to 2.16.
///
/// A producer remembers the coordinator of its group. If that peer was missing from the metadata once, the producer waits without a
/// timeout for a connection that it has given up. It only looks for the coordinator again when another connection changes.
pub(super) fn may_hang_after(request: &[u8], connection: &ConnectionState, before: bool) -> bool {
    let is = |key: ApiKey| request.starts_with(&(key as i16).to_be_bytes());
    if is(ApiKey::AddOffsetsToTxn) { is_librdkafka(connection) } else { before && !is(ApiKey::EndTxn) }
}

/// How long the client waits for the coordinator of a transaction that has offsets. librdkafka, in all versions up to 2.16.
///
/// If one peer had both coordinators, the connection that would end that hang is gone. The producer repeats its offsets after 500 ms,
/// so its connection to the new coordinator must open later than that.
pub(super) fn lookup_delay(connection: &ConnectionState) -> Duration {
    if is_librdkafka(connection) { LOOKUP_DELAY } else { Duration::ZERO }
}

/// Ends when a silent client is likely to hang. One that is only slow connects again, and keeps its transaction.
pub(super) async fn hangs() {
    tokio::time::sleep(HANG_TIMEOUT).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection(software: &str) -> ConnectionState {
        let connection = ConnectionState::default();
        connection.software.set(software.as_bytes());
        connection
    }

    #[test]
    fn only_librdkafka_may_overtake_a_failed_batch() {
        let names = ["librdkafka/2.0.2", "confluent-kafka-go/2.16", "apache-kafka-java/4.3.1", "kgo/1.22"];
        assert_eq!(
            names.map(|name| may_overtake_failed_batch(&connection(name))),
            [true, true, false, false]
        );
    }

    #[test]
    fn only_librdkafka_may_hang_in_an_abort() {
        let names = ["confluent-kafka-python/2.16", "apache-kafka-java/3.9.1"];
        assert_eq!(names.map(|name| may_hang_in_abort(&connection(name))), [true, false]);
    }

    #[test]
    fn only_a_client_like_kafkajs_may_not_repeat() {
        let nameless = ConnectionState::default();
        assert_eq!([0, 1, 2].map(|version| may_not_repeat(&nameless, version)), [false, true, false]);
        assert!(!may_not_repeat(&connection("librdkafka/2.0.2"), 1));
    }

    #[test]
    fn only_librdkafka_may_hang_between_its_offsets_and_the_end() {
        let keys =
            [ApiKey::AddPartitionsToTxn, ApiKey::AddOffsetsToTxn, ApiKey::AddPartitionsToTxn, ApiKey::EndTxn];
        for (software, expected) in
            [("confluent-kafka-python/2.16", [false, true, true, false]), ("kgo/1.22", [false; 4])]
        {
            let connection = connection(software);
            let mut may_hang = false;
            let found = keys.map(|key| {
                may_hang = may_hang_after(&(key as i16).to_be_bytes(), &connection, may_hang);
                may_hang
            });
            assert_eq!(found, expected, "{software}");
            assert_eq!(lookup_delay(&connection).is_zero(), !expected[1], "{software}");
        }
    }
}

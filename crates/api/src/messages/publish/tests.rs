//! Tests of publish requests and their responses.

use http::{HeaderName, HeaderValue};
use proptest::prelude::*;

use super::*;
use crate::media;

fn map(pairs: &[(&'static str, &str)]) -> HeaderMap {
    let header = |(name, value): &(&'static str, &str)| {
        (HeaderName::from_static(name), HeaderValue::from_bytes(value.as_bytes()).unwrap())
    };
    pairs.iter().map(header).collect()
}

fn parse(pairs: &[(&'static str, &str)]) -> Result<PublishRequest, Code> {
    PublishRequest::parse(&map(pairs), None).map_err(|problem| problem.code)
}

const ID: &str = "0123456789abcdef0123456789abcdef";

#[test]
fn a_body_without_headers_is_one_message() {
    let request = parse(&[]).unwrap();
    let read = request.messages("hi".into(), PublishLimits::default()).unwrap();
    assert_eq!(read.len(), 1);
    assert_eq!(read[0].record, Record { value: "hi".into(), ..Record::default() });
}

#[test]
fn headers_of_a_single_message_are_kept() {
    let request = parse(&[
        ("content-type", "text/plain; charset=utf-8"),
        ("ce-id", "%41"),
        ("hcube-header-region", "n%C3%B8rd"),
        ("hcube-key", "a%00b"),
        ("hcube-partition", "4"),
        ("accept", "*/*"),
    ])
    .unwrap();
    assert_eq!(request.partition, Some(4));
    assert_eq!(request.key.as_deref(), Some(&b"a\0b"[..]));
    let headers: Vec<(&str, &[u8])> = request.headers.iter().map(|(n, v)| (n.as_str(), &v[..])).collect();
    let region = ("region", "nørd".as_bytes());
    assert_eq!(headers, [("ce-id", &b"%41"[..]), ("content-type", b"text/plain; charset=utf-8"), region]);
}

#[test]
fn headers_that_http_would_change_are_refused() {
    let with = |name: &str, value: &'static [u8]| {
        let headers = vec![(name.to_owned(), Bytes::from_static(value))];
        PublishRequest { headers, ..parse(&[]).unwrap() }.to_headers().map_err(|problem| problem.code)
    };
    assert!(with("region", b"\xff\n").is_ok());
    for (name, value) in [("Region", &b""[..]), ("", b""), ("a b", b""), ("ce-id", b"\n")] {
        assert_eq!(with(name, value), Err(Code::InvalidArgument), "{name}");
    }
}

#[test]
fn headers_in_latin_1_are_refused() {
    for name in ["hcube-key", "hcube-header-city", "ce-subject", "content-type"] {
        let map = |value: &[u8]| {
            HeaderMap::from_iter([(HeaderName::from_static(name), HeaderValue::from_bytes(value).unwrap())])
        };
        let refused = PublishRequest::parse(&map(b"K\xf6ln"), None).unwrap_err();
        assert_eq!(refused.code, Code::InvalidArgument);
        assert!(refused.detail.starts_with(name), "{refused}");
        assert!(PublishRequest::parse(&map("Köln".as_bytes()), None).is_ok(), "{name}");
    }
    let binary = parse(&[("hcube-key", "%F6")]).unwrap();
    assert_eq!(binary.key.as_deref(), Some(&b"\xf6"[..]));
}

#[test]
fn lines_may_be_in_utf16() {
    let request = parse(&[("content-type", "application/ndjson; charset=utf-16")]).unwrap();
    let text = "\u{feff}{\"value\":\"Köln\"}\r\n{\"value\":\"日本\"}\r\n";
    let body: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let read = request.messages(body.into(), PublishLimits::default()).unwrap();
    assert_eq!(
        read.iter().map(|message| &message.record.value[..]).collect::<Vec<_>>(),
        ["Köln", "日本"].map(str::as_bytes)
    );
    let large: Vec<u8> = format!("{{\"value\":\"{}\"}}", "日".repeat(3 << 20))
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    assert_eq!(
        request.messages(large.into(), PublishLimits::default()).unwrap_err().code,
        Code::BatchTooLarge
    );
}

#[test]
fn a_missing_line_end_is_explained_with_curl() {
    let request = parse(&[("content-type", media::NDJSON)]).unwrap();
    let joined = request.messages("{\"value\":1}{\"value\":2}".into(), PublishLimits::default()).unwrap_err();
    assert!(joined.detail.contains("--data-binary"), "{joined}");
    assert_eq!(LineFault::of(&joined), Some(LineFault::SeveralMessages));
}

#[test]
fn a_producer_needs_id_and_sequence() {
    let full = parse(&[("hcube-producer-id", ID), ("hcube-producer-epoch", "2"), ("hcube-sequence", "9")]);
    let producer = full.unwrap().producer;
    assert_eq!((producer.id.to_string().as_str(), producer.epoch, producer.sequence), (ID, 2, 9));
    for wrong in [
        &[("hcube-producer-id", ID)][..],
        &[("hcube-sequence", "1")],
        &[("hcube-producer-id", "xyz"), ("hcube-sequence", "1")],
        &[("hcube-producer-id", ID), ("hcube-sequence", "-1")],
        &[("hcube-producer-id", ID), ("hcube-sequence", "1"), ("hcube-sequence", "2")],
        &[("hcube-producer-id", "00000000000000000000000000000000"), ("hcube-sequence", "1")],
        &[("hcube-partition", "65536")],
        &[("hcube-key", "%")],
        &[("hcube-header-", "x")],
        &[("content-type", media::NDJSON), ("hcube-key", "k")],
        &[("content-type", media::NDJSON), ("ce-id", "k")],
        &[("content-type", media::BATCH)],
        &[
            ("content-type", media::BATCH),
            ("hcube-partition", "0"),
            ("hcube-producer-id", ID),
            ("hcube-sequence", "1"),
        ],
    ] {
        assert_eq!(parse(wrong), Err(Code::InvalidArgument), "{wrong:?}");
    }
}

#[test]
fn partition_comes_from_header_or_query() {
    let both = |header, query| PublishRequest::parse(&map(&[("hcube-partition", header)]), Some(query));
    assert_eq!(PublishRequest::parse(&map(&[]), Some("partition=3")).unwrap().partition, Some(3));
    assert_eq!(both("3", "partition=3").unwrap().partition, Some(3));
    assert_eq!(both("3", "partition=4").unwrap_err().code, Code::InvalidArgument);
}

#[test]
fn the_partition_of_a_line_takes_precedence_over_the_request() {
    let request = parse(&[("content-type", media::NDJSON), ("hcube-partition", "1")]).unwrap();
    let body = "{\"value\":1,\"partition\":2}\n{\"value\":1}";
    let read = request.messages(body.into(), PublishLimits::default()).unwrap();
    assert_eq!(read.iter().map(|message| message.partition).collect::<Vec<_>>(), [Some(2), Some(1)]);
}

#[test]
fn limits_apply_to_binary_batches() {
    let request = parse(&[("content-type", media::BATCH), ("hcube-partition", "1")]).unwrap();
    let record = Record { value: "hello".into(), ..Record::default() };
    let batch = Batch::build(BatchProducer::default(), [&record, &record]).unwrap();
    let read = request.messages(batch.bytes().clone(), PublishLimits::default()).unwrap();
    assert_eq!(read.iter().map(|message| message.line).collect::<Vec<_>>(), [1, 2]);
    let code = |body: Bytes, limits| request.messages(body, limits).unwrap_err().code;
    let small = PublishLimits { message_bytes: 4, messages: 9 };
    assert_eq!(code(batch.bytes().clone(), small), Code::MessageTooLarge);
    let few = PublishLimits { message_bytes: 9, messages: 1 };
    assert_eq!(code(batch.bytes().clone(), few), Code::BatchTooLarge);
    let truncated = batch.bytes().slice(..batch.bytes().len() - 1);
    assert_eq!(code(truncated, PublishLimits::default()), Code::InvalidBatch);
}

#[test]
fn an_idempotent_publish_goes_to_one_partition() {
    let lines = "{\"value\":1,\"partition\":0}\n{\"value\":2}\n{\"value\":3,\"partition\":1}";
    let plain = parse(&[("content-type", media::NDJSON)]).unwrap();
    let idempotent =
        parse(&[("content-type", media::NDJSON), ("hcube-producer-id", ID), ("hcube-sequence", "1")])
            .unwrap();
    let messages = |body: &'static str| plain.messages(body.into(), PublishLimits::default()).unwrap();
    let parts = plain.distribute(messages(lines), 2, 1).unwrap();
    assert_eq!(parts.iter().map(|(p, records)| (*p, records.len())).collect::<Vec<_>>(), [(0, 1), (1, 2)]);
    let refused = idempotent.distribute(messages(lines), 2, 1).unwrap_err();
    assert_eq!((refused.code, refused.line), (Code::InvalidArgument, Some(2)));
    let two = "{\"value\":1,\"partition\":0}\n{\"value\":3,\"partition\":1}";
    assert_eq!(idempotent.distribute(messages(two), 2, 1).unwrap_err().code, Code::InvalidArgument);
    assert!(idempotent.distribute(messages("{\"value\":2}"), 1, 0).is_ok());
    let far = plain.distribute(messages("{\"value\":2,\"partition\":9}"), 2, 1).unwrap_err();
    assert_eq!((far.code, far.line), (Code::UnknownPartition, Some(1)));
}

#[test]
fn a_partial_failure_reports_the_result_of_each_partition() {
    let ack = PublishAck { partition: 0, offset: 5, count: 2, timestamp_ms: 1, duplicate: false };
    let failed = FailedPart { partition: 1, count: 3, code: Code::NoLeader, detail: "slot 9".into() };
    let response = BatchAck { acks: vec![ack], failed: vec![failed], default_partition: Some(1) };
    let problem = response.clone().into_problem(Problem::new(Code::NoLeader, "slot 9"));
    let read: Problem = serde_json::from_slice(&problem.to_json()).unwrap();
    assert_eq!(BatchAck::from_problem(&read), Some(response));
    assert_eq!(BatchAck::from_problem(&Problem::invalid("refused")), None);
}

proptest! {
    #[test]
    fn single_publishes_round_trip(
        key in prop::option::of(prop::collection::vec(any::<u8>(), 0..20)), partition: Option<u16>,
        mut headers in prop::collection::vec(("[a-b][a-z0-9-]{0,9}", prop::collection::vec(any::<u8>(), 0..20)), 0..5),
        id: u128, epoch: u32, sequence: u64,
    ) {
        headers.sort_by(|(a, _), (b, _)| a.cmp(b));
        let producer = if id == 0 { BatchProducer::default() } else { BatchProducer { id: ProducerId(id), epoch, sequence } };
        let headers = headers.into_iter().map(|(name, value)| (name, value.into())).collect();
        let request = PublishRequest { format: PublishFormat::Single, producer, partition, key: key.map(Bytes::from), headers };
        prop_assert_eq!(PublishRequest::parse(&request.to_headers().unwrap(), None), Ok(request));
    }

    #[test]
    fn random_header_values_never_panic(
        values in prop::collection::vec((0usize..7, prop::collection::vec(32u8..=255, 0..20)), 0..8),
        body in prop::collection::vec(any::<u8>(), 0..60),
    ) {
        let names = [headers::KEY, headers::PARTITION, headers::PRODUCER_ID, headers::PRODUCER_EPOCH,
            headers::SEQUENCE, "content-type", "hcube-header-x"];
        let map: HeaderMap = values.iter()
            .filter_map(|(name, value)| {
                Some((HeaderName::from_static(names[*name]), HeaderValue::from_bytes(value).ok()?))
            })
            .collect();
        if let Ok(request) = PublishRequest::parse(&map, None) {
            let _ = request.messages(body.into(), PublishLimits::default());
        }
    }
}

#[test]
fn cloud_events_get_the_names_of_the_kafka_binding_on_request() {
    let event = map(&[("ce-id", "50%"), ("ce-subject", "K%C3%B6ln"), ("content-type", "text/plain")]);
    let stored = PublishRequest::parse(&event, Some("cloudevents=kafka")).unwrap().headers;
    let expected = [("ce_id", "50%"), ("ce_subject", "Köln"), ("content-type", "text/plain")];
    assert_eq!(stored, expected.map(|(name, value)| (name.to_owned(), Bytes::from(value))));
    assert!(PublishRequest::parse(&event, Some("cloudevents=amqp")).is_err());
}

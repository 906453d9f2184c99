//! Publishers and subscribers continue at another peer without loss or repetition.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test; clippy only excuses functions marked as such"
)]

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Stdio;
use std::sync::mpsc::channel;

use hcube_tests::history::value;
use hcube_tests::{Events, HttpPublisher, LocalCluster, eventually, program, raw, seconds};
use rustix::process::Signal;

/// Messages of the publisher `p` with these numbers.
fn values(range: std::ops::Range<u64>) -> Vec<String> {
    range.map(|number| value("p", number)).collect()
}

fn publish(publisher: &mut HttpPublisher, range: std::ops::Range<u64>) {
    for value in values(range) {
        let _ = publisher.publish(&value);
    }
}

#[test]
fn subscribers_resume_at_another_peer() {
    let cluster = LocalCluster::up(5);
    cluster.create_topic("t", 1);
    // Killing the leader is the hardest case.
    let target = cluster.leader("t", 0);
    let others: Vec<u16> = cluster.vertices().filter(|vertex| *vertex != target).collect();
    let endpoints: Vec<String> = others.iter().map(|vertex| cluster.endpoint(*vertex)).collect();
    let url = |vertex: u16| format!("{}/v1/topics/t/messages", cluster.endpoint(vertex));

    // `hcube subscribe --follow`, with the peer to be killed as its first endpoint.
    let mut command = cluster.command(&["subscribe", "t", "--follow", "--from", "earliest"]);
    let all = [vec![cluster.endpoint(target)], endpoints.clone()].concat();
    command.env("HCUBE_ENDPOINT", all.join(",")).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut follower = command.spawn().unwrap();
    let (sender, followed) = channel();
    let stdout = follower.stdout.take().unwrap();
    let reader = std::thread::spawn(move || {
        for line in BufReader::new(stdout).lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    let expect_followed = |range: std::ops::Range<u64>| {
        for expected in values(range) {
            let line = followed.recv_timeout(seconds(60));
            assert_eq!(line.as_deref(), Ok(expected.as_str()), "hcube subscribe --follow");
        }
    };

    let events = Events::open(&format!("{}?from=earliest", url(target)), None);
    let mut publisher = HttpPublisher::register(&endpoints, None, "t", 0);
    publish(&mut publisher, 0..50);
    let mut seen = events.take(50, seconds(30));
    expect_followed(0..50);
    cluster.kill(target);
    // Events in transit may still arrive.
    seen.extend(events.rest(seconds(10)));
    let last_id = seen.last().unwrap().id.clone();
    publish(&mut publisher, 50..100);

    // The new stream continues exactly after the last event of the old one.
    let resumed = Events::open(&url(others[1]), Some(&last_id));
    seen.extend(resumed.take(100 - seen.len(), seconds(30)));
    let got: Vec<&str> = seen.iter().map(hcube_tests::events::SseEvent::value).collect();
    assert_eq!(got, values(0..100));
    expect_followed(50..100);

    // Resume at the restarted peer, with an event id from another one.
    cluster.start(target);
    let back = Events::open(&url(target), Some(&seen[79].id));
    let got: Vec<String> = back.take(20, seconds(30)).iter().map(|event| event.value().to_owned()).collect();
    assert_eq!(got, values(80..100));
    // All open streams receive a new message.
    publish(&mut publisher, 100..101);
    for stream in [&back, &resumed] {
        assert_eq!(stream.take(1, seconds(30))[0].value(), value("p", 100));
    }
    expect_followed(100..101);
    let _ = follower.kill();
    let _ = follower.wait();
    let _ = reader.join();
}

#[test]
fn a_registered_publisher_gets_the_same_offset_for_a_retry_after_failover() {
    let cluster = LocalCluster::up(5);
    cluster.create_topic("t", 1);
    let endpoints = cluster.endpoints();
    let mut publisher = HttpPublisher::register(&endpoints, Some("named"), "t", 0);
    let offsets: Vec<u64> = values(0..5).iter().map(|value| publisher.publish(value).offset).collect();
    let target = cluster.leader("t", 0);
    let other = usize::from((target + 1) % 5);
    cluster.kill(target);
    let repeat = |sequence: u64| {
        eventually("a response to a repetition", seconds(30), || {
            let response = publisher.request(other, sequence, &value("p", sequence)).ok()?;
            assert!([200, 503, 504].contains(&response.status), "{response}");
            (response.status == 200).then(|| response.json())
        })
    };
    for sequence in [4, 2, 0] {
        let ack = repeat(sequence);
        assert_eq!(ack["offset"], offsets[usize::try_from(sequence).unwrap()], "sequence {sequence}");
        assert_eq!(ack["duplicate"], true);
    }
    // The next sequence is accepted, a gap is refused.
    let ack = repeat(5);
    assert_eq!((ack["offset"].as_u64(), ack["duplicate"].as_bool()), (Some(5), Some(false)));
    let gap = publisher.request(other, 9, "gap").unwrap().expect_problem(409, "sequence-gap");
    assert_eq!(gap.json()["expected"], 6);
    cluster.start(target);
    // Registering the name again returns the same id with a higher epoch, which fences the older one.
    let mut second = HttpPublisher::register(&endpoints, Some("named"), "t", 0);
    assert_eq!(second.id, publisher.id);
    assert!(second.epoch > publisher.epoch);
    assert_eq!(second.publish("second#0").offset, 6);
    let fenced = publisher.request(usize::from(target), 6, "late").unwrap();
    let _ = fenced.expect_problem(409, "fenced");
    let got = cluster.read(target, "t", 1)[&0].iter().map(|stored| stored.value.clone()).collect::<Vec<_>>();
    assert_eq!(got, [values(0..6), vec![value("second", 0)]].concat());
    cluster.wait_replicas_equal("t", 1);
}

/// A peer that closed this connection would cut off a request that the client sends at the same moment.
#[test]
fn an_idle_connection_is_served_after_sigterm() {
    let cluster = LocalCluster::up(3);
    cluster.kill(2);
    let mut start = program::command(&["local", "start", "2", "--dir"]);
    start.arg(cluster.dir()).env("HCUBE_SHUTDOWN_DELAY_MS", "600000");
    let _ = program::run(start).ok();
    let request = b"GET /v1/topics HTTP/1.1\r\nhost: localhost\r\n\r\n";
    let mut pooled = raw::connect(cluster.base_port + 2);
    pooled.write_all(request).unwrap();
    // The first response is read together with the second one.
    pooled.peek(&mut [0]).unwrap();

    assert!(cluster.process(2).signal(Signal::TERM));
    eventually("the peer is not ready", seconds(60), || {
        (cluster.get(2, "/readyz").status == 503).then_some(())
    });
    std::thread::sleep(seconds(2));
    pooled.write_all(request).unwrap();
    let responses = String::from_utf8(raw::read_to_end(&mut pooled)).unwrap();
    assert_eq!(responses.matches("HTTP/1.1 200").count(), 2, "{responses}");
    assert_eq!(responses.matches("connection: close").count(), 1, "{responses}");
}

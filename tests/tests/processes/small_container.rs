//! A peer in a container with little memory, with many slow clients and with large messages.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test; clippy only excuses functions marked as such"
)]

mod kafka_requests;
mod large_responses;

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use hcube_tests::cgroup::SmallMemory;
use hcube_tests::program::RunningCommand;
use hcube_tests::{LocalCluster, Shape, eventually, program, seconds};

/// The smallest container that `docs/sizing.md` recommends.
const MEMORY_MIB: u64 = 256;
const MESSAGE: &[u8] = br#"{"value":"0123456789012345678901234567890123456789012345678901234567890123456789012345678901234567"}"#;

/// As the operator sets them.
const MALLOC: [(&str, &str); 3] =
    [("MALLOC_ARENA_MAX", "2"), ("MALLOC_MMAP_THRESHOLD_", "65536"), ("MALLOC_TRIM_THRESHOLD_", "65536")];

/// A client that is as slow as the peer allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum SlowClient {
    /// Uploads this many MiB at once.
    Publish(usize),
    Pull,
    Subscribe,
}

impl SlowClient {
    /// Sends one request, and returns the status of its response.
    fn request(self, port: u16, is_over: &AtomicBool) -> io::Result<String> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_read_timeout(Some(seconds(5)))?;
        stream.set_write_timeout(Some(seconds(5)))?;
        let (head, body) = match self {
            Self::Publish(mib) => {
                let body = [MESSAGE, b"\n"].concat().repeat((mib << 20) / (MESSAGE.len() + 1));
                let length = body.len();
                (
                    format!(
                        "POST /v1/topics/t/messages HTTP/1.1\r\ncontent-type: application/x-ndjson\r\ncontent-length: {length}"
                    ),
                    body,
                )
            }
            Self::Pull => {
                ("GET /v1/topics/t/messages?limit=10000&max_bytes=8388608 HTTP/1.1".to_owned(), Vec::new())
            }
            Self::Subscribe => (
                "GET /v1/topics/t/messages?from=earliest HTTP/1.1\r\naccept: text/event-stream".to_owned(),
                Vec::new(),
            ),
        };
        write!(stream, "{head}\r\nhost: localhost\r\n\r\n")?;
        let pause = || std::thread::sleep(Duration::from_millis(200));
        for part in body.chunks(256 << 10) {
            stream.write_all(part)?;
            pause();
        }
        let mut start = [0; 12];
        stream.read_exact(&mut start)?;
        let mut buffer = [0; 16 << 10];
        while !matches!(self, Self::Publish(_))
            && !is_over.load(Ordering::Relaxed)
            && stream.read(&mut buffer)? > 0
        {
            pause();
        }
        Ok(String::from_utf8_lossy(&start[9..]).into_owned())
    }
}

/// Starts a peer again, in the control group.
fn move_to(group: &SmallMemory, cluster: &LocalCluster) {
    cluster.kill(0);
    group.contain(|| {
        let mut start = program::command(&["local", "start", "0", "--dir"]);
        start.arg(cluster.dir()).envs(MALLOC);
        let _ = program::run(start).ok();
    });
}

#[test]
fn a_peer_with_little_memory_refuses_requests_and_survives() {
    let Some(group) = SmallMemory::new(MEMORY_MIB) else { return };
    let cluster = LocalCluster::start_with(Shape { peers: 1, slots: 8, replication: 1 }, |_| {});
    move_to(&group, &cluster);
    cluster.create_topic("t", 8);
    let messages = [MESSAGE, b"\n"].concat().repeat(40_000);
    for _ in 0..10 {
        let _ = cluster.post(0, "t", "application/x-ndjson", messages.clone()).expect(200);
    }
    let kinds = [
        (SlowClient::Publish(1), 60),
        (SlowClient::Publish(4), 20),
        (SlowClient::Pull, 100),
        (SlowClient::Subscribe, 100),
    ];
    let (is_over, statuses) = (AtomicBool::new(false), Mutex::new(BTreeMap::new()));
    let run = &|kind: SlowClient| {
        while !is_over.load(Ordering::Relaxed) {
            let status = kind.request(cluster.base_port, &is_over);
            let status = status.unwrap_or_else(|error| error.kind().to_string());
            let mut statuses = statuses.lock().unwrap_or_else(PoisonError::into_inner);
            *statuses.entry((kind, status)).or_insert(0) += 1;
        }
    };
    std::thread::scope(|scope| {
        for kind in kinds.into_iter().flat_map(|(kind, count)| std::iter::repeat_n(kind, count)) {
            scope.spawn(move || run(kind));
        }
        // Refused publishes are repeated, so both happen.
        std::thread::sleep(seconds(10));
        let has = |status: &str| {
            let statuses = statuses.lock().unwrap_or_else(PoisonError::into_inner);
            statuses.contains_key(&(SlowClient::Publish(1), status.to_owned()))
        };
        let began = Instant::now();
        while began.elapsed() < seconds(60) && !(has("200") && has("503")) {
            std::thread::sleep(seconds(1));
        }
        is_over.store(true, Ordering::Relaxed);
    });
    assert_eq!(group.kills(), 0, "{statuses:?}");
    let statuses = statuses.into_inner().unwrap();
    for status in ["200", "503"] {
        assert!(statuses.contains_key(&(SlowClient::Publish(1), status.to_owned())), "{statuses:?}");
    }
    eventually("a publish", seconds(30), || {
        (cluster.post(0, "t", "text/plain", "still there").status == 200).then_some(())
    });
}

#[test]
fn a_peer_with_little_memory_carries_the_largest_messages() {
    const CLIENTS: usize = 3;
    const MESSAGES: usize = 3;
    const BYTES: usize = (10 << 20) - 1000;
    let Some(group) = SmallMemory::new(MEMORY_MIB) else { return };
    let cluster = LocalCluster::start_with(Shape { peers: 3, slots: 8, replication: 3 }, |_| {});
    move_to(&group, &cluster);
    let _ =
        cluster.hcube(&["topic", "create", "t", "--partitions", "8", "--max-message-bytes", "10MiB"]).ok();
    let file = cluster.dir().join("message");
    std::fs::write(&file, vec![b'x'; BYTES]).unwrap();
    let files = [file.to_str().unwrap(); MESSAGES];
    let kcat = |arguments: &[&str]| {
        let mut kcat = Command::new("kcat");
        kcat.args([
            "-b",
            &format!("127.0.0.1:{}", cluster.base_port),
            "-t",
            "t",
            "-X",
            "message.max.bytes=11000000",
        ]);
        kcat.args(arguments).stdin(Stdio::null());
        kcat
    };
    let hcube = |arguments: &[&str]| program::with_peers(&[cluster.endpoint(0)], arguments);
    let at_once = |commands: Vec<Command>| {
        let running: Vec<_> = commands.into_iter().map(RunningCommand::start).collect();
        running.into_iter().map(|command| command.finish(seconds(180)).ok()).collect::<Vec<_>>()
    };
    let publishers = (0..CLIENTS).flat_map(|client| {
        let codec = ["none", "snappy", "zstd"][client];
        let options =
            ["-P", "-z", codec, "-X", "enable.idempotence=true", "-X", "sticky.partitioning.linger.ms=0"];
        [kcat(&[&options[..], &files].concat()), hcube(&[&["publish", "t", "--whole"][..], &files].concat())]
    });
    at_once(publishers.collect());
    let count = 2 * CLIENTS * MESSAGES;
    let readers = (0..CLIENTS).map(|_| kcat(&["-C", "-o", "beginning", "-e", "-q", "-f", "%S\n"]));
    let mut read = at_once(readers.chain([hcube(&["pull", "t"])]).collect());
    assert_eq!(read.pop().unwrap().matches('x').count() / BYTES, count);
    assert_eq!(read, vec![format!("{BYTES}\n").repeat(count); CLIENTS]);
    assert_eq!(group.kills(), 0);
}

//! Many requests at a time.

use std::io::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use reqwest::blocking::{Client, RequestBuilder};

use crate::http::{self, HttpResponse};

/// Concurrent clients. More than a peer needs to fill its batches.
const CLIENTS: u64 = 16;
/// Pause before a request to an overloaded peer is retried.
pub const BUSY_PAUSE: Duration = Duration::from_millis(50);

fn print_progress(text: &str) {
    // There is nowhere to report that stderr is closed.
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// Runs jobs `0..count` on several threads and prints the progress every 10 s.
pub fn in_parallel(what: &str, count: u64, job: impl Fn(&Client, u64) + Sync) {
    let next = AtomicU64::new(0);
    let (next, job) = (&next, &job);
    let began = Instant::now();
    std::thread::scope(|scope| {
        for worker in 0..CLIENTS {
            scope.spawn(move || {
                let client = http::client();
                let mut last_printed = Instant::now();
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= count {
                        return;
                    }
                    job(&client, number);
                    if worker == 0 && last_printed.elapsed() > Duration::from_secs(10) {
                        last_printed = Instant::now();
                        print_progress(&format!("{what}: {number} of {count}"));
                    }
                }
            });
        }
    });
    print_progress(&format!("{what}: {count} in {:.1} s", began.elapsed().as_secs_f64()));
}

/// Sends a request until it succeeds. Panics when it is refused for good, or after two minutes.
pub fn retry_until_ok(client: &Client, pause: Duration, request: impl Fn() -> RequestBuilder) {
    let began = Instant::now();
    loop {
        match HttpResponse::of(client, request()) {
            Ok(response) if response.status < 300 => return,
            Ok(response)
                if [429, 503, 504, 507].contains(&response.status) && began.elapsed().as_secs() < 120 => {}
            Ok(response) => panic!("{response}"),
            Err(error) if began.elapsed().as_secs() > 120 => panic!("{error}"),
            Err(_) => {}
        }
        std::thread::sleep(pause);
    }
}

//! Clients of the Service that do not retry.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use reqwest::blocking::{Client, RequestBuilder};

use super::Hypercube;
use super::hypercube::forward;
use crate::http::{self, HttpResponse};
use crate::{eventually, seconds};

/// Clients at a time, with a connection each.
const CLIENTS: usize = 4;
/// Pause between two requests of a client.
const PAUSE: Duration = Duration::from_millis(50);

/// How the requests through a Service went.
#[derive(Debug, Default)]
pub struct ServiceRequests {
    pub sent: usize,
    /// All errors.
    pub failed: Vec<String>,
    /// The longest time that a client waited for a successful response.
    pub longest_wait: Duration,
}

impl Hypercube<'_> {
    /// Opens a new connection for each request to the Service, which must be a NodePort, while `scenario` runs.
    #[track_caller]
    pub fn connections_during(&self, scenario: impl FnOnce()) -> ServiceRequests {
        self.requests_during(0, |client, url| client.get(format!("{url}/v1/topics")), scenario)
    }

    /// Publishes through connections that stay open, like most programs, while `scenario` runs.
    #[track_caller]
    pub fn pooled_publishes_during(&self, topic: &str, scenario: impl FnOnce()) -> ServiceRequests {
        let publish = |client: &Client, url: &str| {
            client
                .post(format!("{url}/v1/topics/{topic}/messages"))
                .header("content-type", "text/plain")
                .body("x")
        };
        self.requests_during(CLIENTS, publish, scenario)
    }

    #[track_caller]
    fn requests_during(
        &self,
        idle_connections: usize,
        request: impl Fn(&Client, &str) -> RequestBuilder + Sync,
        scenario: impl FnOnce(),
    ) -> ServiceRequests {
        let port = forward(self.namespace, &self.name);
        http::set_token(port.port, self.token());
        let url = format!("https://127.0.0.1:{}", port.port);
        let client = http::builder().pool_max_idle_per_host(idle_connections);
        let client = client.build().expect("these settings are valid");
        // Kubernetes routes a Service a moment after its pods are ready.
        eventually("a response through the Service", seconds(60), || {
            HttpResponse::of(&client, request(&client, &url)).ok().filter(|response| response.status == 200)
        });
        let began = Instant::now();
        let done = AtomicBool::new(false);
        let send = || {
            let mut requests = ServiceRequests::default();
            let mut last_success = Instant::now();
            while !done.load(Ordering::Relaxed) {
                match HttpResponse::of(&client, request(&client, &url)) {
                    Ok(response) if response.status == 200 => {
                        requests.longest_wait = requests.longest_wait.max(last_success.elapsed());
                        last_success = Instant::now();
                    }
                    Ok(response) => requests.failed.push(response.to_string()),
                    Err(error) => requests.failed.push(format!("after {:.1?}: {error}", began.elapsed())),
                }
                requests.sent += 1;
                std::thread::sleep(PAUSE);
            }
            requests.longest_wait = requests.longest_wait.max(last_success.elapsed());
            requests
        };
        std::thread::scope(|scope| {
            let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(send)).collect();
            // Stop the requests even if the scenario panics.
            let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(scenario));
            done.store(true, Ordering::Relaxed);
            let mut all = ServiceRequests::default();
            for client in clients {
                let one = client.join().expect("the request loop does not panic");
                all.sent += one.sent;
                all.failed.extend(one.failed);
                all.longest_wait = all.longest_wait.max(one.longest_wait);
            }
            if let Err(panic) = result {
                std::panic::resume_unwind(panic);
            }
            all
        })
    }
}

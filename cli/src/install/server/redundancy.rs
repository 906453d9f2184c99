//! What the failure of a server means.

use hcube_metadata::placement::effective_replication;

/// Describes what happens when a server fails, and how to improve it.
pub fn describe(servers: usize, replication: u8) -> String {
    let replicas = effective_replication(replication, servers);
    match (servers, replicas) {
        (0 | 1, _) => "1 server: each message is on one disk only, and nothing works while this server is down. Add two \
                       more servers for three replicas"
            .into(),
        (2, _) => "2 servers: each message is on one disk only, and while one of them is down, its part of the messages is \
                   not available. Add a third server for three replicas"
            .into(),
        (_, 1) => format!(
            "{servers} servers: each message is on one disk only. For three replicas, run `hcube cluster set --replication 3`"
        ),
        (_, replicas) => {
            let failures = match replicas / 2 {
                1 => "one server is".to_owned(),
                several => format!("{several} servers are"),
            };
            format!("{servers} servers: each message has {replicas} replicas, and everything works while {failures} down")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_servers_are_the_first_that_tolerate_a_failure() {
        for (servers, replication, expected) in [
            (1, 3, "one disk only"),
            (2, 3, "one disk only"),
            (3, 3, "3 replicas, and everything works while one server is down"),
            (4, 5, "3 replicas"),
            (5, 5, "5 replicas, and everything works while 2 servers are down"),
            (3, 1, "--replication 3"),
        ] {
            assert!(describe(servers, replication).contains(expected), "{servers} servers");
        }
    }
}

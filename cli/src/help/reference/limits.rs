//! Compares the table of limits in the documentation with the code.

use hcube_core::limits;

/// The numbers in the rows of `docs/limits.md`.
fn documented() -> Vec<(&'static str, u64)> {
    let http = hcube_node::server::Config::default();
    vec![
        ("peers", limits::PEERS_MAX.into()),
        ("slots, set at the creation", limits::SLOTS_MAX.into()),
        ("read replicas of a topic", limits::READ_REPLICAS_MAX.into()),
        ("topics", limits::TOPICS_MAX as u64),
        ("topics of a namespace, by default", limits::NAMESPACE_TOPICS_DEFAULT.into()),
        ("partitions of a namespace, by default", limits::NAMESPACE_PARTITIONS_DEFAULT.into()),
        ("partitions of a topic", limits::PARTITIONS_MAX.into()),
        ("consumer groups of a topic", limits::GROUPS_MAX as u64),
        ("consumer groups that other namespaces have in a topic", limits::FOREIGN_GROUPS_MAX as u64),
        ("producers of a slot within an hour", limits::PRODUCERS_MAX as u64),
        ("characters of a name", limits::NAME_BYTES_MAX as u64),
        ("headers of a message", limits::HEADERS_MAX as u64),
        ("messages of a request", limits::BATCH_RECORDS_MAX.into()),
        (
            "connections of a port, with [enough memory](sizing.md#size-of-machines)",
            http.connections_max as u64,
        ),
        ("requests in flight of a port", http.requests_max as u64),
        ("requests in flight of a connection", http.connection_requests_max as u64),
    ]
}

#[test]
fn documented_limits_are_those_of_the_code() {
    let page = std::fs::read_to_string("../docs/limits.md").unwrap();
    for (title, limit) in documented() {
        let row = page.lines().find(|line| line.starts_with(&format!("| {title} | ")));
        let row = row.unwrap_or_else(|| panic!("docs/limits.md has no row for {title}"));
        let digits = row.split(" | ").nth(1).unwrap_or_default().replace(',', "");
        assert_eq!(digits, limit.to_string(), "{row}");
    }
}

//! Directory of the peers: their addresses, and the order in which requests try them.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use hcube_api::cluster::Cluster;
use hcube_core::ids::Vertex;
use reqwest::Url;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::Error;

/// Base URL of a peer, without a trailing slash.
pub(crate) type EndpointUrl = Arc<str>;

/// Time after a failure during which a peer is tried last.
const SUSPENSION: Duration = Duration::from_secs(2);
/// Time after a failed TLS handshake during which a peer is tried last. Its certificate rarely becomes valid by itself.
const UNTRUSTED_SUSPENSION: Duration = Duration::from_secs(60);
/// How often the client tries to leave a peer that reports an illness. It may not be able to reach the others.
const LEAVE_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of consumer groups whose leaders are remembered.
const GROUPS_MAX: usize = 1_000;
/// Minimum time between two discoveries.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which the members are discovered again. Others may have joined.
const MEMBERS_VALID_FOR: Duration = Duration::from_secs(300);

/// The configured endpoints and the discovered members.
#[derive(Debug)]
pub(crate) struct Directory {
    seeds: Vec<EndpointUrl>,
    scheme: String,
    state: Mutex<DirectoryState>,
    /// Whether a discovery has ended, with or without success.
    has_discovered: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct DirectoryState {
    members: BTreeMap<Vertex, EndpointUrl>,
    zones: BTreeMap<Vertex, String>,
    suspended: BTreeMap<EndpointUrl, Instant>,
    /// When the client has begun to leave these ill peers.
    left: BTreeMap<EndpointUrl, Instant>,
    /// The last peer that responded. It is tried first, which reuses its connections.
    current: Option<EndpointUrl>,
    discovered_at: Option<Instant>,
    /// By the path of a consumer group, the leader of the partition that returned its last messages.
    group_leaders: HashMap<String, Vertex>,
}

impl Directory {
    pub(crate) fn new(seeds: &[Url]) -> Self {
        let scheme = seeds.first().map_or("http", Url::scheme).to_owned();
        let seeds = seeds.iter().map(endpoint).collect();
        Self { seeds, scheme, state: Mutex::default(), has_discovered: watch::Sender::new(false) }
    }

    /// Returns all peers in the order to try them: the peer at vertex `prefer`, the current peer, the configured
    /// endpoints, the other members. Peers that failed recently come last.
    pub(crate) fn candidates(&self, prefer: Option<Vertex>, now: Instant) -> Vec<EndpointUrl> {
        let mut state = self.state();
        state.suspended.retain(|_, until| *until > now);
        let preferred = prefer.and_then(|vertex| state.members.get(&vertex));
        let all =
            preferred.into_iter().chain(&state.current).chain(&self.seeds).chain(state.members.values());
        let (mut healthy, mut failed): (Vec<EndpointUrl>, Vec<EndpointUrl>) = (Vec::new(), Vec::new());
        for endpoint in all {
            let is_left = state.left.get(endpoint).is_some_and(|at| now < *at + SUSPENSION);
            let list =
                if state.suspended.contains_key(endpoint) || is_left { &mut failed } else { &mut healthy };
            if !list.contains(endpoint) {
                list.push(endpoint.clone());
            }
        }
        healthy.append(&mut failed);
        healthy
    }

    /// Records that a peer responded. With `make_current` it is tried first from now on.
    pub(crate) fn record_success(&self, endpoint: &EndpointUrl, make_current: bool) {
        let mut state = self.state();
        state.suspended.remove(endpoint);
        if make_current {
            state.current = Some(endpoint.clone());
        }
    }

    /// Records that a peer responds, but recommends the others.
    pub(crate) fn record_illness(&self, endpoint: &EndpointUrl, now: Instant) {
        let left = &mut self.state().left;
        left.retain(|_, at| now < *at + LEAVE_INTERVAL);
        left.entry(endpoint.clone()).or_insert(now);
    }

    /// Records that a peer failed.
    pub(crate) fn record_failure(&self, endpoint: &EndpointUrl, error: &Error, now: Instant) {
        let is_untrusted = matches!(error, Error::Tls { .. });
        let suspension = if is_untrusted { UNTRUSTED_SUSPENSION } else { SUSPENSION };
        let mut state = self.state();
        state.suspended.insert(endpoint.clone(), now + suspension);
        if state.current.as_ref() == Some(endpoint) {
            state.current = None;
        }
    }

    /// The leader of the partition that returned the last messages of a consumer group.
    pub(crate) fn group_leader(&self, group: &str) -> Option<Vertex> {
        self.state().group_leaders.get(group).copied()
    }

    pub(crate) fn set_group_leader(&self, group: String, leader: Vertex) {
        let leaders = &mut self.state().group_leaders;
        if leaders.len() >= GROUPS_MAX && !leaders.contains_key(&group) {
            leaders.clear();
        }
        leaders.insert(group, leader);
    }

    /// Whether the address of the peer at this vertex is known.
    pub(crate) fn has_member(&self, vertex: Vertex) -> bool {
        self.state().members.contains_key(&vertex)
    }

    /// Whether the members were not discovered yet, or long ago.
    pub(crate) fn is_outdated(&self, now: Instant) -> bool {
        self.state().discovered_at.is_none_or(|at| now.duration_since(at) >= MEMBERS_VALID_FOR)
    }

    /// Returns whether the caller should discover the members now. Only one caller per interval should.
    pub(crate) fn begin_discovery(&self, now: Instant) -> bool {
        let mut state = self.state();
        let due = state.discovered_at.is_none_or(|at| now.duration_since(at) >= DISCOVERY_INTERVAL);
        if due {
            state.discovered_at = Some(now);
        }
        due
    }

    /// Records the end of a discovery.
    pub(crate) fn end_discovery(&self) {
        self.has_discovered.send_replace(true);
    }

    /// Waits for the end of the first discovery.
    pub(crate) async fn first_discovery(&self) {
        let mut has_discovered = self.has_discovered.subscribe();
        // Fails only without a sender, which lives as long as `self`.
        let _ended = has_discovered.wait_for(|ended| *ended).await;
    }

    /// Replaces the list of members. Invalid addresses are ignored.
    pub(crate) fn set_members(&self, cluster: &Cluster) {
        let members = cluster.members.iter();
        let members = members
            .filter_map(|member| Some((member.vertex, endpoint(&self.member_url(&member.client_address)?))));
        let mut state = self.state();
        state.members = members.collect();
        state.zones = cluster.members.iter().map(|member| (member.vertex, member.zone.clone())).collect();
    }

    /// The members in a zone.
    pub(crate) fn members_in(&self, zone: &[u8]) -> Vec<(Vertex, EndpointUrl)> {
        let state = self.state();
        let is_inside = |vertex: &Vertex| state.zones.get(vertex).is_some_and(|name| name.as_bytes() == zone);
        let inside = state.members.iter().filter(|(vertex, _)| is_inside(vertex));
        inside.map(|(vertex, endpoint)| (*vertex, endpoint.clone())).collect()
    }

    /// Returns the URL of a member. All members use TLS, or none.
    pub(crate) fn member_url(&self, client_address: &str) -> Option<Url> {
        Url::parse(&format!("{}://{client_address}", self.scheme)).ok()
    }

    fn state(&self) -> MutexGuard<'_, DirectoryState> {
        self.state.lock().expect("no panic while the directory is locked")
    }
}

fn endpoint(url: &Url) -> EndpointUrl {
    url.as_str().trim_end_matches('/').into()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn directory() -> Directory {
        let seeds = ["http://a:1/", "http://b:2"].map(|text| text.parse().unwrap());
        let directory = Directory::new(&seeds);
        let text = r#"{"cluster_id":"00000000000000000000000000000001","reported_by":"0","version":"0",
            "peers":3,"dimension":2,"replication":3,"epoch":1,"feature_level":1,"edges":[],"slots":[],"losses":[],
            "rebalance":{"epoch":1,"paused":false,"moving":0,"waiting":0,"under_replicated":0,"without_majority":0},
            "metadata":{"leader":null,"replicas":[]},"members":[
            {"label":"00","vertex":0,"node_id":1,"state":"up","client_address":"a:1","zone":"north"},
            {"label":"01","vertex":1,"node_id":2,"state":"up","client_address":"","zone":"north"},
            {"label":"10","vertex":2,"node_id":3,"state":"up","client_address":"[::1]:3","zone":"north"}]}"#;
        directory.set_members(&serde_json::from_str(text).unwrap());
        directory
    }

    fn refused() -> Error {
        Error::Unreachable { endpoint: "http://a:1".into(), reason: "refused".into() }
    }

    fn order(directory: &Directory, prefer: Option<u16>, now: Instant) -> Vec<String> {
        let candidates = directory.candidates(prefer.map(Vertex), now);
        candidates.iter().map(|endpoint| endpoint.trim_start_matches("http://").to_owned()).collect()
    }

    #[test]
    fn configured_endpoints_come_before_members_without_duplicates() {
        let now = Instant::now();
        assert_eq!(order(&directory(), None, now), ["a:1", "b:2", "[::1]:3"]);
        assert_eq!(order(&directory(), Some(2), now), ["[::1]:3", "a:1", "b:2"]);
        assert_eq!(order(&directory(), Some(1), now), ["a:1", "b:2", "[::1]:3"], "its address is unknown");
    }

    #[test]
    fn failed_peers_come_last_for_a_while() {
        let (directory, now) = (directory(), Instant::now());
        let a: EndpointUrl = "http://a:1".into();
        directory.record_failure(&a, &refused(), now);
        assert_eq!(order(&directory, Some(0), now), ["b:2", "[::1]:3", "a:1"]);
        assert_eq!(order(&directory, None, now + SUSPENSION), ["a:1", "b:2", "[::1]:3"]);
        directory.record_failure(&a, &refused(), now);
        directory.record_success(&a, true);
        assert_eq!(order(&directory, None, now), ["a:1", "b:2", "[::1]:3"]);
        let untrusted = Error::Tls { endpoint: a.to_string(), reason: "unknown CA".into() };
        directory.record_failure(&a, &untrusted, now);
        assert_eq!(order(&directory, None, now + SUSPENSION), ["b:2", "[::1]:3", "a:1"]);
    }

    #[test]
    fn an_ill_peer_comes_last_now_and_then() {
        let (directory, now) = (directory(), Instant::now());
        let a: EndpointUrl = "http://a:1".into();
        for (at, first) in [(now, "b:2"), (now + SUSPENSION, "a:1"), (now + LEAVE_INTERVAL, "b:2")] {
            directory.record_illness(&a, at);
            directory.record_success(&a, true);
            assert_eq!(order(&directory, Some(0), at)[0], first);
        }
    }

    #[test]
    fn the_current_peer_comes_first() {
        let (directory, now) = (directory(), Instant::now());
        directory.record_success(&"http://b:2".into(), true);
        directory.record_success(&"http://[::1]:3".into(), false);
        assert_eq!(order(&directory, None, now), ["b:2", "a:1", "[::1]:3"]);
        directory.record_failure(&"http://b:2".into(), &refused(), now);
        assert_eq!(order(&directory, None, now), ["a:1", "[::1]:3", "b:2"]);
    }

    #[test]
    fn one_caller_per_interval_discovers_the_members() {
        let (directory, now) = (directory(), Instant::now());
        assert!(directory.is_outdated(now));
        assert!(directory.begin_discovery(now));
        assert!(!directory.begin_discovery(now));
        assert!(!directory.is_outdated(now + DISCOVERY_INTERVAL));
        assert!(directory.begin_discovery(now + DISCOVERY_INTERVAL));
        assert!(directory.is_outdated(now + DISCOVERY_INTERVAL + MEMBERS_VALID_FOR));
    }
}

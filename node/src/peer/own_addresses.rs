//! The addresses under which others reach this peer, for the member list.
//!
//! A setting decides. Without one, the listed address follows the listen address: the host and the port that were equal
//! to those of the last run change with them. A name, or the address of a proxy, stays. The file `addresses.json` in the
//! data directory has the addresses of the last run. It exists from the first start on, so that a peer may also move
//! before it is a member.

use std::io;
use std::net::{IpAddr, SocketAddr};

use hcube_core::ids::Incarnation;
use hcube_core::limits;
use hcube_log::disk::{Disk, File};
use hcube_metadata::{Member, MemberAddresses};
use serde::{Deserialize, Serialize};

use super::config::Config;

const PATH: &str = "addresses.json";
const TEMPORARY: &str = "addresses.json.tmp";
/// Larger than any valid file. A longer one is not read into memory.
const BYTES_MAX: u64 = 64 << 10;

/// The addresses of the last run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LastRun {
    peer_listen: SocketAddr,
    client_listen: SocketAddr,
    /// `None` until the peer is a member.
    reached_at: Option<Reached>,
}

/// The content of the file.
#[derive(Serialize, Deserialize)]
struct StoredRun {
    #[serde(flatten)]
    run: LastRun,
    /// Of `run` as JSON. Older versions neither write nor read it.
    crc: Option<u32>,
}

/// The addresses under which others reach a peer, `host:port`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Reached {
    peer: String,
    client: String,
}

impl LastRun {
    fn crc(&self) -> Option<u32> {
        serde_json::to_vec(self).ok().map(|json| crc32c::crc32c(&json))
    }

    fn of(config: &Config) -> Self {
        Self { peer_listen: config.peer_listen, client_listen: config.client_listen, reached_at: None }
    }
}

/// Notes the listen addresses of a peer that is not a member yet.
pub(crate) fn note_first_run<D: Disk>(disk: &D, config: &Config) {
    if matches!(load(disk), Ok(None))
        && let Err(error) = store(disk, &LastRun::of(config))
    {
        tracing::warn!(%error, "cannot write {PATH}");
    }
}

/// Determines the addresses of this peer and stores them for the next run. `listed` is its entry in the member list.
pub(crate) fn determine<D: Disk>(
    disk: &D,
    config: &Config,
    incarnation: Incarnation,
    listed: &Member,
) -> MemberAddresses {
    let before = load(disk).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read {PATH}; the member list keeps the addresses of this peer that are not set");
        None
    });
    let reached = follow(config, before.as_ref(), listed);
    let now = LastRun { reached_at: Some(reached.clone()), ..LastRun::of(config) };
    if before.as_ref() != Some(&now)
        && let Err(error) = store(disk, &now)
    {
        tracing::warn!(%error, "cannot write {PATH}");
    }
    let Reached { peer: peer_address, client: client_address } = reached;
    if (&listed.peer_address, &listed.client_address) != (&peer_address, &client_address) {
        tracing::info!(
            peer_address,
            client_address,
            "the addresses of this peer have changed; the member list follows"
        );
    }
    MemberAddresses { node: listed.node, incarnation, peer_address, client_address }
}

fn follow(config: &Config, before: Option<&LastRun>, listed: &Member) -> Reached {
    let set_peer = config.peer_address.clone().filter(|address| {
        if !is_address(address) {
            tracing::warn!(
                address,
                "HCUBE_PEER_ADDRESS is not HOST:PORT; the member list keeps the address of this peer"
            );
        }
        is_address(address)
    });
    let now = LastRun::of(config);
    let LastRun { peer_listen, client_listen, reached_at } = before.unwrap_or(&now);
    let mut listed = Reached { peer: listed.peer_address.clone(), client: listed.client_address.clone() };
    if before.is_none() {
        // An earlier version has left no file. The listed address may be that of a proxy, but on loopback, its clients
        // can also use the listen address.
        listed = Reached {
            peer: follow_on_loopback(listed.peer, now.peer_listen),
            client: follow_on_loopback(listed.client, now.client_listen),
        };
    }
    let last = reached_at.as_ref().unwrap_or(&listed);
    let peer = set_peer.unwrap_or_else(|| follow_listen(&last.peer, *peer_listen, now.peer_listen));
    let client = config.client_address.clone().unwrap_or_else(|| {
        let client = follow_listen(&last.client, *client_listen, now.client_listen);
        // A setting that was there when the peer became a member has not changed since.
        if reached_at.is_some() { follow_host(&client, &last.peer, &peer) } else { client }
    });
    Reached { peer, client }
}

/// Replaces the host and the port of an address, each if it was the one of the listen address.
fn follow_listen(address: &str, before: SocketAddr, now: SocketAddr) -> String {
    let Some((host, port)) = address.rsplit_once(':') else { return address.to_owned() };
    let is_usable = !now.ip().is_unspecified();
    let host = if host == host_of(before.ip()) && is_usable { host_of(now.ip()) } else { host.to_owned() };
    // With port 0, the system chooses one.
    let follows = port == before.port().to_string() && now.port() != 0;
    let port = if follows { now.port().to_string() } else { port.to_owned() };
    format!("{host}:{port}")
}

/// Replaces a loopback address by the listen address, if that is one as well.
fn follow_on_loopback(address: String, now: SocketAddr) -> String {
    let is_loopback = address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback());
    if is_loopback && now.ip().is_loopback() && now.port() != 0 { now.to_string() } else { address }
}

/// Replaces the host of the client address if it was the one of the peer address.
fn follow_host(client: &str, peer_before: &str, peer_now: &str) -> String {
    let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
    match (client.rsplit_once(':'), host(peer_before), host(peer_now)) {
        (Some((same, port)), Some(before), Some(now)) if same == before => format!("{now}:{port}"),
        _ => client.to_owned(),
    }
}

/// The host part of an address.
fn host_of(ip: IpAddr) -> String {
    match ip {
        IpAddr::V4(ip) => ip.to_string(),
        IpAddr::V6(ip) => format!("[{ip}]"),
    }
}

/// Whether a text is an address that others can use: `host:port`.
pub(crate) fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_host = !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || "/@,".contains(c));
    // An IPv6 address needs brackets, or its last group would be taken for the port.
    let is_separated = !host.contains(':') || (host.starts_with('[') && host.ends_with(']'));
    let is_port =
        port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse().is_ok_and(|port: u16| port > 0);
    is_host && is_separated && is_port && text.len() <= limits::ADDRESS_BYTES_MAX
}

fn load<D: Disk>(disk: &D) -> io::Result<Option<LastRun>> {
    let file = match disk.open(PATH) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let length = file.len()?;
    if length > BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is too long"));
    }
    let mut raw = vec![0; usize::try_from(length).unwrap_or_default()];
    file.read_exact_at(&mut raw, 0)?;
    let StoredRun { run, crc } = serde_json::from_slice(&raw)?;
    if crc.is_some() && crc != run.crc() {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is damaged"));
    }
    Ok(Some(run))
}

fn store<D: Disk>(disk: &D, run: &LastRun) -> io::Result<()> {
    if disk.exists(TEMPORARY)? {
        disk.remove(TEMPORARY)?;
    }
    let file = disk.create_new(TEMPORARY)?;
    file.write_at(&serde_json::to_vec(&StoredRun { run: run.clone(), crc: run.crc() })?, 0)?;
    file.sync_data()?;
    disk.rename(TEMPORARY, PATH)?;
    disk.sync_dir("")
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::{NodeId, Vertex};
    use hcube_log::disk::faulty::FaultyDisk;
    use hcube_metadata::placement::NodeStatus;

    use super::*;
    use crate::peer::config::Secret;

    /// Listen addresses, settings and the addresses in the member list. The second part of each pair is for clients.
    struct Run {
        listen: (&'static str, &'static str),
        set: (Option<&'static str>, Option<&'static str>),
    }

    const DEFAULT: Run = Run { listen: ("10.0.0.1:8100", "10.0.0.1:8000"), set: (None, None) };

    /// Starts a peer several times. The member list has these addresses at first and then follows.
    fn starts(listed: (&str, &str), runs: &[Run]) -> (String, String) {
        let disk = FaultyDisk::new();
        let secret = Secret::new(b"0123456789abcdef").unwrap();
        let mut member = Member {
            node: NodeId(1),
            incarnation: Incarnation(7),
            vertex: Vertex(0),
            zone: String::new(),
            peer_address: listed.0.to_owned(),
            client_address: listed.1.to_owned(),
            status: NodeStatus::Active,
        };
        for Run { listen, set } in runs {
            let config = Config {
                peer_listen: listen.0.parse().unwrap(),
                client_listen: listen.1.parse().unwrap(),
                peer_address: set.0.map(str::to_owned),
                client_address: set.1.map(str::to_owned),
                ..Config::new("", secret.clone(), secret.clone())
            };
            let addresses = determine(&disk, &config, member.incarnation, &member);
            assert_eq!(
                addresses,
                determine(&disk, &config, member.incarnation, &member),
                "the next run is the same"
            );
            (member.peer_address, member.client_address) = (addresses.peer_address, addresses.client_address);
        }
        (member.peer_address, member.client_address)
    }

    fn pair(peer: &str, client: &str) -> (String, String) {
        (peer.to_owned(), client.to_owned())
    }

    #[test]
    fn listed_addresses_follow_the_listen_addresses() {
        let listed = ("10.0.0.1:8100", "10.0.0.1:8000");
        let moved = || Run { listen: ("10.0.0.9:8100", "10.0.0.9:9000"), ..DEFAULT };
        assert_eq!(starts(listed, &[DEFAULT]), pair("10.0.0.1:8100", "10.0.0.1:8000"));
        assert_eq!(starts(listed, &[DEFAULT, moved()]), pair("10.0.0.9:8100", "10.0.0.9:9000"));
        assert_eq!(starts(listed, &[DEFAULT, moved(), DEFAULT]), pair("10.0.0.1:8100", "10.0.0.1:8000"));
        let v6 = Run { listen: ("[::1]:8100", "[::1]:8000"), ..DEFAULT };
        assert_eq!(starts(listed, &[DEFAULT, v6]), pair("[::1]:8100", "[::1]:8000"));
        let everywhere = Run { listen: ("0.0.0.0:8100", "0.0.0.0:9000"), ..DEFAULT };
        assert_eq!(starts(listed, &[DEFAULT, everywhere]), pair("10.0.0.1:8100", "10.0.0.1:9000"));
    }

    #[test]
    fn names_and_proxies_stay() {
        let moved = || Run { listen: ("10.0.0.9:8100", "10.0.0.9:8000"), ..DEFAULT };
        for listed in [("server1:8100", "server1:8000"), ("192.0.2.1:30100", "192.0.2.1:30000")] {
            assert_eq!(starts(listed, &[DEFAULT, moved()]), pair(listed.0, listed.1));
        }
        // It is unknown how these addresses were chosen.
        assert_eq!(
            starts(("10.0.0.1:8100", "10.0.0.1:8000"), &[moved()]),
            pair("10.0.0.1:8100", "10.0.0.1:8000")
        );
    }

    #[test]
    fn loopback_addresses_follow_even_after_an_upgrade() {
        let moved = Run { listen: ("127.0.0.2:9100", "127.0.0.2:9000"), ..DEFAULT };
        assert_eq!(
            starts(("127.0.0.1:8100", "127.0.0.1:8000"), &[moved]),
            pair("127.0.0.2:9100", "127.0.0.2:9000")
        );
    }

    #[test]
    fn settings_decide() {
        let listed = ("server1:8100", "server1:8000");
        let set = |peer, client| Run { listen: ("0.0.0.0:8100", "0.0.0.0:8000"), set: (peer, client) };
        let (first, second) = (Some("server1:8100"), Some("server2:8100"));
        assert_eq!(starts(listed, &[set(second, Some("public:443"))]), pair("server2:8100", "public:443"));
        // The client address had the same name.
        assert_eq!(
            starts(listed, &[set(first, None), set(second, None)]),
            pair("server2:8100", "server2:8000")
        );
        // After an upgrade, a setting that was always there changes no address for clients.
        assert_eq!(
            starts(listed, &[set(Some("10.0.0.1:8100"), None)]),
            pair("10.0.0.1:8100", "server1:8000")
        );
        assert_eq!(starts(listed, &[set(Some("server2"), None)]), pair("server1:8100", "server1:8000"));
    }

    #[test]
    fn a_peer_may_move_before_it_is_a_member() {
        let disk = FaultyDisk::new();
        let secret = Secret::new(b"0123456789abcdef").unwrap();
        let config = |listen: &str| Config {
            peer_listen: listen.parse().unwrap(),
            ..Config::new("", secret.clone(), secret.clone())
        };
        note_first_run(&disk, &config("10.0.0.1:8100"));
        note_first_run(&disk, &config("10.0.0.2:8100"));
        let member = |address: &str| Member {
            node: NodeId(1),
            incarnation: Incarnation(7),
            vertex: Vertex(0),
            zone: String::new(),
            peer_address: address.to_owned(),
            client_address: "a:1".to_owned(),
            status: NodeStatus::Active,
        };
        for listed in ["10.0.0.1:8100", "10.0.0.2:8100"] {
            let reached = follow(&config("10.0.0.2:8100"), load(&disk).unwrap().as_ref(), &member(listed));
            assert_eq!(reached.peer, "10.0.0.2:8100", "an administrator has added it as {listed}");
        }
    }

    #[test]
    fn a_damaged_file_changes_nothing() {
        let disk = FaultyDisk::new();
        disk.create_new(PATH).unwrap().write_at(b"{\"peer", 0).unwrap();
        assert!(load(&disk).is_err());
    }

    #[test]
    fn addresses_have_a_host_and_a_port() {
        for valid in ["a:1", "server1.example.com:8100", "10.0.0.1:65535", "[::1]:8100"] {
            assert!(is_address(valid), "{valid}");
        }
        for invalid in
            ["", "a", ":1", "a:", "a:0", "a:65536", "a:+1", "::1", "a b:1", "http://a:1", "a:1,b:2"]
        {
            assert!(!is_address(invalid), "{invalid}");
        }
    }
}

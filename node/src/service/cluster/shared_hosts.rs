//! Addresses that stand for all peers together, such as that of a load balancer or a NodePort.
//!
//! A peer does not see which address a client has called. The TLS handshake has the host name, but no IP address and no port.

use std::net::{IpAddr, SocketAddr};

/// The name under which clients reach a forwarded port.
const LOCALHOST: &str = "localhost";

/// A host name or IP address, and the port at which clients reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedHost {
    /// In lower case, and without brackets.
    host: String,
    /// `None` for the port of the peer.
    port: Option<u16>,
}

impl std::str::FromStr for SharedHost {
    type Err = String;

    /// Parses `host`, `host:port` or `[v6]:port`.
    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let invalid = || format!("{text:?} is not a host or HOST:PORT, such as kafka.example.org:9092");
        let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
        let (host, port) = if let Ok(address) = bare.parse::<IpAddr>() {
            (address.to_string(), None)
        } else if let Ok(address) = text.parse::<SocketAddr>() {
            (address.ip().to_string(), Some(address.port()))
        } else if let Some((name, port)) = text.split_once(':') {
            (name.to_ascii_lowercase(), Some(port.parse().map_err(|_| invalid())?))
        } else {
            (text.to_ascii_lowercase(), None)
        };
        if port == Some(0) || host.is_empty() && port.is_some() {
            return Err(invalid());
        }
        Ok(Self { host, port })
    }
}

impl std::fmt::Display for SharedHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.address(), self.port) {
            (_, None) => f.write_str(&self.host),
            (Some(address), Some(port)) => SocketAddr::new(address, port).fmt(f),
            (None, Some(port)) => write!(f, "{}:{port}", self.host),
        }
    }
}

impl SharedHost {
    /// The host name or IP address.
    pub fn host(&self) -> &str {
        &self.host
    }

    fn address(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

/// What a peer knows about the way that a connection took.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Arrival<'a> {
    /// The name in the TLS handshake.
    pub server_name: Option<&'a str>,
    /// This peer's end of the connection.
    pub local: SocketAddr,
    /// Whether it arrived on loopback although the address of the peer is another one, as through `kubectl port-forward`.
    pub is_forwarded: bool,
}

impl Arrival<'_> {
    /// The host and port that the client has to use for all peers. `None` if it can reach each peer at its own address.
    ///
    /// `announced` replaces all shared hosts except a forwarded port.
    pub fn shared_address(
        self,
        shared: &[SharedHost],
        announced: Option<&SharedHost>,
    ) -> Option<(String, u16)> {
        let is_local_name = self.server_name.is_none_or(|name| name.eq_ignore_ascii_case(LOCALHOST));
        let forwarded = shared.iter().find(|shared| shared.host == LOCALHOST && shared.port.is_none());
        let found = match forwarded.filter(|_| self.is_forwarded && is_local_name) {
            Some(forwarded) => forwarded,
            None => self.called(shared).map(|called| announced.unwrap_or(called))?,
        };
        Some((found.host.clone(), found.port.unwrap_or(self.local.port())))
    }

    fn called(self, shared: &[SharedHost]) -> Option<&SharedHost> {
        if let Some(name) = self.server_name {
            let named = shared.iter().filter(|shared| shared.host.eq_ignore_ascii_case(name));
            return named.min_by_key(|shared| shared.port.is_none());
        }
        let is_ipv4 = self.local.ip().to_canonical().is_ipv4();
        let addresses = shared.iter().filter_map(|shared| Some((shared, shared.address()?)));
        let address = addresses.min_by_key(|(_, address)| address.is_ipv4() != is_ipv4);
        // Java leaves names without a dot out of the handshake too.
        let short_name = || shared.iter().find(|shared| !shared.host.contains('.') && shared.port.is_some());
        address.map(|(shared, _)| shared).or_else(short_name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POD: &str = "10.0.0.5:8000";
    const LOOPBACK: &str = "127.0.0.1:8000";

    fn address(shared: &str, announced: Option<&str>, name: Option<&str>, local: &str) -> Option<String> {
        let shared: Vec<SharedHost> = shared.split(',').map(|host| host.parse().unwrap()).collect();
        let announced = announced.map(|announced| announced.parse().unwrap());
        let arrival =
            Arrival { server_name: name, local: local.parse().unwrap(), is_forwarded: local == LOOPBACK };
        let (host, port) = arrival.shared_address(&shared, announced.as_ref())?;
        Some(format!("{host} {port}"))
    }

    #[test]
    fn clients_get_the_address_that_they_have_called() {
        let all =
            "localhost,Kafka.example:9092,lb.example,[2001:DB8::7]:30080,192.0.2.7:30080,192.0.2.8:30080";
        for (shared, name, local, expected) in [
            (all, Some("kafka.EXAMPLE"), POD, Some("kafka.example 9092")),
            (all, Some("lb.example"), POD, Some("lb.example 8000")),
            (all, Some("lb.example"), LOOPBACK, Some("lb.example 8000")),
            (all, Some("demo.shop.svc"), POD, None),
            (all, None, POD, Some("192.0.2.7 30080")),
            (all, None, "[::ffff:10.0.0.5]:8000", Some("192.0.2.7 30080")),
            (all, None, "[fd00::5]:8000", Some("2001:db8::7 30080")),
            (all, None, LOOPBACK, Some("localhost 8000")),
            ("2001:db8::7", None, POD, Some("2001:db8::7 8000")),
            ("localhost,lb.example:9092,short", None, POD, None),
            ("localhost,minikube:30080", None, POD, Some("minikube 30080")),
            ("localhost,localhost:30080", Some("localhost"), POD, Some("localhost 30080")),
            ("localhost,localhost:30080", Some("localhost"), LOOPBACK, Some("localhost 8000")),
            ("", None, LOOPBACK, None),
        ] {
            assert_eq!(address(shared, None, name, local).as_deref(), expected, "{shared} {name:?} {local}");
        }
    }

    #[test]
    fn the_announced_address_is_for_all_clients_outside() {
        let address =
            |name, local| address("localhost,a.example,192.0.2.7", Some("b.example:443"), name, local);
        assert_eq!(address(Some("a.example"), POD).as_deref(), Some("b.example 443"));
        assert_eq!(address(None, POD).as_deref(), Some("b.example 443"));
        assert_eq!(address(Some("localhost"), LOOPBACK).as_deref(), Some("localhost 8000"));
        assert_eq!(address(Some("demo.shop.svc"), POD), None);
    }

    #[test]
    fn invalid_ports_are_refused() {
        for invalid in ["a:", "a:0", "a:65536", "a:b", ":80", "192.0.2.7:0", "[::1]:x", "https://a"] {
            assert!(invalid.parse::<SharedHost>().is_err(), "{invalid}");
        }
    }
}

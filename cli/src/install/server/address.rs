//! Host names and addresses of servers.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use anyhow::{Context as _, bail};

/// The port for clients.
pub const BASE_PORT: u16 = 8000;
/// Distance between the ports for clients, peers and administration.
pub const STRIDE: u16 = 100;
/// Timeout for a connection to another server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The address of another server, as users write it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerAddress {
    /// Host name, or IP address without brackets.
    pub host: String,
    /// Port for clients.
    pub port: u16,
}

impl ServerAddress {
    /// Accepts `server1`, `server1:8000`, `10.0.0.1`, `fd00::1`, `[fd00::1]:8000` and `https://server1:8000/`.
    pub fn parse(text: &str) -> anyhow::Result<Self> {
        let address = text.trim();
        let address = address.split_once("://").map_or(address, |(_scheme, rest)| rest).trim_end_matches('/');
        let is_ip = address.parse::<IpAddr>().is_ok();
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if !is_ip && !address.ends_with(']') => (host, port.parse().ok()),
            _ => (address, Some(BASE_PORT)),
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let is_name = host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
        match port {
            Some(port) if !host.is_empty() && (is_name || host.parse::<IpAddr>().is_ok()) => {
                Ok(Self { host: host.to_owned(), port })
            }
            _ => bail!(
                "{text:?} is not the address of a server; write it like server1, 10.0.0.1 or server1:8000"
            ),
        }
    }

    /// The URL of its port for clients.
    pub fn client_url(&self) -> String {
        format!("https://{}", host_port(&self.host, self.port))
    }

    /// The URL of its administration port.
    pub fn admin_url(&self) -> String {
        format!("https://{}", host_port(&self.host, self.admin_port()))
    }

    fn admin_port(&self) -> u16 {
        self.port.saturating_add(2 * STRIDE)
    }

    /// Connects to the administration port. Returns the address of this machine on that network.
    pub fn connect(&self) -> anyhow::Result<IpAddr> {
        let found = resolve(&self.host)?;
        let own = own_addresses().unwrap_or_default();
        let stream = connect(&self.host, self.admin_port()).with_context(|| {
            if found.iter().any(|ip| ip.is_loopback() || own.contains(ip)) {
                return format!(
                    "{} is this server, which has no running peer with port {}; use the address of another server",
                    self.host, self.port
                );
            }
            format!(
                "cannot reach {}, whose port {} is for administration; check the address, and that a firewall allows \
                 this port between the servers",
                self.host,
                self.admin_port()
            )
        })?;
        Ok(stream.local_addr()?.ip().to_canonical())
    }
}

impl std::fmt::Display for ServerAddress {
    /// The shortest form that [`ServerAddress::parse`] accepts.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.port == BASE_PORT {
            f.write_str(&self.host)
        } else {
            f.write_str(&host_port(&self.host, self.port))
        }
    }
}

/// The addresses of a server. Fails if this one does not know its name.
pub fn resolve(host: &str) -> anyhow::Result<Vec<IpAddr>> {
    let found = (host, 0).to_socket_addrs().with_context(|| {
        format!(
            "this server cannot resolve {host}; check the name, and add it to DNS, or to /etc/hosts on all servers"
        )
    })?;
    Ok(found.map(|address| address.ip().to_canonical()).collect())
}

/// Whether a host is `localhost` or a loopback address, which other machines cannot use.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// Whether a host is this machine.
pub fn is_this_machine(host: &str) -> bool {
    let own = own_addresses().unwrap_or_default();
    resolve(host).is_ok_and(|found| found.iter().any(|ip| ip.is_loopback() || own.contains(ip)))
}

/// How commands name a server, from its address for clients. Servers on one machine differ by their ports.
pub fn server_name(client_address: &str) -> String {
    ServerAddress::parse(client_address)
        .map_or_else(|_| client_address.to_owned(), |address| address.to_string())
}

/// Connects to a port of a server, at any of its addresses.
pub fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in (host, port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// `host:port`, with brackets around an IPv6 address.
pub fn host_port(host: &str, port: u16) -> String {
    match host.parse() {
        Ok(ip) => SocketAddr::new(ip, port).to_string(),
        Err(_) => format!("{host}:{port}"),
    }
}

/// The host of `host:port`, without brackets.
pub fn host_of(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// The addresses of this machine that others can reach, the main one first.
pub fn own_addresses() -> anyhow::Result<Vec<IpAddr>> {
    let interfaces = if_addrs::get_if_addrs().context("cannot list the addresses of this machine")?;
    let mut addresses: Vec<(bool, bool, IpAddr)> = Vec::new();
    let routes = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    let main = default_interface(&routes);
    for interface in interfaces {
        let ip = interface.ip();
        if is_reachable(ip) {
            addresses.push((Some(interface.name.as_str()) != main, ip.is_ipv6(), ip));
        }
    }
    addresses.sort_by_key(|(is_other, is_ipv6, _)| (*is_other, *is_ipv6));
    Ok(addresses.into_iter().map(|(.., ip)| ip).collect())
}

/// Whether other machines can use this address.
fn is_reachable(ip: IpAddr) -> bool {
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !ip.is_loopback() && !ip.is_unspecified() && !is_link_local
}

/// The interface of the default route in the text of /proc/net/route.
fn default_interface(routes: &str) -> Option<&str> {
    routes.lines().find_map(|line| {
        let mut fields = line.split_whitespace();
        let (interface, destination) = (fields.next()?, fields.next()?);
        (destination == "00000000").then_some(interface)
    })
}

/// The host name, if other servers can probably resolve it.
///
/// Many systems resolve their own name without any entry in DNS. A name without a domain therefore has to be in /etc/hosts.
pub fn resolvable_host_name() -> Option<String> {
    let system = rustix::system::uname();
    let name = system.nodename().to_str().ok().filter(|name| !name.is_empty())?;
    let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    let found: Vec<IpAddr> = (name, 0).to_socket_addrs().ok()?.map(|address| address.ip()).collect();
    let is_known = name.contains('.') || is_listed(&hosts, name);
    (is_known && !found.is_empty() && found.iter().all(|ip| is_reachable(*ip))).then(|| name.to_owned())
}

/// Whether the text of /etc/hosts has the name.
fn is_listed(hosts: &str, name: &str) -> bool {
    let lines = hosts.lines().filter_map(|line| line.split('#').next());
    lines.flat_map(|line| line.split_whitespace().skip(1)).any(|listed| listed.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_accepted_in_all_usual_forms() {
        for (text, host, port, shortest) in [
            ("server1", "server1", 8000, "server1"),
            (" https://server1:8000/ ", "server1", 8000, "server1"),
            ("server1.example:9000", "server1.example", 9000, "server1.example:9000"),
            ("10.0.0.1", "10.0.0.1", 8000, "10.0.0.1"),
            ("fd00::1", "fd00::1", 8000, "fd00::1"),
            ("[fd00::1]", "fd00::1", 8000, "fd00::1"),
            ("[fd00::1]:9000", "fd00::1", 9000, "[fd00::1]:9000"),
        ] {
            let address = ServerAddress::parse(text).unwrap();
            assert_eq!((address.host.as_str(), address.port), (host, port), "{text}");
            assert_eq!(address.to_string(), shortest);
            assert_eq!(ServerAddress::parse(shortest).unwrap(), address);
        }
        assert_eq!(ServerAddress::parse("fd00::1").unwrap().admin_url(), "https://[fd00::1]:8200");
        for wrong in ["", "server1:x", "a b", "server1:99999", ":8000", "[fd00::1"] {
            assert!(ServerAddress::parse(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn hosts_have_no_brackets() {
        assert_eq!([host_of("server1:8100"), host_of("[fd00::1]:8100")], ["server1", "fd00::1"]);
    }

    #[test]
    fn the_main_interface_has_the_default_route() {
        let routes = "Iface Destination Gateway\neth1 0000000A 00000000\neth0 00000000 0100000A\n";
        assert_eq!(default_interface(routes), Some("eth0"));
        assert_eq!(default_interface(""), None);
    }

    #[test]
    fn names_in_comments_are_not_listed() {
        let hosts = "127.0.0.1 localhost\n10.0.0.1 server1.example Server1 # server2\n";
        assert!(is_listed(hosts, "server1") && !is_listed(hosts, "server2") && !is_listed(hosts, "10.0.0.1"));
    }
}

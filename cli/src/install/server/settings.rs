//! The settings of this server's peer, as environment variables in `hcube.env`.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::Context as _;

use super::address::{BASE_PORT, STRIDE, host_of, host_port, is_loopback};
use super::files::{ConfigDir, SECRET, SETTINGS, TOKEN};
use crate::install::server::args::PeerArgs;

const INTRODUCTION: &str = "\
# Settings of `hcube node run`, written by `hcube server`. To apply a change, restart the service:
# systemctl restart hcube
";

const DATA_DIR: &str = "HCUBE_DATA_DIR";
const CLIENT_LISTEN: &str = "HCUBE_CLIENT_LISTEN";
const PEER_LISTEN: &str = "HCUBE_PEER_LISTEN";
const ADMIN_LISTEN: &str = "HCUBE_ADMIN_LISTEN";
const PEER_ADDRESS: &str = "HCUBE_PEER_ADDRESS";
const CLIENT_ADDRESS: &str = "HCUBE_CLIENT_ADDRESS";
const HOSTS: &str = "HCUBE_HOSTS";
const ZONE: &str = "HCUBE_ZONE";
/// Addresses of other members for peers.
const PEERS: &str = "HCUBE_PEERS";

/// Environment variables of a peer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Settings(BTreeMap<String, String>);

impl Settings {
    /// Reads the settings of this server. `None` if it has none.
    pub fn load(files: &ConfigDir) -> anyhow::Result<Option<Self>> {
        Ok(files.read(SETTINGS)?.map(|text| Self::parse(&text)))
    }

    /// Like [`Settings::load`], for a server that was set up by hand with the documented ports.
    pub fn load_or_default(files: &ConfigDir) -> anyhow::Result<Self> {
        let by_hand = || {
            let text = "there is no server in this directory; create a hypercube with `hcube server init`, or join one \
                        with `hcube server join`";
            anyhow::ensure!(files.has(SECRET) && files.has(TOKEN), "{}: {text}", files.dir().display());
            let unspecified = IpAddr::from(Ipv4Addr::UNSPECIFIED);
            Ok(Self::new(files, unspecified, BASE_PORT, &PathBuf::from("/var/lib/hcube")))
        };
        Self::load(files)?.map_or_else(by_hand, Ok)
    }

    fn new(files: &ConfigDir, listen: IpAddr, base_port: u16, data_dir: &std::path::Path) -> Self {
        let mut settings = Self::default();
        for (name, path) in [
            (DATA_DIR, data_dir.to_owned()),
            ("HCUBE_SECRET_FILE", files.path(SECRET)),
            ("HCUBE_TOKEN_FILE", files.path(TOKEN)),
            ("HCUBE_TLS_DIR", files.dir().to_owned()),
        ] {
            settings.set(name, path.display());
        }
        for (kind, name) in (0..).zip([CLIENT_LISTEN, PEER_LISTEN, ADMIN_LISTEN]) {
            settings.set(name, SocketAddr::new(listen, base_port + kind * STRIDE));
        }
        settings
    }

    /// The settings of a new server, or those of an interrupted run with the changes in `args`.
    pub fn prepare(files: &ConfigDir, args: &PeerArgs) -> anyhow::Result<Self> {
        let known = Self::load(files)?;
        let base_port = args.base_port.or_else(|| Some(known.as_ref()?.client_listen().ok()?.port()));
        let data_dir = args.data_dir.clone().or_else(|| Some(known.as_ref()?.data_dir()));
        let data_dir = data_dir.unwrap_or_else(|| "/var/lib/hcube".into());
        let data_dir = std::path::absolute(&data_dir).context("invalid data directory")?;
        let known_host = known.as_ref().and_then(Self::host);
        let listen = listen_address(args.address.as_deref().or(known_host));
        let listens_elsewhere = args.base_port.is_some() || listen != listen_address(known_host);
        let mut settings = Self::new(files, listen, base_port.unwrap_or(BASE_PORT), &data_dir);
        if let Some(zone) = &args.zone {
            settings.set(ZONE, zone);
        }
        // Keeps what users have changed, except for the options of this command.
        let given = [
            (listens_elsewhere, &[CLIENT_LISTEN, PEER_LISTEN, ADMIN_LISTEN][..]),
            (args.data_dir.is_some(), &[DATA_DIR]),
            (args.zone.is_some(), &[ZONE]),
        ];
        let is_given = |name: &str| given.iter().any(|(given, names)| *given && names.contains(&name));
        for (name, value) in known.unwrap_or_default().0 {
            if !is_given(&name) {
                settings.0.insert(name, value);
            }
        }
        Ok(settings)
    }

    /// Writes the settings. Returns whether a running peer has to start again to apply them.
    pub fn save(&self, files: &ConfigDir) -> anyhow::Result<bool> {
        // A running peer follows the members by itself.
        let applied = |settings: &Self| {
            let mut applied = settings.0.clone();
            applied.remove(PEERS);
            applied
        };
        let before = Self::load(files)?;
        files.replace(SETTINGS, &self.to_string())?;
        Ok(before.is_none_or(|before| applied(&before) != applied(self)))
    }

    fn set(&mut self, name: &str, value: impl ToString) {
        self.0.insert(name.to_owned(), value.to_string());
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Sets the name for other servers, and further names and addresses for clients.
    pub fn set_address(&mut self, host: &str, others: &[IpAddr]) -> anyhow::Result<()> {
        self.set(PEER_ADDRESS, host_port(host, self.peer_listen()?.port()));
        self.set(CLIENT_ADDRESS, host_port(host, self.client_listen()?.port()));
        let mut hosts = vec![host.to_owned()];
        hosts.extend(others.iter().map(ToString::to_string).filter(|other| other != host));
        self.set(HOSTS, hosts.join(","));
        Ok(())
    }

    /// Sets the peer addresses of the other members.
    pub fn set_peers<'a>(&mut self, addresses: impl IntoIterator<Item = &'a str>) {
        self.set(PEERS, addresses.into_iter().collect::<Vec<_>>().join(","));
    }

    /// The peer addresses of the members that this server has joined.
    pub fn peers(&self) -> Vec<&str> {
        self.get(PEERS).into_iter().flat_map(|peers| peers.split(',')).collect()
    }

    pub fn data_dir(&self) -> PathBuf {
        self.get(DATA_DIR).unwrap_or("/var/lib/hcube").into()
    }

    pub fn zone(&self) -> &str {
        self.get(ZONE).unwrap_or_default()
    }

    /// The name of this server for others. `None` until it is known.
    pub fn host(&self) -> Option<&str> {
        self.get(PEER_ADDRESS).map(host_of)
    }

    /// The addresses for other peers and for clients, each as `host:port`.
    pub fn addresses(&self) -> anyhow::Result<(String, String)> {
        let host = self.host().with_context(|| format!("{SETTINGS} has no {PEER_ADDRESS}"))?;
        let peer = host_port(host, self.peer_listen()?.port());
        Ok((peer, host_port(host, self.client_listen()?.port())))
    }

    pub fn client_listen(&self) -> anyhow::Result<SocketAddr> {
        self.listen(CLIENT_LISTEN)
    }

    pub fn peer_listen(&self) -> anyhow::Result<SocketAddr> {
        self.listen(PEER_LISTEN)
    }

    pub fn admin_listen(&self) -> anyhow::Result<SocketAddr> {
        self.listen(ADMIN_LISTEN)
    }

    fn listen(&self, name: &str) -> anyhow::Result<SocketAddr> {
        let value = self.get(name).with_context(|| format!("{SETTINGS} has no {name}"))?;
        value.parse().with_context(|| format!("{name}={value} in {SETTINGS} is not IP:PORT"))
    }

    /// Names and values for the environment of the peer.
    pub fn variables(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Parses the format of systemd's `EnvironmentFile=`, with values on one line.
    fn parse(text: &str) -> Self {
        let lines = text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));
        let pairs = lines.filter_map(|line| line.split_once('='));
        let unquote = |value: &str| {
            let quoted = ['"', '\''].into_iter().find_map(|q| value.strip_prefix(q)?.strip_suffix(q));
            quoted.unwrap_or(value).to_owned()
        };
        Self(pairs.map(|(name, value)| (name.trim().to_owned(), unquote(value.trim()))).collect())
    }
}

impl std::fmt::Display for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(INTRODUCTION)?;
        for (name, value) in &self.0 {
            // Spaces need quotes.
            let quote = if value.contains(char::is_whitespace) { "\"" } else { "" };
            writeln!(f, "{name}={quote}{value}{quote}")?;
        }
        Ok(())
    }
}

/// A server with a loopback address is only for this machine, so other machines must not reach it.
fn listen_address(host: Option<&str>) -> IpAddr {
    let loopback = host.filter(|host| is_loopback(host));
    loopback.map_or_else(any_address, |host| host.parse().unwrap_or(Ipv4Addr::LOCALHOST.into()))
}

/// The address that stands for all addresses of this machine: `::` also accepts IPv4, unless the system forbids that.
fn any_address() -> IpAddr {
    let only_ipv6 = std::fs::read_to_string("/proc/sys/net/ipv6/bindv6only");
    let has_ipv6 = std::net::TcpListener::bind((Ipv6Addr::UNSPECIFIED, 0)).is_ok();
    match only_ipv6 {
        Ok(only) if has_ipv6 && only.trim() == "0" => Ipv6Addr::UNSPECIFIED.into(),
        _ => Ipv4Addr::UNSPECIFIED.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn args() -> PeerArgs {
        PeerArgs {
            address: None,
            base_port: None,
            data_dir: None,
            zone: None,
            foreground: false,
            dir: crate::install::server::args::ConfigDirArgs { config_dir: "/etc/hcube".into() },
        }
    }

    #[test]
    fn settings_round_trip_and_accept_the_format_of_systemd() {
        let mut settings = Settings::new(
            &ConfigDir::new(Path::new("/etc/hcube")),
            Ipv4Addr::UNSPECIFIED.into(),
            9000,
            Path::new("/srv/my data"),
        );
        settings.set_address("server1", &["10.0.0.1".parse().unwrap()]).unwrap();
        assert_eq!(Settings::parse(&settings.to_string()), settings);
        assert_eq!(settings.addresses().unwrap(), ("server1:9100".into(), "server1:9000".into()));
        assert_eq!((settings.host(), settings.admin_listen().unwrap().port()), (Some("server1"), 9200));
        assert_eq!(settings.get(HOSTS), Some("server1,10.0.0.1"));
        let edited = Settings::parse("# comment\n; comment\n A = 'x y'\nB=\"\"\nnot a setting\n");
        assert_eq!(edited.variables().collect::<Vec<_>>(), [("A", "x y"), ("B", "")]);
    }

    #[test]
    fn interrupted_runs_keep_the_settings_unless_options_change_them() {
        let dir = tempfile::tempdir().unwrap();
        let files = ConfigDir::new(dir.path());
        let mut first = Settings::prepare(&files, &PeerArgs { base_port: Some(9000), ..args() }).unwrap();
        assert!(first.save(&files).unwrap() && !first.save(&files).unwrap());
        first.set_peers(["server1:8100"]);
        assert!(!first.save(&files).unwrap(), "a running peer knows the others");
        files.replace(SETTINGS, &format!("{first}RUST_LOG=debug\n")).unwrap();
        let again = Settings::prepare(&files, &args()).unwrap();
        assert_eq!((again.client_listen().unwrap().port(), again.get("RUST_LOG")), (9000, Some("debug")));
        let changed = PeerArgs { base_port: Some(7000), zone: Some("b".into()), ..args() };
        let changed = Settings::prepare(&files, &changed).unwrap();
        assert_eq!((changed.admin_listen().unwrap().port(), changed.zone()), (7200, "b"));
        assert_eq!(changed.data_dir(), Path::new("/var/lib/hcube"));
    }

    #[test]
    fn ipv6_addresses_have_brackets() {
        let mut settings = Settings::new(
            &ConfigDir::new(Path::new("/etc/hcube")),
            Ipv6Addr::UNSPECIFIED.into(),
            8000,
            Path::new("/d"),
        );
        settings.set_address("fd00::1", &[]).unwrap();
        assert_eq!(settings.addresses().unwrap(), ("[fd00::1]:8100".into(), "[fd00::1]:8000".into()));
        assert_eq!(settings.get(CLIENT_LISTEN), Some("[::]:8000"));
    }

    #[test]
    fn a_server_with_a_loopback_address_only_listens_there() {
        let dir = tempfile::tempdir().unwrap();
        let files = ConfigDir::new(dir.path());
        for (host, is_local) in [("127.0.0.1", true), ("server1", false), ("localhost", true), ("::1", true)]
        {
            let mut settings =
                Settings::prepare(&files, &PeerArgs { address: Some(host.into()), ..args() }).unwrap();
            settings.set_address(host, &[]).unwrap();
            settings.save(&files).unwrap();
            for name in [CLIENT_LISTEN, PEER_LISTEN, ADMIN_LISTEN] {
                assert_eq!(settings.listen(name).unwrap().ip().is_loopback(), is_local, "{host}");
            }
        }
    }
}

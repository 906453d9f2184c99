//! Names of this machine, by which clients on other machines reach its peers.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};

/// An address of the documentation (RFC 5737). The route to it is the default route.
const ELSEWHERE: (Ipv4Addr, u16) = (Ipv4Addr::new(192, 0, 2, 1), 9);

/// The host name, if it can be part of an address and of a certificate.
pub fn name() -> Option<String> {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    let name = name.trim();
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-.".contains(&byte);
    (!name.is_empty() && name.bytes().all(is_valid)).then(|| name.to_owned())
}

/// The address in the network of the default route. Sends no packet.
pub fn address() -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(ELSEWHERE).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

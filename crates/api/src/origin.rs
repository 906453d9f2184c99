//! The origin of a web page (RFC 6454), as a setting of peers.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use http::Uri;

/// Scheme, host and port in the form of the header `Origin`, such as `https://shop.example`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct WebOrigin(String);

impl WebOrigin {
    /// The text that browsers send. It is visible ASCII.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for WebOrigin {
    type Err = String;

    /// Also accepts capital letters, the default port and a last slash, which browsers leave out.
    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if text.contains('*') {
            return Err(format!("{text:?} has a wildcard; list each origin, such as https://shop.example"));
        }
        let invalid = || {
            format!(
                "{text:?} is not the origin of a web page; write scheme, host and port without a path, such as \
                 https://shop.example or http://localhost:3000"
            )
        };
        let lower = text.to_ascii_lowercase();
        let uri: Uri = lower.parse().map_err(|_| invalid())?;
        let (scheme, authority) = uri.scheme_str().zip(uri.authority()).ok_or_else(invalid)?;
        let (host, port) = (authority.host(), authority.port_u16());
        let with_port = |host: &str, port: Option<u16>| match port {
            Some(port) => format!("{scheme}://{host}:{port}"),
            None => format!("{scheme}://{host}"),
        };
        // Anything else is a user, a path, a query, a fragment or an invalid port.
        if lower.strip_suffix('/').unwrap_or(&lower) != with_port(host, port) {
            return Err(invalid());
        }
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        let host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(address) => format!("[{}]", address.parse::<Ipv6Addr>().map_err(|_| invalid())?),
            None if !host.is_empty() && host.bytes().all(is_name) => host.to_owned(),
            None => return Err(invalid()),
        };
        let port = port.filter(|port| !matches!((scheme, port), ("http", 80) | ("https", 443)));
        Ok(Self(with_port(&host, port)))
    }
}

impl fmt::Display for WebOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_get_the_form_that_browsers_send() {
        for (text, sent) in [
            (" HTTPS://Shop.Example:443/ ", "https://shop.example"),
            ("http://localhost:3000", "http://localhost:3000"),
            ("http://shop.example:443", "http://shop.example:443"),
            ("http://[FD00:0::7]:80", "http://[fd00::7]"),
            ("capacitor://localhost", "capacitor://localhost"),
        ] {
            assert_eq!(text.parse::<WebOrigin>().unwrap().as_str(), sent);
        }
    }

    #[test]
    fn anything_but_one_origin_is_refused() {
        for wrong in [
            "",
            "*",
            "null",
            "https://*.example",
            "shop.example",
            "localhost:3000",
            "https://shop.example/app",
            "https://shop.example?a",
            "https://shop.example#a",
            "https://user@shop.example",
            "https://shop.example:99999",
            "https://a.example,b.example",
            "https://köln.example",
            "file:///",
        ] {
            assert!(wrong.parse::<WebOrigin>().is_err(), "{wrong}");
        }
    }
}

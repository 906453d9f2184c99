//! One request of each kind of Kafka's protocol, with any number of entries, and a connection that sends them.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

use hcube_tests::{LocalCluster, raw};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

/// The key, the version and the fields of a request.
///
/// `b`, `h`, `i` and `q` begin a number of 1, 2, 4 and 8 bytes, `'` a text, and `$` bytes. `[` and `]` enclose the entry that is repeated,
/// in which `#` stands for its number. A request that begins with `compact` has lengths of variable size.
pub type Layout<'l> = (i16, i16, &'l str);

/// They name the topics `t0`, `t1` and so on, the groups `g0`, and the transactional IDs `x0`.
pub const ALL: &[Layout<'_>] = &[
    (0, 8, "h-1 h-1 i1000 i1 't0 [ i# $ ]"),
    (1, 4, "i-1 i500 i1 i99000000 b0 i1 't0 [ i# q0 i99000000 ]"),
    (2, 1, "i-1 i1 't0 [ i# q-1 ]"),
    (3, 4, "[ 't# ] b0"),
    (8, 2, "'other i-1 ' q-1 i1 't0 [ i# q0 ' ]"),
    (9, 5, "'g0 i1 't0 [ i# ]"),
    (9, 8, "compact [ 'g# b0 b0 ] b1 b0"),
    (9, 8, "compact [ 'g0 b2 't0 b2 i# b0 b0 ] b0 b0"),
    (10, 4, "compact b1 [ 'x# ] b0"),
    (11, 4, "'other i6000 i6000 'unknown 'consumer [ 'p# $ ]"),
    (12, 0, "'g0 i1 'm"),
    (13, 3, "'g0 [ 'm# h-1 ]"),
    (14, 0, "'g0 i1 'm [ 'm# $ ]"),
    (15, 5, "compact [ 'g# ] b0 b0"),
    (16, 4, "compact [ 's# ] b0"),
    (17, 1, "'PLAIN"),
    (18, 0, ""),
    (19, 5, "compact [ 'tnew# i1024 h-1 b1 b1 b0 ] i1000 b1 b0"),
    (20, 5, "compact [ 'u# ] i1000 b0"),
    (21, 0, "i1 't0 [ i# q0 ] i1000"),
    (22, 1, "'other i1000"),
    (24, 2, "'x0 q1 h0 i1 't0 [ i# ]"),
    (25, 2, "'x0 q1 h0 'g0"),
    (26, 2, "'x0 q1 h0 b1"),
    (28, 1, "'x0 'g0 q1 h0 i1 't0 [ i# q0 ' ]"),
    (29, 1, "b1 h-1 b1 h-1 h-1 b1 b1"),
    (30, 1, "[ b2 ' b3 ' ' b2 b3 ]"),
    (31, 1, "[ b2 ' b3 ' ' b2 b3 ]"),
    (32, 4, "compact [ b4 '# b0 b0 ] b1 b1 b0"),
    (33, 1, "[ b2 't# i0 ] b1"),
    (35, 1, "i1 't0 [ i# ]"),
    (36, 1, "$"),
    (37, 1, "[ 't# i2 i-1 ] i1000 b1"),
    (42, 2, "compact [ 'u# ] b0"),
    (44, 0, "[ b2 't# i0 ] b1"),
    (45, 0, "compact i1000 b2 't0 [ i# b2 i0 b0 ] b0 b0"),
    (46, 0, "compact i1000 b2 't0 [ i# ] b0 b0"),
    (47, 0, "'other i1 't0 [ i# ]"),
    (48, 0, "[ 'user b2 h-1 ] b0"),
    (49, 0, "[ i1 'user 'u# i0 ] b1"),
    (50, 0, "compact [ 'u# b0 ] b0"),
    (51, 0, "compact [ 'u# b1 b0 ] b1 b0"),
    (60, 0, "compact b1 b0"),
    (61, 0, "compact b2 't0 [ i# ] b0 b0"),
    (65, 0, "compact [ 'x# ] b0"),
    (66, 0, "compact [ 's# ] b1 b0"),
    (68, 0, "compact 'modern 'm i0 b0 b0 i6000 [ 't# ] b0 b1 b0"),
    (69, 0, "compact [ 'g# ] b0 b0"),
];

/// A frame with an entry for each of these numbers.
pub fn encode((key, version, fields): Layout<'_>, numbers: &[usize]) -> Vec<u8> {
    let mut out = RequestWriter { bytes: Vec::new(), is_compact: false };
    out.fields(&format!("i0 h{key} h{version} i1 'test"));
    let mut parts = fields.split(['[', ']']);
    out.fields(parts.next().unwrap());
    if let (Some(entry), Some(rest)) = (parts.next(), parts.next()) {
        out.length(numbers.len(), 4);
        numbers.iter().for_each(|number| out.fields(&entry.replace('#', &number.to_string())));
        out.fields(rest);
    }
    let length = u32::try_from(out.bytes.len() - 4).unwrap();
    out.bytes[..4].copy_from_slice(&length.to_be_bytes());
    out.bytes
}

struct RequestWriter {
    bytes: Vec<u8>,
    is_compact: bool,
}

impl RequestWriter {
    fn fields(&mut self, fields: &str) {
        for field in fields.split_whitespace() {
            match field.split_at(1) {
                _ if field == "compact" => {
                    self.is_compact = true;
                    self.bytes.push(0);
                }
                (kind @ ("'" | "$"), text) => {
                    self.length(text.len(), if kind == "$" { 4 } else { 2 });
                    self.bytes.extend(text.as_bytes());
                }
                (kind, number) => self.number(number.parse().unwrap(), 1 << "bhiq".find(kind).unwrap()),
            }
        }
    }

    fn number(&mut self, number: i64, size: usize) {
        self.bytes.extend(&number.to_be_bytes()[8 - size..]);
    }

    fn length(&mut self, length: usize, size: usize) {
        let length = i64::try_from(length).unwrap();
        if !self.is_compact {
            return self.number(length, size);
        }
        let mut rest = length + 1;
        while rest > 127 {
            self.number(rest | 128, 1);
            rest >>= 7;
        }
        self.number(rest, 1);
    }
}

/// A connection to the first peer.
pub struct KafkaSocket(StreamOwned<ClientConnection, TcpStream>);

impl KafkaSocket {
    pub fn login(cluster: &LocalCluster, token: &str) -> io::Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(cluster.dir().join("ca.crt")).unwrap()).unwrap();
        let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        let tls = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
        let stream = raw::connect(cluster.base_port);
        stream.set_nodelay(true)?;
        let mut socket = Self(StreamOwned::new(tls, stream));
        socket.call((17, 1, "'PLAIN"), &[])?;
        socket.call((36, 1, &format!("$\0user\0{token}")), &[])?;
        Ok(socket)
    }

    pub fn send(&mut self, frames: &[u8]) -> io::Result<()> {
        self.0.write_all(frames)
    }

    /// The next response, behind its correlation ID.
    pub fn receive(&mut self) -> io::Result<Vec<u8>> {
        let mut head = [[0; 4]; 2];
        self.0.read_exact(head.as_flattened_mut())?;
        let mut response = vec![0; u32::from_be_bytes(head[0]) as usize - 4];
        self.0.read_exact(&mut response).map(|()| response)
    }

    pub fn call(&mut self, layout: Layout<'_>, numbers: &[usize]) -> io::Result<Vec<u8>> {
        self.send(&encode(layout, numbers))?;
        self.receive()
    }
}

//! Raw TCP connections, for bytes that no HTTP library would send.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpStream};
use std::time::{Duration, Instant};

/// Connects to a local port, with timeouts for reading and writing.
#[track_caller]
pub fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port));
    let stream = stream.unwrap_or_else(|error| panic!("port {port}: {error}"));
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("the timeout is not zero");
    stream.set_write_timeout(Some(Duration::from_secs(20))).expect("the timeout is not zero");
    stream
}

/// Sends bytes, closes the sending direction if `ends`, and returns everything received until the other side closes
/// or resets the connection.
#[track_caller]
pub fn exchange(port: u16, bytes: &[u8], ends: bool) -> Vec<u8> {
    let mut stream = connect(port);
    // The other side may close the connection before it has read everything.
    let _ = stream.write_all(bytes);
    if ends {
        let _ = stream.shutdown(Shutdown::Write);
    }
    read_to_end(&mut stream)
}

/// Reads until the other side closes the connection.
#[track_caller]
pub fn read_to_end(stream: &mut TcpStream) -> Vec<u8> {
    let (mut received, mut buffer, began) = (Vec::new(), vec![0; 1 << 16], Instant::now());
    loop {
        match stream.read(&mut buffer) {
            Ok(0) => return received,
            Ok(count) => received.extend_from_slice(&buffer[..count]),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                panic!("the connection stays open; received {:?}", String::from_utf8_lossy(&received))
            }
            Err(_reset) => return received,
        }
        assert!(began.elapsed() < Duration::from_secs(30), "the connection stays open");
    }
}

/// Status of an HTTP/1.1 response, `None` for other bytes.
pub fn status(response: &[u8]) -> Option<u16> {
    let line = String::from_utf8_lossy(response.split(|byte| *byte == b'\r').next()?).into_owned();
    line.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse().ok()
}

/// Deterministic pseudo-random bytes (xorshift64*, Vigna 2016).
pub fn random_bytes(seed: u64, count: usize) -> Vec<u8> {
    let mut state = seed | 1;
    let mut next = || {
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        state.wrapping_mul(0x2545_F491_4F6C_DD1D).to_be_bytes()[0]
    };
    (0..count).map(|_| next()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_is_parsed_from_the_first_line() {
        assert_eq!(status(b"HTTP/1.1 413 Payload Too Large\r\nx: y\r\n\r\n"), Some(413));
        assert_eq!(status(b"HCUBELNK"), None);
        assert_eq!(status(b""), None);
    }

    #[test]
    fn random_bytes_are_determined_by_the_seed() {
        assert_eq!(random_bytes(7, 100), random_bytes(7, 100));
        assert_ne!(random_bytes(7, 100), random_bytes(9, 100));
    }
}

//! Latency of the machine's disk and loopback interface, as a baseline.

use std::fs::OpenOptions;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::Serialize;

/// Number of measured syncs.
const SYNCS: usize = 400;
/// Number of measured round trips.
const ROUND_TRIPS: usize = 4000;
/// Bytes per write: a small publish writes one block to the log.
const BLOCK_BYTES: usize = 4096;

/// Lower bounds for the latency of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct MachineBaseline {
    /// Median time to overwrite 4 KiB in a preallocated file and call `fdatasync`, in microseconds.
    pub fdatasync_us: u64,
    /// Median time for one byte to 127.0.0.1 and back over TCP, in microseconds.
    pub round_trip_us: u64,
    pub processors: usize,
}

impl MachineBaseline {
    /// Runs the measurements, with a temporary file in `dir`.
    pub fn measure(dir: &Path) -> io::Result<Self> {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Ok(Self { fdatasync_us: sync(dir)?, round_trip_us: round_trip()?, processors })
    }

    /// Upper bound for sequential requests per second, with one sync and two round trips each.
    pub fn allowed_per_s(&self) -> f64 {
        let us = self.fdatasync_us + 2 * self.round_trip_us;
        1e6 / us.max(1) as f64
    }
}

fn sync(dir: &Path) -> io::Result<u64> {
    let path = dir.join("hcube-bench-sync");
    let file = OpenOptions::new().create(true).truncate(true).write(true).open(&path)?;
    // Unlink the open file, so that it is deleted even if the process is killed.
    std::fs::remove_file(&path)?;
    let block = [0x5A; BLOCK_BYTES];
    for at in 0..SYNCS {
        file.write_all_at(&[0; BLOCK_BYTES], (at * BLOCK_BYTES) as u64)?;
    }
    file.sync_all()?;
    let mut times = Vec::with_capacity(SYNCS);
    for at in 0..SYNCS {
        let begun = Instant::now();
        file.write_all_at(&block, (at * BLOCK_BYTES) as u64)?;
        file.sync_data()?;
        times.push(begun.elapsed());
    }
    Ok(median_us(times))
}

fn round_trip() -> io::Result<u64> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let echo = std::thread::spawn(move || -> io::Result<()> {
        let (mut stream, _) = listener.accept()?;
        stream.set_nodelay(true)?;
        let mut byte = [0];
        while stream.read(&mut byte)? == 1 {
            stream.write_all(&byte)?;
        }
        Ok(())
    });
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    let mut times = Vec::with_capacity(ROUND_TRIPS);
    let mut byte = [1];
    for _ in 0..ROUND_TRIPS {
        let begun = Instant::now();
        stream.write_all(&byte)?;
        stream.read_exact(&mut byte)?;
        times.push(begun.elapsed());
    }
    drop(stream);
    echo.join().expect("the echo does not panic")?;
    Ok(median_us(times))
}

fn median_us(mut times: Vec<Duration>) -> u64 {
    times.sort_unstable();
    u64::try_from(times[times.len() / 2].as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measuring_leaves_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let machine = MachineBaseline::measure(dir.path()).unwrap();
        assert!(machine.processors >= 1);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn one_sync_and_two_round_trips_limit_the_rate() {
        let machine = MachineBaseline { fdatasync_us: 900, round_trip_us: 50, processors: 2 };
        assert!((machine.allowed_per_s() - 1000.0).abs() < 1e-9);
    }
}

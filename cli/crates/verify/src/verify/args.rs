//! Arguments of `hcube verify`.

use std::time::Duration;

use clap::Args;
use hcube_cli_common::units::parse_duration;

const DURATION_MIN: Duration = Duration::from_secs(5);
/// All reads are kept in memory until the final check.
const DURATION_MAX: Duration = Duration::from_secs(3600);

/// Arguments of `hcube verify`.
#[derive(Debug, Clone, Args)]
pub struct VerifyArgs {
    /// Kill peers with SIGKILL, one at a time and all at once, and restart them
    #[arg(long)]
    pub kill: bool,
    /// Pause peers with SIGSTOP, then resume them
    #[arg(long)]
    pub pause: bool,
    /// Partition the network: one way, both ways, one peer, a minority; also stall connections
    #[arg(long)]
    pub partition: bool,
    /// Kill a peer and delete its data, so that it is restored from the others
    #[arg(long)]
    pub wipe: bool,
    /// Damage files of running and of killed peers this many times: flipped bits, zeros, cut and missing files; the run lasts until all are repaired
    #[arg(long, value_name = "N", num_args = 0..=1, default_missing_value = "100", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub damage: Option<u32>,
    /// Copy the data of a stopped, killed or paused peer, and later start the peer from that old snapshot
    #[arg(long)]
    pub rollback: bool,
    /// Fill the disk of a peer with a large topic, then delete the topic; the peer must free its disk and catch up. Needs user namespaces or root, for a tmpfs
    #[arg(long)]
    pub full_disk: bool,
    /// Add and remove peers, one at a time, between these numbers, such as 3..8
    #[arg(long, value_name = "A..B", value_parser = parse_scale)]
    pub scale: Option<Scale>,
    /// Duration of the fault injection, such as 60s or 5m; recovery and the final check take extra time
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = parse_run)]
    pub duration: Duration,
    /// Number of peers [default: 5, or the minimum of --scale]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=64), conflicts_with = "scale")]
    pub peers: Option<u16>,
    /// Start the peers with TLS, between each other and for clients
    #[arg(long)]
    pub tls: bool,
    /// Publish half of the messages, and read all of them, with the Kafka client `kcat` too, with and without idempotence
    #[arg(long, conflicts_with = "tls")]
    pub kafka: bool,
    /// Also write transactions, with --kafka those of Kafka too; look for aborted reads, lost and torn transactions, duplicates and stalled readers
    #[arg(long)]
    pub transactions: bool,
    /// Keep an archive during the run; at the end, lose all peers, restore a point from under load, and compare its messages and transactions
    #[arg(long)]
    pub restore: bool,
    /// Keep an archive with a local retention of one second, so that most messages are read from its store; disks then do not fill
    #[arg(long, conflicts_with = "full_disk")]
    pub tiering: bool,
    /// Messages per second, over all producers
    #[arg(long, value_name = "N", default_value_t = 400, value_parser = clap::value_parser!(u32).range(10..=20_000))]
    pub rate: u32,
    /// Seed of the fault schedule [default: random]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Keep data and logs of the peers
    #[arg(long)]
    pub keep: bool,
}

/// Range of the number of peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Scale {
    pub min: u16,
    pub max: u16,
}

fn parse_scale(text: &str) -> Result<Scale, String> {
    let wrong = || format!("{text:?} is not a range of peers such as 3..8, within 1..64");
    let (min, max) = text.split_once("..").ok_or_else(wrong)?;
    let number = |text: &str| text.parse().map_err(|_| wrong());
    let (min, max): (u16, u16) = (number(min)?, number(max)?);
    if (1..max).contains(&min) && max <= 64 { Ok(Scale { min, max }) } else { Err(wrong()) }
}

fn parse_run(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text)?;
    if (DURATION_MIN..=DURATION_MAX).contains(&duration) {
        return Ok(duration);
    }
    Err(format!("must be between {} s and {} s", DURATION_MIN.as_secs(), DURATION_MAX.as_secs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_is_an_ascending_range() {
        assert_eq!(parse_scale("3..8"), Ok(Scale { min: 3, max: 8 }));
        for wrong in ["3", "8..3", "3..3", "0..3", "3..65", "a..b", "3..8..9"] {
            assert!(parse_scale(wrong).is_err(), "{wrong}");
        }
    }
}

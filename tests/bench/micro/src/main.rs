//! Benchmarks of single functions. To add one, add a row to `BENCHMARKS` in a module.
//!
//! Each module has a feature, so that `tests/bench/regress` can leave out those that an older commit cannot build.

#![allow(clippy::unwrap_used, reason = "a benchmark may panic")]

#[cfg(feature = "append")]
mod append;
mod counted;
#[cfg(feature = "forwarded")]
mod forwarded;
#[cfg(feature = "placement")]
mod placement;
#[cfg(feature = "planner")]
mod planner;
#[cfg(feature = "publish_stream")]
mod publish_stream;
#[cfg(feature = "raft_frames")]
mod raft_frames;
#[cfg(feature = "records")]
mod records;
#[cfg(feature = "replication")]
mod replication;
#[cfg(feature = "routing")]
mod routing;
#[cfg(feature = "slot_commands")]
mod slot_commands;
#[cfg(any(feature = "raft_frames", feature = "replication"))]
mod trio;

const MODULES: &[&[counted::Counted]] = &[
    #[cfg(feature = "append")]
    append::BENCHMARKS,
    #[cfg(feature = "forwarded")]
    forwarded::BENCHMARKS,
    #[cfg(feature = "placement")]
    placement::BENCHMARKS,
    #[cfg(feature = "publish_stream")]
    publish_stream::BENCHMARKS,
    #[cfg(feature = "raft_frames")]
    raft_frames::BENCHMARKS,
    #[cfg(feature = "records")]
    records::BENCHMARKS,
    #[cfg(feature = "replication")]
    replication::BENCHMARKS,
    #[cfg(feature = "routing")]
    routing::BENCHMARKS,
    #[cfg(feature = "slot_commands")]
    slot_commands::BENCHMARKS,
];

fn main() -> std::io::Result<()> {
    #[cfg(feature = "planner")]
    if std::env::args().nth(1).is_some_and(|name| name == "planner") {
        planner::run();
        return Ok(());
    }
    counted::run(&MODULES.iter().copied().flatten().collect::<Vec<_>>())
}

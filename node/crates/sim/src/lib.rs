//! Deterministic simulation of a whole cluster in one thread.
//!
//! The real consensus, log and broker run on a simulated network, disk and clock with injected faults, while
//! invariants are checked. The same seed produces exactly the same events, see [`RunReport::trace`].

mod admin;
mod balancing;
mod clients;
mod convergence;
mod counters;
#[cfg(test)]
mod exactly_once;
#[cfg(test)]
mod fanout;
mod fault_kind;
mod faults;
pub mod injected_bug;
mod invariants;
mod machine;
mod network;
mod report;
mod scenario;
mod simulation;
mod store;
mod streams;

pub use balancing::run_balanced;
pub use counters::{AdminCounters, EventCounters};
pub use fault_kind::FaultKind;
pub use report::{ArchiveRunReport, CompactionReport, RunReport, TieringReport, TransactionReport};
pub use scenario::{
    ArchiveDisaster, RecoveryDisaster, Scenario, TieringDisaster, run, run_archived, run_compacted,
    run_damaged, run_recovery, run_tiered, run_transactional, run_with_background_work,
    run_with_erased_tombstone, run_with_ill_peer,
};

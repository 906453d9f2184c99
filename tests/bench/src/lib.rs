//! Compares hcube with NATS JetStream and Apache Kafka: the same workloads on the same machine in the same run,
//! through each system's own client.
//!
//! A [`system::Launcher`] starts a [`system::System`]. The modules of [`workloads`] use these traits only. [`run`]
//! measures the systems in rounds, and [`report`] compares the medians with each other and with the [`goals`]. [`pages`]
//! writes them into the documentation. The other systems are implemented in the workspace `rivals`.

pub mod compare;
pub mod figures;
pub mod goals;
pub mod load;
pub mod machine;
pub mod options;
pub mod pages;
pub mod payload;
mod plot;
pub mod report;
pub mod run;
pub mod scale;
pub mod servers;
pub mod system;
pub mod systems;
mod warm_up;
pub mod workloads;

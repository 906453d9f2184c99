//! The concurrent clients of `hcube bench`. They run in the command, or with `--pods` in pods.
//!
//! The program of the peers contains the side of the pods, so that a Kubernetes cluster needs no further image.

pub mod clients;
pub mod control;
pub mod latencies;
pub mod pod;

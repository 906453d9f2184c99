//! Tests of the write-ahead log on a disk that crashes, fills up and flips bits.

#![allow(clippy::unwrap_used, reason = "clippy allows unwrap in tests, but not in their helpers")]

mod crash_points;
mod damage;
mod full;
mod model;
mod random;
mod recycled;
mod rewind;
mod validation;

//! Properties of the cube, of placement and of rebalancing, and the results that must never change.

#![allow(clippy::unwrap_used, reason = "clippy allows unwrap in tests, but not in their helpers")]

mod cube;
mod detour;
mod golden;
mod load;
mod placement;
mod rebalancer;
mod zones;

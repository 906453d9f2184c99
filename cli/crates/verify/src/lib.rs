//! Commands that test and measure a hypercube: `hcube verify`, `hcube demo` and `hcube bench`.

pub mod bench;
pub mod demo;
pub mod verify;

//! hcube through its client crate and through plain HTTP.

pub mod client_crate;
pub mod hcube;
pub mod http;
pub mod local;

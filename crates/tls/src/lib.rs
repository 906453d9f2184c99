//! Certificates and TLS settings. Only this crate names the TLS provider.
//!
//! - Every program calls [`install_provider`] first, because some libraries use the provider of the process.
//! - [`Authority`] is the certificate authority (CA) of a hypercube. Its certificate and key are two PEM files.
//! - [`server::PeerCertificates`] are the certificates that a peer serves. They are renewed without a restart.
//! - [`client_config`] is for clients, [`link::client_config`] for the links between peers.

mod anchor;
mod authority;
mod client;
mod error;
pub mod link;
mod pem;
mod provider;
pub mod scram;
pub mod server;
pub mod users;

pub use anchor::AuthorityKey;
pub use authority::{Authority, expiry};
pub use client::{client_config, client_config_without_authorities};
pub use error::Error;
pub use provider::{install_provider, provider};
pub use {rustls, tokio_rustls};

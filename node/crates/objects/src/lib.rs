//! Executes the requests of [`hcube_archive`] in S3, Google Cloud Storage, Azure or a directory, for peers and commands.

mod bucket;
mod checksum;
mod cloud;
mod convert;
mod credentials;
mod error;
mod job;
mod place;
mod progress;
mod stores;
#[cfg(test)]
mod tests;
mod transport;

pub use convert::{address_of, failure_of, location_of};
pub use job::{local_retention_of, run_job, settings_of};
pub use stores::ObjectStores;

//! Appends messages to partitions.

pub(crate) mod append;
pub(crate) mod key_layout;

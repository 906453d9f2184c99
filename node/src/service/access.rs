//! Who a client is, what it may do, and how its requests begin and end.

pub(crate) mod accounts;
pub(crate) mod admission;
pub(crate) mod audit;
pub(crate) mod caller;
pub(crate) mod clients;
pub(crate) mod connection;
pub(crate) mod control;
pub(crate) mod ending;
pub(crate) mod failed_logins;
mod owners;
pub(crate) mod token_use;
pub(crate) mod user_quotas;

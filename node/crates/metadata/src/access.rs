//! The users, ACLs and quotas, and the function that decides for all kinds of clients: [`Meta::authorize`](crate::Meta::authorize).
//!
//! [`Access`](hcube_core::access::Access) is part of the client's API and cannot grow, so newer rules are in [`Accounts`].

mod accounts;
mod acl_set;
mod action;
mod client_quota;
mod decision;
#[cfg(test)]
mod tests;

pub use accounts::{AccountChange, Accounts, PasswordChange, ScramUser, TokenSecret};
pub use acl_set::AclSet;
pub use action::{AccessAction, NameOwner, Resource};
pub use client_quota::{ClientQuotaChange, ClientQuotas};
pub(crate) use decision::Authorizer;
pub use decision::{AccessRefusal, Permit, PermitReason};

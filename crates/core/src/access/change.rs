//! Changes of the access rules.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Access, AdmittedNamespaces, Grant, GrantName, Grantee, Quotas, StaticToken};
use crate::limits;
use crate::topic::Name;

/// A change of the access rules. Repeating it has no effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessChange {
    /// Tag 1: Replaces the admitted namespaces, all grants and the quotas.
    SetPolicy {
        /// The admitted namespaces.
        namespaces: AdmittedNamespaces,
        /// All grants.
        grants: BTreeMap<GrantName, Grant>,
        /// The quotas.
        quotas: Quotas,
    },
    /// Tag 2: Adds a static token or replaces the one of that name.
    PutToken {
        /// Name of the token.
        name: Name,
        /// The token.
        token: StaticToken,
    },
    /// Tag 3: Removes a static token.
    RemoveToken {
        /// Name of the token.
        name: Name,
    },
    /// Tag 4: Blocks identities.
    Block {
        /// The identities.
        identity: Grantee,
    },
    /// Tag 5: Removes a block.
    Unblock {
        /// The identities, exactly as they were blocked.
        identity: Grantee,
    },
}

/// Error returned if the access rules would exceed their limit. Nothing was changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the access rules would need more than {max} KiB: remove unused grants, tokens or blocks",
    max = limits::ACCESS_BYTES_MAX >> 10
)]
pub struct AccessTooLarge;

impl Access {
    /// Applies a change and returns the version of the rules.
    ///
    /// # Errors
    /// [`AccessTooLarge`]. Changes that make the rules smaller always succeed.
    pub fn apply(&mut self, change: AccessChange) -> Result<u64, AccessTooLarge> {
        let bytes_max = match change {
            AccessChange::Block { .. } => limits::ACCESS_BYTES_MAX,
            _ => limits::ACCESS_BYTES_MAX - limits::BLOCKS_BYTES_RESERVED,
        };
        self.edit(bytes_max, |access| access.replace(change))
    }

    /// Applies an edit, unless it lets the rules grow beyond this size.
    #[doc(hidden)]
    pub fn edit(&mut self, bytes_max: usize, edit: impl FnOnce(&mut Self)) -> Result<u64, AccessTooLarge> {
        let mut after = self.clone();
        edit(&mut after);
        if after == *self {
            return Ok(self.version);
        }
        let bytes = after.encoded_bytes();
        if bytes > bytes_max && bytes > self.encoded_bytes() {
            return Err(AccessTooLarge);
        }
        after.version += 1;
        *self = after;
        Ok(self.version)
    }

    fn replace(&mut self, change: AccessChange) {
        match change {
            AccessChange::SetPolicy { namespaces, grants, quotas } => {
                (self.namespaces, self.grants, self.quotas) = (namespaces, grants, quotas);
            }
            AccessChange::PutToken { name, token } => {
                self.tokens.insert(name, token);
            }
            AccessChange::RemoveToken { name } => {
                self.tokens.remove(&name);
            }
            AccessChange::Block { identity } => {
                self.blocked.insert(identity);
            }
            AccessChange::Unblock { identity } => {
                self.blocked.remove(&identity);
            }
        }
    }
}

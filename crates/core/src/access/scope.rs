//! The owners of groups and transactional IDs. A stored name is `SCOPE..NAME`, or `NAME` without a scope.

use super::{ISSUER_HASH_DIGITS, ISSUER_SCOPE, SCOPE_SEPARATOR, TOKEN_SCOPE, USER_SCOPE, check_namespace};

/// The scopes that contain a name with its length, and how people write them.
const NAMED: [(&str, &str); 2] = [(TOKEN_SCOPE, "token:"), (USER_SCOPE, "User:")];

/// Splits a stored name into its scope, which may be empty, and the rest.
#[must_use]
pub fn split_scope(text: &str) -> (&str, &str) {
    let split = || {
        let length = if let Some(rest) = NAMED.iter().find_map(|(prefix, _)| text.strip_prefix(prefix)) {
            let (digits, after) = rest.split_once('.')?;
            text.len() - after.len() + usize::from(digits.parse::<u8>().ok()?)
        } else if text.starts_with(ISSUER_SCOPE) {
            ISSUER_SCOPE.len() + ISSUER_HASH_DIGITS
        } else {
            text.find(SCOPE_SEPARATOR).filter(|end| check_namespace(&text[..*end]).is_ok())?
        };
        let (scope, rest) = text.split_at_checked(length)?;
        Some((scope, rest.strip_prefix(SCOPE_SEPARATOR)?))
    };
    split().filter(|(_, name)| !name.is_empty()).unwrap_or(("", text))
}

/// The inverse of [`split_scope`].
#[must_use]
pub fn join_scope(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}{SCOPE_SEPARATOR}{name}") }
}

/// A scope as people write it, such as `token:shop` for `TOKEN4.shop`.
#[must_use]
pub fn owner_of_scope(scope: &str) -> String {
    let named = |(prefix, kind)| Some(format!("{kind}{}", scope.strip_prefix(prefix)?.split_once('.')?.1));
    NAMED.into_iter().find_map(named).unwrap_or_else(|| scope.to_owned())
}

/// The inverse of [`owner_of_scope`].
#[must_use]
pub fn scope_of_owner(owner: &str) -> String {
    let named =
        |(prefix, kind)| owner.strip_prefix(kind).map(|name| format!("{prefix}{}.{name}", name.len()));
    NAMED.into_iter().find_map(named).unwrap_or_else(|| owner.to_owned())
}

/// How a client names groups and transactional IDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ScopedNames<'s> {
    /// The scope of its plain names. If it is empty, the client uses the stored names.
    pub scope: &'s str,
    /// Whether it also names those of others: `SCOPE..NAME`, and `..NAME` without a scope.
    pub observes: bool,
}

impl<'s> ScopedNames<'s> {
    /// The names of hcube's groups in a topic. Its owner uses the stored ones.
    #[must_use]
    pub fn in_topic(self, owner: &str) -> Self {
        if self.scope == owner { Self::default() } else { self }
    }

    /// The scope and the name that the client means.
    #[must_use]
    pub fn resolve(self, text: &'s str) -> (&'s str, &'s str) {
        if self.scope.is_empty() {
            return split_scope(text);
        }
        match (split_scope(text), text.strip_prefix(SCOPE_SEPARATOR)) {
            _ if !self.observes => (self.scope, text),
            (_, Some(stored)) if !stored.is_empty() => split_scope(stored),
            (("", _), _) => (self.scope, text),
            (foreign, _) => foreign,
        }
    }

    /// The inverse of [`Self::resolve`]. `None` if the client has no name for it.
    #[must_use]
    pub fn show(self, scope: &str, name: &str) -> Option<String> {
        if self.resolve(name) == (scope, name) {
            return Some(name.to_owned());
        }
        (self.observes || self.scope.is_empty()).then(|| format!("{scope}{SCOPE_SEPARATOR}{name}"))
    }
}

//! The ACLs of all users.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use hcube_core::access::{
    ALL_NAMES, ALL_USERS, Acl, AclOperation, AclPattern, AclPermission, AclResource, UserName,
};
use hcube_core::failpoints::{self, Failpoint};

type ByName = BTreeMap<Vec<u8>, BTreeSet<Acl>>;

/// ACLs by principal, type and name. A decision takes logarithmic time.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AclSet(BTreeMap<String, BTreeMap<AclResource, ByName>>);

impl AclSet {
    /// All ACLs, sorted by principal.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.0.values().flat_map(BTreeMap::values).flat_map(BTreeMap::values).flatten()
    }

    pub(super) fn insert(&mut self, acl: Acl) {
        let names = self.0.entry(acl.principal.clone()).or_default().entry(acl.resource).or_default();
        names.entry(acl.name.clone().into_bytes()).or_default().insert(acl);
    }

    pub(super) fn remove(&mut self, acl: &Acl) {
        let Some(types) = self.0.get_mut(&acl.principal) else { return };
        let names = types.entry(acl.resource).or_default();
        if names.get_mut(acl.name.as_bytes()).is_some_and(|acls| acls.remove(acl) && acls.is_empty()) {
            names.remove(acl.name.as_bytes());
        }
        types.retain(|_, names| !names.is_empty());
        if types.is_empty() {
            self.0.remove(&acl.principal);
        }
    }

    /// Returns an ACL that allows the operation, or else the one that denies it.
    pub fn decide(
        &self,
        user: &UserName,
        wanted: AclOperation,
        resource: (AclResource, &str),
    ) -> Result<&Acl, Option<&Acl>> {
        let mut allowed = None;
        for acl in self.covering(user, resource).filter(|acl| concerns(acl, wanted)) {
            match acl.permission {
                AclPermission::Allow => allowed = Some(acl),
                AclPermission::Deny if failpoints::is_enabled(Failpoint::AllowanceOverridesDenial) => {}
                AclPermission::Deny => return Err(Some(acl)),
            }
        }
        allowed.ok_or(None)
    }

    /// An ACL that allows writing to some topic, and that no denial covers completely.
    pub(super) fn any_write(&self, user: &UserName) -> Option<&Acl> {
        let is = |acl: &Acl, permission| acl.permission == permission && concerns(acl, AclOperation::Write);
        let is_wildcard = |acl: &Acl| acl.pattern == AclPattern::Literal && acl.name == ALL_NAMES;
        let overrides = |denial: &Acl, acl: &Acl| {
            is_wildcard(denial)
                || !is_wildcard(acl)
                    && (denial.pattern == AclPattern::Prefixed || acl.pattern == AclPattern::Literal)
        };
        let acls = self.of(user, AclResource::Topic).flat_map(BTreeMap::values).flatten();
        acls.filter(|acl| is(acl, AclPermission::Allow)).find(|acl| {
            let mut covering = self.covering(user, (AclResource::Topic, &acl.name));
            !covering.any(|other| is(other, AclPermission::Deny) && overrides(other, acl))
        })
    }

    fn of<'s>(&'s self, user: &UserName, kind: AclResource) -> impl Iterator<Item = &'s ByName> + use<'s> {
        [user.principal(), ALL_USERS].map(|principal| self.0.get(principal)?.get(&kind)).into_iter().flatten()
    }

    fn covering<'s>(
        &'s self,
        user: &UserName,
        (kind, name): (AclResource, &str),
    ) -> impl Iterator<Item = &'s Acl> {
        let candidates = self
            .of(user, kind)
            .flat_map(move |names| prefixes(names, name.as_bytes()).chain(names.get(ALL_NAMES.as_bytes())));
        candidates.flatten().filter(move |acl| acl.covers(name))
    }
}

/// The entries whose keys are a beginning of the name, longest first.
fn prefixes<'s>(names: &'s ByName, mut name: &[u8]) -> impl Iterator<Item = &'s BTreeSet<Acl>> {
    std::iter::from_fn(move || {
        while !name.is_empty() {
            let (key, acls) =
                names.range::<[u8], _>((Bound::Unbounded, Bound::Included(name))).next_back()?;
            let common = key.iter().zip(name).take_while(|(one, other)| one == other).count();
            if common == key.len() {
                name = &name[..common.saturating_sub(1)];
                return Some(acls);
            }
            name = &name[..common];
        }
        None
    })
}

/// Allowing an operation also allows describing its resource. A denial implies nothing.
fn concerns(acl: &Acl, wanted: AclOperation) -> bool {
    use AclOperation as O;
    let is_implied = matches!(
        (acl.operation, wanted),
        (O::Read | O::Write | O::Delete | O::Alter, O::Describe) | (O::AlterConfigs, O::DescribeConfigs)
    );
    [wanted, O::All].contains(&acl.operation) || is_implied && acl.permission == AclPermission::Allow
}

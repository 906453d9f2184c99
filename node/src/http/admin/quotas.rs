//! Refuses quotas that would have no effect. Pure.

use hcube_api::Problem;
use hcube_core::access::{AdmittedNamespaces, Identity, Principal, Quota, Quotas, check_namespace};

/// What decides whether a limit has an effect.
pub(super) struct QuotaScope<'s> {
    /// The hypercube's own namespace. Empty on servers.
    pub home: &'s str,
    pub namespaces: &'s AdmittedNamespaces,
}

impl QuotaScope<'_> {
    /// Checks the limits that a change sets. Stored ones stay accepted, so that a client can send them back.
    ///
    /// # Errors
    /// `invalid-argument`.
    pub fn check(&self, before: &Quotas, after: &Quotas) -> Result<(), Problem> {
        self.check_tenant(None, new_limits(before.default, after.default))?;
        after.tenants.iter().try_for_each(|(tenant, quota)| {
            let before = before.tenants.get(tenant).copied().unwrap_or_default();
            self.check_tenant(Some(tenant), new_limits(before, *quota))
        })
    }

    /// `None` stands for the default.
    fn check_tenant(&self, tenant: Option<&str>, quota: Quota) -> Result<(), Problem> {
        let has_counts = quota.topics.or(quota.partitions).is_some();
        let rates = [quota.requests_per_second.map(u64::from), quota.publish_bytes_per_second];
        let has_rates = rates.iter().any(Option::is_some);
        let for_all = "to limit the topics of all tokens and users together, use the tenant \"\", which is - in `hcube quota set`";
        let detail = match tenant {
            _ if !has_counts && !has_rates => return Ok(()),
            _ if rates.contains(&Some(0)) => "a rate must be at least 1; to stop a client, use `hcube block`".to_owned(),
            None if has_counts && *self.namespaces == AdmittedNamespaces::default() => {
                format!("default limits of topics and partitions apply to namespaces, and none is admitted; {for_all}")
            }
            Some("") if has_rates && self.home.is_empty() => {
                "this hypercube has no namespace of its own, and administrators have no rates; set the default rates instead".to_owned()
            }
            None | Some("") => return Ok(()),
            Some(tenant) if tenant == self.home => format!("{tenant} is the hypercube's own namespace; use an empty name for it"),
            Some(tenant) if check_namespace(tenant).is_ok() => {
                // Only ServiceAccounts have the rates of a namespace.
                if !has_rates || !self.home.is_empty() || self.namespaces.contains(tenant) {
                    return Ok(());
                }
                format!("no client belongs to a namespace {tenant}; write token:{tenant} or User:{tenant}")
            }
            Some(tenant) if !is_client(tenant) => {
                format!("\"{tenant:.100}\" is no tenant; write a namespace, token:NAME, User:NAME or the URL of an issuer")
            }
            Some(tenant) if has_counts => format!("{tenant} owns no topics, so it can only have rates; {for_all}"),
            Some(_) => return Ok(()),
        };
        Err(Problem::invalid(detail))
    }
}

/// Whether a tenant is a token, a user or an issuer.
fn is_client(tenant: &str) -> bool {
    let is_issuer =
        !tenant.contains('#') && matches!(format!("{tenant}#subject").parse(), Ok(Identity::External { .. }));
    is_issuer || matches!(tenant.parse(), Ok(Principal::User(_) | Principal::Client(Identity::Token { .. })))
}

fn new_limits(before: Quota, after: Quota) -> Quota {
    fn new<T: PartialEq + Copy>(before: Option<T>, after: Option<T>) -> Option<T> {
        after.filter(|_| after != before)
    }
    Quota {
        topics: new(before.topics, after.topics),
        partitions: new(before.partitions, after.partitions),
        requests_per_second: new(before.requests_per_second, after.requests_per_second),
        publish_bytes_per_second: new(before.publish_bytes_per_second, after.publish_bytes_per_second),
    }
}

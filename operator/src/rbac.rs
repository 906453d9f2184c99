//! The permissions of the operator. `operator/rbac.yaml` is generated from this table, and the chart's roles from that.

use std::collections::BTreeMap;

use RbacScope::{Cluster, Own, Watched};
use k8s_openapi::api::rbac::v1::PolicyRule;

/// The role that contains a permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RbacScope {
    /// Cluster-scoped objects. The operator also works without these permissions, but its messages have less detail.
    Cluster,
    /// The watched namespaces.
    Watched,
    /// The operator's own namespace.
    Own,
}

impl RbacScope {
    /// The key in `operator/rbac.yaml`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Watched => "watched",
            Self::Own => "own",
        }
    }
}

struct Permission {
    scope: RbacScope,
    api_group: &'static str,
    resources: &'static [&'static str],
    verbs: &'static [&'static str],
}

const fn permission(
    scope: RbacScope,
    api_group: &'static str,
    resources: &'static [&'static str],
    verbs: &'static [&'static str],
) -> Permission {
    Permission { scope, api_group, resources, verbs }
}

/// Verbs for objects that the operator applies.
const APPLY: &[&str] = &["get", "list", "watch", "create", "patch"];

const PERMISSIONS: &[Permission] = &[
    // Zones of the nodes that run peers.
    permission(Cluster, "", &["nodes"], &["get"]),
    // Whether volumes can be expanded.
    permission(Cluster, "storage.k8s.io", &["storageclasses"], &["get"]),
    // Whether another operator still runs.
    permission(Cluster, "coordination.k8s.io", &["leases"], &["get"]),
    // Labels of the namespaces, for spec.allowedNamespaces. Unused if the operator watches a single namespace.
    permission(Watched, "", &["namespaces"], &["list", "watch"]),
    // The custom resources.
    permission(
        Watched,
        "hcube.dev",
        &["hypercubes", "hypercubetopics", "hypercubegrants"],
        &["get", "list", "watch"],
    ),
    // Their status. The operator never changes a spec.
    permission(
        Watched,
        "hcube.dev",
        &["hypercubes/status", "hypercubetopics/status", "hypercubegrants/status"],
        &["patch"],
    ),
    // Objects of each Hypercube.
    permission(Watched, "", &["services", "serviceaccounts"], APPLY),
    // Certificate authority and settings for clients, in each allowed namespace.
    permission(Watched, "", &["configmaps"], APPLY),
    // Deleted with their Hypercube, or when a namespace is no longer allowed.
    permission(Watched, "", &["configmaps"], &["delete"]),
    // The peers.
    permission(Watched, "apps", &["statefulsets"], APPLY),
    // Recreated to change its volume size. Its pods keep running.
    permission(Watched, "apps", &["statefulsets"], &["delete"]),
    // Limits evictions to one peer at a time.
    permission(Watched, "policy", &["poddisruptionbudgets"], APPLY),
    // Network access to the peers.
    permission(Watched, "networking.k8s.io", &["networkpolicies"], APPLY),
    // Deleted if spec.networkPolicy.enabled is false.
    permission(Watched, "networking.k8s.io", &["networkpolicies"], &["delete"]),
    // Rolling restarts.
    permission(Watched, "", &["pods"], &["get", "list", "watch", "delete"]),
    // Volume expansion, and volumes of removed peers.
    permission(Watched, "", &["persistentvolumeclaims"], &["get", "list", "watch", "patch", "delete"]),
    // Administration token, peer secret and CA. The operator never lists Secrets, because that includes their content.
    permission(Watched, "", &["secrets"], &["get", "create", "patch"]),
    // Why pods cannot be created.
    permission(Watched, "", &["events"], &["list"]),
    // Events of the operator.
    permission(Watched, "events.k8s.io", &["events"], &["create", "patch"]),
    // Leader election.
    permission(
        Own,
        "coordination.k8s.io",
        &["leases"],
        &["get", "list", "watch", "create", "patch", "update"],
    ),
];

#[cfg(test)]
pub(crate) fn allows(group: &str, resource: &str, verb: &str) -> bool {
    PERMISSIONS.iter().any(|permission| {
        permission.api_group == group
            && permission.resources.contains(&resource)
            && permission.verbs.contains(&verb)
    })
}

/// Returns the rules of each role.
pub fn rules() -> BTreeMap<&'static str, Vec<PolicyRule>> {
    let texts = |list: &[&str]| list.iter().map(|&text| text.to_owned()).collect();
    let mut rules: BTreeMap<_, Vec<PolicyRule>> = BTreeMap::new();
    for permission in PERMISSIONS {
        rules.entry(permission.scope.as_str()).or_default().push(PolicyRule {
            api_groups: Some(texts(&[permission.api_group])),
            resources: Some(texts(permission.resources)),
            verbs: texts(permission.verbs),
            ..PolicyRule::default()
        });
    }
    rules
}

/// Returns the content of `operator/rbac.yaml`.
pub fn yaml() -> String {
    let header = "# Generated from operator/src/rbac.rs by `HCUBE_BLESS=1 tests/run --stage unit -- rbac`.\n";
    format!("{header}{}", hcube_crd::manifest::to_yaml(&rules()))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn committed_rules_are_up_to_date() {
        let path = Path::new("rbac.yaml");
        if std::env::var_os("HCUBE_BLESS").is_some() {
            std::fs::write(path, yaml()).unwrap();
        }
        let committed = std::fs::read_to_string(path).unwrap_or_default();
        assert!(committed == yaml(), "operator/rbac.yaml is stale: run this test with HCUBE_BLESS=1");
    }

    #[test]
    fn no_rule_has_wildcards_or_lists_secrets() {
        for permission in PERMISSIONS {
            assert!(permission.resources.iter().chain(permission.verbs).all(|word| *word != "*"));
        }
        let lists_secrets = allows("", "secrets", "list") || allows("", "secrets", "watch");
        assert!(!lists_secrets, "permission to list secrets includes their content");
    }
}

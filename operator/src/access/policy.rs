//! Converts the HypercubeGrants of a Hypercube to the access rules of its peers. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use hcube_api::access::AccessPolicy;
use hcube_api::accounts::PolicyDefinition;
use hcube_core::access::{AdmittedNamespaces, Grant, GrantName, Grantee, Quota, Quotas, Right, TopicPattern};
use hcube_crd::hypercube::{NamespaceQuota, QuotaSettings};
use hcube_crd::{HypercubeGrant, HypercubeGrantSpec};

use super::grant_status::GrantOutcome;
use crate::names::ObjectNames;
use crate::plan::{Notice, Severity};

/// Size of all grants at most. The peers need the rest of their limit for tokens and blocked identities.
const BYTES_MAX: usize = 256 << 10;
/// Size of the grants of one namespace at most, so that a namespace cannot use up the space of the others.
const NAMESPACE_BYTES_MAX: usize = 32 << 10;

/// Returns the access rules, and the outcome for each grant in the same order.
pub(super) fn build(
    names: &ObjectNames,
    namespaces: AdmittedNamespaces,
    quotas: &QuotaSettings,
    grants: &[Arc<HypercubeGrant>],
) -> (PolicyDefinition, Vec<GrantOutcome>) {
    let mut budget = GrantBudget { home: &names.namespace, total: 0, by_namespace: HashMap::new() };
    let mut order: Vec<usize> = (0..grants.len()).collect();
    // Grants of the Hypercube's own namespace come first, then the oldest ones. A new grant never displaces another
    // one.
    order.sort_by_key(|&index| {
        let meta = &grants[index].metadata;
        let created = meta.creation_timestamp.as_ref().map(|created| created.0);
        (Reverse(meta.namespace.as_ref() == Some(&names.namespace)), created, meta.uid.clone())
    });
    let mut observing = BTreeSet::new();
    let mut accepted = BTreeMap::new();
    let mut outcomes = vec![GrantOutcome::Applied; grants.len()];
    for index in order {
        match convert(names, &namespaces, &grants[index]) {
            Ok((name, grant)) if budget.take(&name, &grant) => {
                observing.extend(grants[index].spec.verbs.contains(&Right::Observe).then(|| name.clone()));
                accepted.insert(name, grant);
            }
            Ok(_) => {
                let message =
                    "the grants of this namespace are too large: use prefixes, or delete unused grants";
                outcomes[index] = GrantOutcome::Refused("TooManyGrants", message.into());
            }
            Err((reason, message)) => outcomes[index] = GrantOutcome::Refused(reason, message),
        }
    }
    let quotas = convert_quotas(&names.namespace, quotas);
    (PolicyDefinition::new(AccessPolicy { namespaces, grants: accepted, quotas }, observing), outcomes)
}

/// Converts the quotas. The peers use an empty name for the namespace of the Hypercube.
fn convert_quotas(home: &str, settings: &QuotaSettings) -> Quotas {
    let quota = |quota: &NamespaceQuota| Quota {
        topics: quota.topics,
        partitions: quota.partitions,
        requests_per_second: quota.requests_per_second,
        // `quota_notice` reports an invalid limit. Until it is corrected, the default applies.
        publish_bytes_per_second: quota.publish_bytes_per_second.as_ref().and_then(|rate| rate.bytes().ok()),
    };
    let tenant = |name: &String| if name == home { String::new() } else { name.clone() };
    let tenants = settings.namespaces.iter().map(|(name, limits)| (tenant(name), quota(limits)));
    Quotas { default: quota(&settings.default), tenants: tenants.collect() }
}

/// Reports limits that have no effect, because an older CRD accepted them.
pub(super) fn quota_notice(settings: &QuotaSettings) -> Option<Notice> {
    let namespaces = settings.namespaces.iter().map(|(name, quota)| (format!("namespaces.{name}"), quota));
    let errors = namespaces.chain([("default".to_owned(), &settings.default)]).filter_map(|(path, quota)| {
        let error = quota.publish_bytes_per_second.as_ref()?.bytes().err()?;
        Some(format!("access.quotas.{path}.publishBytesPerSecond has no effect: {error}"))
    });
    let message = errors.collect::<Vec<_>>().join("; ");
    (!message.is_empty()).then_some(Notice { severity: Severity::Stalled, reason: "InvalidQuota", message })
}

fn convert(
    names: &ObjectNames,
    namespaces: &AdmittedNamespaces,
    grant: &HypercubeGrant,
) -> Result<(GrantName, Grant), (&'static str, String)> {
    let meta = &grant.metadata;
    let namespace = meta.namespace.clone().unwrap_or_default();
    if namespace != names.namespace && !namespaces.contains(&namespace) {
        let message = format!(
            "the Hypercube {}/{} does not allow namespace {namespace}; see its spec.allowedNamespaces",
            names.namespace, names.name
        );
        return Err(("NamespaceNotAllowed", message));
    }
    let name = GrantName { namespace, name: meta.name.clone().unwrap_or_default() };
    Ok((name, rights(&grant.spec).map_err(|error| ("InvalidSpec", error))?))
}

fn rights(spec: &HypercubeGrantSpec) -> Result<Grant, String> {
    let topics: Result<Vec<TopicPattern>, _> = spec.topics.iter().map(|topic| topic.parse()).collect();
    let to: Result<Vec<Grantee>, _> =
        spec.to.iter().map(|subject| subject.identity().unwrap_or_default().parse()).collect();
    Ok(Grant {
        topics: topics.map_err(|error| error.to_string())?,
        verbs: spec.verbs.iter().filter_map(|right| right.verb()).collect(),
        to: to.map_err(|error| error.to_string())?,
    })
}

struct GrantBudget<'n> {
    /// The namespace of the Hypercube, which has no limit of its own.
    home: &'n str,
    total: usize,
    by_namespace: HashMap<String, usize>,
}

impl GrantBudget<'_> {
    /// Returns false if there is no space for the grant.
    fn take(&mut self, name: &GrantName, grant: &Grant) -> bool {
        // The JSON text is larger than the format of the peers.
        let bytes = serde_json::to_string(&(name, grant)).map_or(usize::MAX, |json| json.len());
        let used = self.by_namespace.entry(name.namespace.clone()).or_default();
        let is_within = self.total.saturating_add(bytes) <= BYTES_MAX
            && (name.namespace == self.home || used.saturating_add(bytes) <= NAMESPACE_BYTES_MAX);
        if is_within {
            self.total += bytes;
            *used += bytes;
        }
        is_within
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::access::Verb;
    use serde_json::{Value, json};

    use super::*;

    fn names() -> ObjectNames {
        ObjectNames { name: "demo".into(), namespace: "home".into(), domain: "d".into() }
    }

    fn grant(namespace: &str, name: &str, second: usize, topics: Value) -> Arc<HypercubeGrant> {
        let object = json!({
            "apiVersion": "hcube.dev/v1alpha1", "kind": "HypercubeGrant",
            "metadata": {
                "namespace": namespace, "name": name, "uid": name,
                "creationTimestamp": format!("2026-01-01T00:{:02}:{:02}Z", second / 60, second % 60),
            },
            "spec": {
                "hypercube": {"name": "demo", "namespace": "home"}, "topics": topics, "verbs": ["subscribe", "publish"],
                "to": [
                    {"serviceAccount": {"namespace": "billing"}},
                    {"issuer": "https://ci.example", "subject": "repo:acme/*"},
                ],
            },
        });
        Arc::new(serde_json::from_value(object).unwrap())
    }

    fn only(names: &[&str]) -> AdmittedNamespaces {
        AdmittedNamespaces::Names(names.iter().map(|&name| name.to_owned()).collect())
    }

    #[test]
    fn grants_of_allowed_namespaces_are_converted() {
        let grants = [
            grant("shop", "a", 0, json!(["shop.orders", "shop.eu-*"])),
            grant("home", "b", 0, json!(["*"])),
            grant("evil", "c", 0, json!(["*"])),
            grant("shop", "d", 0, json!(["a*b"])),
        ];
        let (policy, outcomes) = build(&names(), only(&["shop"]), &QuotaSettings::default(), &grants);
        let accepted: Vec<String> = policy.grants.keys().map(ToString::to_string).collect();
        assert_eq!(accepted, ["home/b", "shop/a"]);
        let shop = &policy.grants[&"shop/a".parse().unwrap()];
        let to: Vec<String> = shop.to.iter().map(ToString::to_string).collect();
        assert_eq!(to, ["billing/*", "https://ci.example#repo:acme/*"]);
        assert_eq!(shop.verbs, [Verb::Publish, Verb::Subscribe].into());
        assert_eq!(outcomes[..2], [GrantOutcome::Applied, GrantOutcome::Applied]);
        assert!(matches!(outcomes[2], GrantOutcome::Refused("NamespaceNotAllowed", _)));
        assert!(matches!(outcomes[3], GrantOutcome::Refused("InvalidSpec", _)));
    }

    #[test]
    fn quotas_are_converted() {
        let settings = json!({
            "default": {"topics": 10},
            "namespaces": {"shop": {"publishBytesPerSecond": "50Mi"}, "home": {"requestsPerSecond": 7}},
        });
        let settings: QuotaSettings = serde_json::from_value(settings).unwrap();
        let quotas = build(&names(), AdmittedNamespaces::All, &settings, &[]).0.quotas;
        let shop = quotas.of("shop");
        assert_eq!((shop.topics, shop.publish_bytes_per_second), (Some(10), Some(50 << 20)));
        assert_eq!(quotas.of(""), Quota { requests_per_second: Some(7), ..Quota::default() });
    }

    #[test]
    fn a_stored_quota_below_one_byte_is_reported() {
        let settings = json!({"namespaces": {"shop": {"topics": 5, "publishBytesPerSecond": "50m"}}});
        let settings: QuotaSettings = serde_json::from_value(settings).unwrap();
        let quotas = build(&names(), AdmittedNamespaces::All, &settings, &[]).0.quotas;
        assert_eq!((quotas.of("shop").topics, quotas.of("shop").publish_bytes_per_second), (Some(5), None));
        assert!(quota_notice(&settings).is_some_and(|notice| notice.message.contains("namespaces.shop")));
        assert_eq!(quota_notice(&QuotaSettings::default()), None);
    }

    #[test]
    fn namespace_cannot_use_up_the_space_of_others() {
        let long = |prefix: &str| json!((0..60).map(|n| format!("{prefix}{n:0200}")).collect::<Vec<_>>());
        let mut grants: Vec<_> =
            (0..20).rev().map(|number| grant("greedy", &format!("g{number}"), number, long("a"))).collect();
        grants.push(grant("shop", "modest", 100, json!(["shop.orders"])));
        let (policy, outcomes) = build(&names(), AdmittedNamespaces::All, &QuotaSettings::default(), &grants);
        assert_eq!(outcomes[20], GrantOutcome::Applied);
        let greedy: Vec<String> = policy.grants.keys().map(|name| name.name.clone()).collect();
        assert_eq!(greedy, ["g0", "g1", "modest"], "the oldest ones stay");
        assert!(matches!(outcomes[0], GrantOutcome::Refused("TooManyGrants", _)));
        let json = serde_json::to_string(&policy.grants).unwrap();
        assert!(json.len() < hcube_core::limits::ACCESS_BYTES_MAX / 2);
    }
}

//! Finds the parts of a valid HypercubeGrant that give no rights. Pure.

use hcube_crd::{HypercubeGrant, HypercubeSpec};

/// Returns reason and message for the first such part. `home` is the namespace of the Hypercube.
pub(super) fn part(
    spec: &HypercubeSpec,
    home: &str,
    grant: &HypercubeGrant,
) -> Option<(&'static str, String)> {
    let namespace = grant.metadata.namespace.as_deref().unwrap_or_default();
    let prefix = format!("{namespace}.");
    let is_own = |pattern: &str| {
        pattern.starts_with(&prefix)
            || pattern.strip_suffix('*').is_some_and(|start| prefix.starts_with(start))
    };
    if let Some(pattern) = grant.spec.topics.iter().find(|pattern| namespace != home && !is_own(pattern)) {
        let message = format!(
            "the grant only applies to topics that the namespace {namespace} owns, whose names begin with {prefix}; in place of \
             {pattern}, try {prefix}{pattern}"
        );
        return Some(("TopicNotOwned", message));
    }
    let is_listed = |url: &str| spec.access.issuers.iter().any(|issuer| issuer.url == url);
    let mut issuers = grant.spec.to.iter().filter_map(|subject| subject.issuer.as_deref());
    let url = issuers.find(|url| !is_listed(url))?;
    Some((
        "IssuerNotListed",
        format!("to accept tokens of {url}, add it to spec.access.issuers of the Hypercube"),
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn foreign_topics_and_unknown_issuers_are_named() {
        let spec =
            serde_json::from_value(json!({"access": {"issuers": [{"url": "https://ci.example"}]}})).unwrap();
        for (namespace, topic, issuer, expected) in [
            ("home", "orders", "https://ci.example", None),
            ("shop", "shop.orders", "https://ci.example", None),
            ("shop", "*", "https://ci.example", None),
            ("shop", "shop*", "https://ci.example", None),
            ("shop", "orders", "https://ci.example", Some("TopicNotOwned")),
            ("shop", "shopping.*", "https://ci.example", Some("TopicNotOwned")),
            ("home", "orders", "https://other.example", Some("IssuerNotListed")),
        ] {
            let grant = json!({
                "apiVersion": "hcube.dev/v1alpha1", "kind": "HypercubeGrant", "metadata": {"namespace": namespace},
                "spec": {
                    "hypercube": {"name": "demo"}, "topics": [topic], "verbs": ["subscribe"],
                    "to": [{"issuer": issuer, "subject": "*"}],
                },
            });
            let found = part(&spec, "home", &serde_json::from_value(grant).unwrap());
            assert_eq!(found.map(|(reason, _)| reason), expected, "{topic} in {namespace}");
        }
    }
}

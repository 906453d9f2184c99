//! OpenShift assigns the user and group IDs of pods. Its default security context constraint refuses pods that choose
//! their own.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIGroupList;

/// The API group of the security context constraints.
const API_GROUP: &str = "security.openshift.io";

pub fn is_openshift(groups: &APIGroupList) -> bool {
    groups.groups.iter().any(|group| group.name == API_GROUP)
}

/// Whether the pods of a Hypercube choose their IDs. `set` is the StatefulSet of a bootstrapped Hypercube: its pods keep
/// their IDs, because the files in their volumes belong to them.
pub(crate) fn has_fixed_ids(is_openshift: bool, set: Option<&StatefulSet>) -> bool {
    let Some(spec) = set.and_then(|set| set.spec.as_ref()?.template.spec.as_ref()) else {
        return !is_openshift;
    };
    spec.security_context.as_ref().is_some_and(|context| context.run_as_user.is_some())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn openshift_is_recognized_by_its_constraints() {
        let groups = |name: &str| serde_json::from_value(json!({"groups": [{"name": name, "versions": []}]}));
        assert!(is_openshift(&groups("security.openshift.io").unwrap()));
        assert!(!is_openshift(&groups("apps").unwrap()));
    }

    #[test]
    fn pods_with_data_keep_their_ids() {
        let set = |context| {
            let template = json!({"spec": {"containers": [], "securityContext": context}});
            let spec = json!({"selector": {}, "serviceName": "x", "template": template});
            serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap()
        };
        let (fixed, assigned) = (set(json!({"runAsUser": 65532})), set(json!({"runAsNonRoot": true})));
        for is_openshift in [false, true] {
            assert_eq!(has_fixed_ids(is_openshift, None), !is_openshift);
            assert!(has_fixed_ids(is_openshift, Some(&fixed)));
            assert!(!has_fixed_ids(is_openshift, Some(&assigned)));
        }
    }
}

//! Plans with the view of a peer whose disk has returned from a snapshot.

use hcube_core::ids::NodeId;
use serde_json::json;

use super::scenario::PlanScenario;
use crate::plan::Severity;

/// Five members that have to become three. The view is from the time when there were three.
fn before_the_growth() -> PlanScenario {
    PlanScenario::healthy(5, json!({"replicas": 3})).members(3).status_members(5)
}

#[test]
fn members_that_an_old_view_lacks_keep_their_pods_and_claims() {
    let seen = || before_the_growth().remembered();
    assert_eq!(seen().status.members.len(), 5);
    for scenario in [seen(), seen().unreachable(4), seen().without_pod(4), seen().without_pod(4).remembered()]
    {
        // The leader refuses to remove a member that is not drained.
        assert_eq!(scenario.steps(), "5 pods, remove 3, remove 4", "{scenario:#?}");
    }
}

#[test]
fn status_forgets_a_member_whose_claim_is_retired_or_gone_or_empty() {
    let mut without_claim = before_the_growth().without_pod(4);
    without_claim.observed.claims.remove(&4);
    for scenario in [before_the_growth().retired(4), without_claim, before_the_growth().empty(4..5)] {
        let scenario = scenario.remembered();
        assert_eq!((scenario.status.members.len(), scenario.steps().as_str()), (4, "4 pods, remove 3"));
    }
}

#[test]
fn only_the_view_of_a_ready_peer_reduces_the_pods() {
    // The Hypercube has adopted its volumes, so its status has no members yet.
    let adopted = || before_the_growth().status_members(0).unreachable(3).without_pod(4);
    assert_eq!(adopted().pod(0, |pod| pod.ready = false).steps(), "5 pods");
    assert_eq!(adopted().steps(), "3 pods, delete claim 4");
}

#[test]
fn removal_of_a_predecessor_does_not_retire_the_claim_of_a_member() {
    // The view has the drained node 4. Node 9 has joined at its vertex since.
    let mut scenario = PlanScenario::healthy(4, json!({"replicas": 3})).leaving(3, 0).unreachable(3);
    scenario.status.members[3].node_id = 9;
    let scenario = scenario.remembered();
    assert_eq!(scenario.steps(), "4 pods");
    assert_eq!(scenario.reasons(Severity::Waiting), ["MembersOutdated"]);
    assert_eq!(scenario.member(3, |member| member.node_id = NodeId(9)).steps(), "4 pods, remove 3");
}

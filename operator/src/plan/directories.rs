//! Finds out whose data each pod has on its volume.

use hcube_core::ids::{ClusterId, Incarnation, NodeId};

use super::PlanInput;
use crate::observe::state::ObservedCluster;

/// A data directory that is not empty.
#[derive(Debug, Clone, Copy)]
pub(super) struct PodDirectory<'i> {
    pub ordinal: u16,
    pub incarnation: Incarnation,
    /// `None` if the identity file is lost.
    pub owner: Option<(ClusterId, NodeId)>,
    pub state: DirectoryState<'i>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DirectoryState<'i> {
    Running,
    /// Its own log records the removal of its node.
    Removed,
    Damaged(&'i str),
}

/// The relation of a directory to the hypercube.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// It belongs to the member at the pod's vertex, or nothing proves otherwise.
    Own,
    OtherCluster,
    /// It belongs to the member at this other vertex.
    OtherMember(u16),
    /// Its node was removed, and other peers have all of its data.
    Removed,
    /// Its node is no member any more, but may have the only copy of some messages.
    Lost,
}

/// Returns the directories of the pods that have responded.
pub(super) fn all(input: PlanInput<'_>) -> Vec<PodDirectory<'_>> {
    input.observed.identities.keys().filter_map(|ordinal| of(input, *ordinal)).collect()
}

pub(super) fn of(input: PlanInput<'_>, ordinal: u16) -> Option<PodDirectory<'_>> {
    if let Some(identity) = input.observed.identity(ordinal) {
        let owner = Some(identity.cluster_id.zip(identity.node_id)?);
        return Some(PodDirectory {
            ordinal,
            incarnation: identity.incarnation,
            owner,
            state: DirectoryState::Running,
        });
    }
    let unusable = input.observed.reports.get(&ordinal)?.unusable.as_ref()?;
    let state = unusable.damage.as_deref().map_or(DirectoryState::Removed, DirectoryState::Damaged);
    Some(PodDirectory { ordinal, incarnation: unusable.incarnation, owner: unusable.owner, state })
}

impl PodDirectory<'_> {
    pub fn cluster(&self) -> Option<ClusterId> {
        self.owner.map(|(cluster, _)| cluster)
    }

    /// Its entry in [`crate::names::DISCARD_DATA_ANNOTATION`]. The pod distinguishes a copy from the original.
    pub fn name(&self, input: PlanInput<'_>) -> String {
        let pod = input.pod(self.ordinal);
        match self.owner {
            Some((cluster, node)) => format!("{pod}/{cluster}/{node}"),
            None => format!("{pod}/{}", self.incarnation),
        }
    }

    pub fn relation(&self, input: PlanInput<'_>, cluster: ClusterId) -> Relation {
        if self.cluster().is_some_and(|own| own != cluster) {
            return Relation::OtherCluster;
        }
        let knows_removal = self.state == DirectoryState::Removed;
        let Some(view) = input.view(cluster) else {
            return if knows_removal { Relation::Lost } else { Relation::Own };
        };
        match view.members.members.iter().find(|member| member.incarnation == self.incarnation) {
            Some(member) if member.vertex.0 == self.ordinal => return Relation::Own,
            Some(member) => return Relation::OtherMember(member.vertex.0),
            None => {}
        }
        if view.members.lost.iter().any(|lost| lost.incarnation == self.incarnation) {
            return Relation::Lost;
        }
        // The view may be outdated, so the absence of a node proves nothing. A removal is final in every view.
        let is_retired = self.is_retired(input, view);
        if knows_removal || (is_retired && view.cluster.losses.is_empty()) {
            return Relation::Removed;
        }
        let member = view.member_at(self.ordinal);
        let has_successor = member.zip(self.owner).is_some_and(|(member, (_, node))| node <= member.node_id);
        if is_retired || has_successor { Relation::Lost } else { Relation::Own }
    }

    /// Whether a member reports that the node was removed or replaced.
    fn is_retired(&self, input: PlanInput<'_>, view: &ObservedCluster) -> bool {
        input.observed.reports.iter().any(|(ordinal, report)| {
            input.observed.runs_member(view, *ordinal) && report.retired.contains(&self.incarnation)
        })
    }
}

//! Builds planner inputs for tests, and describes plans in short texts.

use std::collections::BTreeSet;

use hcube_api::admin::{LostMember, MemberStatus, Members, PeerIdentity, UnusableDirectory};
use hcube_api::cluster::{Cluster, Group, MemberState, Rebalance, SlotPlacement, SlotState};
use hcube_api::label::Label;
use hcube_core::ids::{ClusterId, Incarnation, NodeId, Slot, Vertex};
use hcube_crd::conditions::ConditionDraft;
use hcube_crd::hypercube::{HypercubeMember, HypercubeMemberState};
use hcube_crd::{Amount, HypercubeSpec, HypercubeStatus};
use serde_json::{Value, json};

use crate::names::ObjectNames;
use crate::observe::state::{
    IdentityReply, ObservedClaim, ObservedCluster, ObservedPod, ObservedState, ObservedStatefulSet,
    PodFailure,
};
use crate::plan::{PlanAction, PlanInput, ReconcilePlan, Severity, plan};
use crate::status::conditions;

/// The cluster of all scenarios.
pub const CLUSTER: ClusterId = ClusterId(0xc1);
/// A foreign cluster.
pub const OTHER: ClusterId = ClusterId(0x0b);

/// The input of a plan. Each method changes it and returns it.
#[derive(Debug, Clone)]
pub struct PlanScenario {
    names: ObjectNames,
    pub spec: HypercubeSpec,
    pub status: HypercubeStatus,
    pub observed: ObservedState,
}

/// The first volume of a vertex.
pub fn disk(ordinal: u16) -> Incarnation {
    Incarnation(0xd000 + u128::from(ordinal))
}

/// The first node at a vertex.
pub fn node(ordinal: u16) -> NodeId {
    NodeId(u64::from(ordinal) + 1)
}

impl PlanScenario {
    /// A Hypercube without any objects.
    pub fn new(spec: Value) -> Self {
        let mut whole = json!({"storage": {"size": "1Gi"}, "slots": 4});
        for (key, value) in spec.as_object().unwrap() {
            whole[key] = value.clone();
        }
        Self {
            names: ObjectNames { name: "demo".into(), namespace: "n".into(), domain: "cluster.local".into() },
            spec: serde_json::from_value(whole).unwrap(),
            status: HypercubeStatus::default(),
            observed: ObservedState::default(),
        }
    }

    /// A cluster with this many peers that matches its spec.
    pub fn healthy(peers: u16, spec: Value) -> Self {
        Self::new(spec).pods(0..peers).set(peers).bootstrapped().members(peers)
    }

    pub fn set(mut self, replicas: u16) -> Self {
        self.observed.stateful_set = Some(ObservedStatefulSet {
            uid: "set".into(),
            replicas,
            applied_replicas: Some(replicas),
            revision: Some("r1".into()),
            storage: Amount::from("1Gi"),
            storage_class: None,
            secrets_version: "0.Settled".into(),
            feature_level: None,
        });
        self
    }

    /// Ready pods with volumes. The operator has no reply from their peers.
    pub fn pods(mut self, ordinals: std::ops::Range<u16>) -> Self {
        for ordinal in ordinals {
            let pod = ObservedPod {
                uid: format!("pod-{ordinal}"),
                ip: Some(format!("10.0.0.{ordinal}")),
                ready: true,
                revision: Some("r1".into()),
                ..ObservedPod::default()
            };
            self.observed.pods.insert(ordinal, pod);
            self = self.claim(ordinal);
        }
        self
    }

    pub fn claim(mut self, ordinal: u16) -> Self {
        let claim = ObservedClaim {
            uid: format!("claim-{ordinal}"),
            requested: Amount::from("1Gi"),
            capacity: Some(Amount::from("1Gi")),
            class: None,
            joined: false,
            retired: None,
            should_be_empty: false,
            is_minikube: false,
            terminating: false,
        };
        self.observed.claims.insert(ordinal, claim);
        self
    }

    /// The claim of a removed node.
    pub fn retired(mut self, ordinal: u16) -> Self {
        self = self.claim(ordinal);
        self.observed.claims.get_mut(&ordinal).unwrap().retired = Some(node(ordinal));
        self
    }

    pub fn without_pod(mut self, ordinal: u16) -> Self {
        self.observed.pods.remove(&ordinal);
        self.observed.identities.remove(&ordinal);
        self
    }

    pub fn pod(mut self, ordinal: u16, change: impl FnOnce(&mut ObservedPod)) -> Self {
        change(self.observed.pods.get_mut(&ordinal).unwrap());
        self
    }

    /// A pod that cannot run.
    pub fn failing(mut self, ordinal: u16, reason: &str) -> Self {
        self.observed.identities.remove(&ordinal);
        self.pod(ordinal, |pod| {
            pod.ready = false;
            pod.failure = Some(PodFailure { reason: reason.into(), message: "why".into(), is_recent: false });
        })
    }

    /// The cluster ID is in the status, but the cluster may not exist yet.
    pub fn cluster_id_assigned(mut self, peers: u16) -> Self {
        self.status.cluster_id = Some(CLUSTER.to_string());
        self.status.bootstrap_peers = Some(peers);
        self
    }

    /// The status says that the cluster exists.
    pub fn bootstrapped(mut self) -> Self {
        self = self.cluster_id_assigned(3);
        self.status.bootstrapped = true;
        self
    }

    /// Peers with empty volumes.
    pub fn empty(mut self, ordinals: std::ops::Range<u16>) -> Self {
        for ordinal in ordinals {
            self = self.identity(
                ordinal,
                PeerIdentity {
                    incarnation: Incarnation(0xe000 + u128::from(ordinal)),
                    cluster_id: None,
                    node_id: None,
                    vertex: None,
                    ready: None,
                },
            );
        }
        self
    }

    pub fn identity(mut self, ordinal: u16, identity: PeerIdentity) -> Self {
        self.observed.identities.insert(ordinal, IdentityReply::Received(identity));
        self
    }

    /// A pod with the volume of another one.
    pub fn identity_of(self, ordinal: u16, other: u16) -> Self {
        let identity = self.observed.identity(other).unwrap().clone();
        self.identity(ordinal, identity)
    }

    /// A peer that belongs to a cluster, at its own vertex.
    pub fn joined(self, ordinal: u16, cluster: ClusterId) -> Self {
        self.identity(
            ordinal,
            PeerIdentity {
                incarnation: disk(ordinal),
                cluster_id: Some(cluster),
                node_id: Some(node(ordinal)),
                vertex: Some(Vertex(ordinal)),
                ready: Some(true),
            },
        )
    }

    /// A peer that does not respond.
    pub fn unreachable(mut self, ordinal: u16) -> Self {
        self.observed.identities.insert(ordinal, IdentityReply::Failed("refused".into()));
        self.pod(ordinal, |pod| pod.ready = false)
    }

    /// A peer that cannot start from the first volume of its vertex. Without damage, its node was removed.
    pub fn unusable(mut self, ordinal: u16, cluster: ClusterId, damage: Option<&str>) -> Self {
        let directory =
            UnusableDirectory::new(disk(ordinal), Some((cluster, node(ordinal))), damage.map(str::to_owned));
        self.observed.reports.entry(ordinal).or_default().unusable = Some(directory);
        self.observed.unusable.insert(ordinal);
        self.unreachable(ordinal)
    }

    /// All peers are new enough to have a report.
    pub fn with_reports(mut self) -> Self {
        for &ordinal in self.observed.pods.keys() {
            self.observed.reports.entry(ordinal).or_default();
        }
        self
    }

    /// A cluster view with this many members. Each slot has as many replicas as the spec sets.
    pub fn members(mut self, peers: u16) -> Self {
        let dimension = u8::try_from(peers.next_power_of_two().ilog2()).unwrap();
        let label = |vertex: u16| Label::new(Vertex(vertex), dimension);
        let member = |vertex: u16| MemberStatus {
            vertex: Vertex(vertex),
            label: label(vertex),
            node_id: node(vertex),
            incarnation: disk(vertex),
            zone: String::new(),
            peer_address: self.names.peer_address(vertex),
            client_address: self.names.client_address(vertex),
            state: MemberState::Up,
            replicas: 3,
            leads: 1,
            arriving: 0,
            held: 3,
            drain_blocker: None,
        };
        let replication = self.spec.replication_factor;
        let slot = |slot: u16| SlotPlacement {
            slot: Slot(slot),
            leader: Some(label(slot % peers)),
            replicas: (0..u16::from(replication))
                .map(|replica| label((slot + replica) % peers))
                .collect::<BTreeSet<_>>()
                .into_iter()
                .collect(),
            state: SlotState::Settled,
            arriving: Vec::new(),
            leaving: Vec::new(),
            readers: Vec::new(),
            majority_lost: false,
            majority_down: false,
        };
        self.observed.view = Some(ObservedCluster {
            archive: None,
            balancing: None,
            disks: Vec::new(),
            health: None,
            members: Members {
                cluster_id: CLUSTER,
                epoch: 1,
                paused: false,
                members: (0..peers).map(member).collect(),
                lost: Vec::new(),
            },
            cluster: Cluster {
                feature_level: 1,
                cluster_id: CLUSTER,
                reported_by: label(0),
                version: "0".into(),
                peers,
                dimension,
                replication,
                epoch: 1,
                members: Vec::new(),
                edges: Vec::new(),
                metadata: Group { leader: Some(label(0)), replicas: vec![label(0)] },
                slots: (0..self.spec.slots).map(slot).collect(),
                rebalance: Rebalance::default(),
                losses: Vec::new(),
            },
        });
        for vertex in 0..peers {
            if self.observed.pods.contains_key(&vertex) {
                self = self.joined(vertex, CLUSTER);
            }
        }
        self.status_members(peers)
    }

    /// Members in the status.
    pub fn status_members(mut self, peers: u16) -> Self {
        let member = |vertex: u16| HypercubeMember {
            label: format!("{vertex:b}"),
            vertex,
            node_id: node(vertex).0,
            pod: format!("demo-{vertex}"),
            zone: String::new(),
            state: HypercubeMemberState::Up,
            replicas: 3,
        };
        self.status.members = (0..peers).map(member).collect();
        self
    }

    pub fn member(mut self, vertex: u16, change: impl FnOnce(&mut MemberStatus)) -> Self {
        let members = &mut self.observed.view.as_mut().unwrap().members.members;
        change(members.iter_mut().find(|member| member.vertex.0 == vertex).unwrap());
        self
    }

    /// A draining member with this many replicas left.
    pub fn leaving(self, vertex: u16, held: u32) -> Self {
        self.member(vertex, |member| {
            member.state = MemberState::Leaving;
            member.held = held;
        })
    }

    pub fn cluster(mut self, change: impl FnOnce(&mut Cluster)) -> Self {
        change(&mut self.observed.view.as_mut().unwrap().cluster);
        self
    }

    /// The first node at a vertex is lost, and some slots still need its replicas.
    pub fn lost(mut self, vertex: u16) -> Self {
        let members = &mut self.observed.view.as_mut().unwrap().members;
        let label = members.members[usize::from(vertex)].label.clone();
        members.lost.push(LostMember {
            vertex: Vertex(vertex),
            label,
            node_id: node(vertex),
            incarnation: disk(vertex),
            replicas: 1,
        });
        self
    }

    fn input(&self) -> PlanInput<'_> {
        PlanInput { names: &self.names, spec: &self.spec, status: &self.status, observed: &self.observed }
    }

    pub fn plan(&self) -> ReconcilePlan {
        plan(self.input())
    }

    /// The status has the members that a reconcile with this input would write.
    pub fn remembered(mut self) -> Self {
        self.status.members = crate::status::members(self.input(), self.observed.view.as_ref().unwrap());
        self
    }

    pub fn condition(&self, kind: &str) -> ConditionDraft {
        let all = conditions(self.input(), &self.plan());
        all.into_iter().find(|condition| condition.kind == kind).unwrap()
    }

    /// Describes the plan: the number of pods, then the actions.
    pub fn steps(&self) -> String {
        let plan = self.plan();
        let mut words = vec![format!("{} pods", plan.replicas)];
        words.extend(plan.actions.iter().map(describe));
        words.join(", ")
    }

    /// The reasons of the notices with this severity.
    pub fn reasons(&self, severity: Severity) -> Vec<&'static str> {
        let plan = self.plan();
        plan.notices.iter().filter(|notice| notice.severity == severity).map(|notice| notice.reason).collect()
    }
}

fn describe(action: &PlanAction) -> String {
    match action {
        PlanAction::AssignClusterId { peers } => format!("assign id for {peers}"),
        PlanAction::Adopt { cluster } if *cluster == CLUSTER => "adopt".into(),
        PlanAction::Adopt { cluster } => format!("adopt {cluster}"),
        PlanAction::Bootstrap { members, .. } => format!("bootstrap {}", members.len()),
        PlanAction::Restore { members, .. } => format!("restore {}", members.len()),
        PlanAction::EnableArchive(archive) => format!("archive {}", archive.store.url),
        PlanAction::DisableArchive => "disable archive".into(),
        PlanAction::MarkBootstrapped => "mark bootstrapped".into(),
        PlanAction::SetBalancing { enabled } => format!("balancing {enabled}"),
        PlanAction::SetReplication { replication } => format!("replication {replication}"),
        PlanAction::Add { ordinal, replaces: Some(node), .. } => format!("replace {ordinal} (node {node})"),
        PlanAction::Add { ordinal, .. } => format!("add {ordinal}"),
        PlanAction::Drain { ordinal, .. } => format!("drain {ordinal}"),
        PlanAction::CancelDrain { ordinal, .. } => format!("cancel {ordinal}"),
        PlanAction::Remove { ordinal, .. } => format!("remove {ordinal}"),
        PlanAction::Discard { ordinal, .. } => format!("discard {ordinal}"),
        PlanAction::KeepClaim { ordinal } => format!("keep claim {ordinal}"),
        PlanAction::DeleteClaim { ordinal, .. } => format!("delete claim {ordinal}"),
        PlanAction::Restart { ordinal, .. } => format!("restart {ordinal}"),
        PlanAction::Expand { ordinal, size } => format!("expand {ordinal} to {size}"),
        PlanAction::RecreateStatefulSet { .. } => "recreate set".into(),
    }
}

//! `hcube k8s status`: a Hypercube resource with its conditions and pods.

use hcube_cli_common::output::{Output, Table};
use hcube_crd::Hypercube;
use hcube_crd::conditions::{DEGRADED, READY, STALLED};
use hcube_crd::hypercube::{HypercubeMemberState, ServiceType, SlotsStatus};
use hcube_crd::names::{CLIENT_PORT, ObjectNames};
use k8s_openapi::api::core::v1::Pod;
use serde::Serialize;

use super::port_forward::pods::{self, PodState};

/// The JSON output.
#[derive(Debug, Clone, PartialEq, Serialize)]
struct K8sStatus {
    name: String,
    namespace: String,
    cluster_id: Option<String>,
    desired_replicas: u16,
    replicas: i32,
    dimension: Option<u8>,
    replication: u8,
    feature_level: Option<u32>,
    slots: Option<SlotsStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    newest_restore_point: Option<String>,
    /// Addresses for clients outside the Kubernetes cluster, as `host:port`.
    external_addresses: Vec<String>,
    #[serde(skip)]
    service: ServiceType,
    /// Whether the operator has processed the latest change of the resource.
    observed: bool,
    conditions: Vec<Condition>,
    peers: Vec<Peer>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
struct Condition {
    kind: String,
    status: String,
    reason: String,
    message: String,
}

/// A vertex with its member, its pod, or both.
#[derive(Debug, Clone, PartialEq, Default, Serialize)]
struct Peer {
    vertex: u16,
    label: Option<String>,
    node_id: Option<u64>,
    state: Option<&'static str>,
    zone: Option<String>,
    slots: Option<u32>,
    pod: Option<PodState>,
}

/// Prints the status.
pub fn show(hypercube: &Hypercube, pods: &[Pod], output: &Output) -> anyhow::Result<()> {
    let status = status(hypercube, pods);
    if output.is_json() { output.json(&status) } else { output.write(render(&status).as_bytes()) }
}

/// Whether each condition is healthy, and its text.
pub fn condition_texts(hypercube: &Hypercube) -> Vec<(bool, String)> {
    let conditions = hypercube.status.iter().flat_map(|status| &status.conditions);
    let text = |condition: &k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition| {
        let unhealthy = match condition.type_.as_str() {
            READY => "False",
            STALLED | DEGRADED => "True",
            // The others describe normal work.
            _ => "",
        };
        let reason = if condition.message.is_empty() { &condition.reason } else { &condition.message };
        let text = format!("{} is {}: {reason}", condition.type_, condition.status);
        (condition.status != unhealthy, text)
    };
    conditions.map(text).collect()
}

fn status(hypercube: &Hypercube, pods: &[Pod]) -> K8sStatus {
    let reported = hypercube.status.clone().unwrap_or_default();
    let name = hypercube.metadata.name.clone().unwrap_or_default();
    let namespace = hypercube.metadata.namespace.clone().unwrap_or_default();
    let names = ObjectNames { name: name.clone(), namespace: namespace.clone(), domain: String::new() };
    let mut peers: Vec<Peer> = reported.members.iter().map(member).collect();
    for pod in pods::states(&names, pods) {
        match peers.iter_mut().find(|peer| peer.vertex == pod.ordinal) {
            Some(peer) => peer.pod = Some(pod),
            None => peers.push(Peer { vertex: pod.ordinal, pod: Some(pod), ..Peer::default() }),
        }
    }
    peers.sort_by_key(|peer| peer.vertex);
    let conditions = reported.conditions.iter().map(|condition| Condition {
        kind: condition.type_.clone(),
        status: condition.status.clone(),
        reason: condition.reason.clone(),
        message: condition.message.clone(),
    });
    K8sStatus {
        name,
        namespace,
        cluster_id: reported.cluster_id,
        desired_replicas: hypercube.spec.replicas,
        replicas: reported.replicas,
        dimension: reported.dimension,
        replication: reported.replication_factor.unwrap_or(hypercube.spec.replication_factor),
        feature_level: reported.feature_level,
        slots: reported.slots,
        newest_restore_point: reported.archive.and_then(|archive| archive.newest_restore_point),
        external_addresses: reported.external_addresses,
        service: hypercube.spec.service.kind,
        observed: reported.observed_generation.is_some()
            && reported.observed_generation == hypercube.metadata.generation,
        conditions: conditions.collect(),
        peers,
    }
}

fn member(member: &hcube_crd::hypercube::HypercubeMember) -> Peer {
    let state = match member.state {
        HypercubeMemberState::Up => "up",
        HypercubeMemberState::Down => "down",
        HypercubeMemberState::Joining => "joining",
        HypercubeMemberState::Leaving => "leaving",
    };
    Peer {
        vertex: member.vertex,
        label: Some(member.label.clone()),
        node_id: Some(member.node_id),
        state: Some(state),
        zone: Some(member.zone.clone()).filter(|zone| !zone.is_empty()),
        slots: Some(member.replicas),
        pod: None,
    }
}

/// Renders a tree of conditions, slots and peers.
fn render(status: &K8sStatus) -> String {
    let K8sStatus { name, namespace, replicas, desired_replicas, replication, .. } = status;
    let cluster = status.cluster_id.as_deref().unwrap_or("not bootstrapped yet");
    let pending = if status.observed { "" } else { "; the operator has not processed the latest change yet" };
    let mut text = format!("Hypercube {name} in namespace {namespace} ({cluster}){pending}\n");
    branch(&mut text, "conditions", &conditions(&status.conditions), false);
    let dimension = status.dimension.map_or_else(|| "-".to_owned(), |dimension| dimension.to_string());
    let level = status.feature_level.map(|level| format!(", feature level {level}")).unwrap_or_default();
    text.push_str(&format!(
        "├─ {replicas} of {desired_replicas} peers, {dimension} dimensions, {replication} replicas{level}\n"
    ));
    match status.slots {
        Some(SlotsStatus { total, under_replicated, moving }) => text
            .push_str(&format!("├─ {total} slots, {under_replicated} under-replicated, {moving} moving\n")),
        None => text.push_str("├─ no slots yet\n"),
    }
    text.extend(status.newest_restore_point.iter().map(|time| format!("├─ newest restore point: {time}\n")));
    text.push_str(&format!("├─ from outside the cluster: {}\n", external_access(status)));
    branch(&mut text, "peers", &peers(&status.peers), true);
    text
}

/// The addresses that HTTP and Kafka clients outside the cluster use, or the step that gives them one.
fn external_access(status: &K8sStatus) -> String {
    let K8sStatus { name, namespace, external_addresses, .. } = status;
    match status.service {
        _ if !external_addresses.is_empty() => external_addresses.join(", "),
        ServiceType::ClusterIP => {
            format!(
                "localhost:{CLIENT_PORT} with `kubectl -n {namespace} port-forward service/{name} {CLIENT_PORT}`"
            )
        }
        ServiceType::NodePort => "no address yet; add the name or IP address of a node to spec.hosts".into(),
        ServiceType::LoadBalancer => {
            "no address yet; add the name or IP address of the load balancer to spec.hosts".into()
        }
    }
}

fn branch(text: &mut String, title: &str, table: &Table, is_last: bool) {
    let (fork, stem) = if is_last { ("└─", "  ") } else { ("├─", "│ ") };
    text.push_str(&format!("{fork} {title}\n"));
    for line in table.render(false).lines() {
        text.push_str(&format!("{stem}    {line}\n"));
    }
}

fn conditions(conditions: &[Condition]) -> Table {
    let mut table = Table::new(["condition", "status", "reason", "message"]);
    for Condition { kind, status, reason, message } in conditions {
        table.row([kind, status, reason, message]);
    }
    table
}

fn peers(peers: &[Peer]) -> Table {
    let mut table =
        Table::new(["vertex", "member", "node", "replicas", "zone", "pod", "state", "restarts", "machine"]);
    let dash = || "-".to_owned();
    for peer in peers {
        let pod = peer.pod.as_ref();
        table.row([
            peer.label.clone().unwrap_or_else(dash),
            peer.state.unwrap_or("none").to_owned(),
            peer.node_id.map_or_else(dash, |node| node.to_string()),
            peer.slots.map_or_else(dash, |slots| slots.to_string()),
            peer.zone.clone().unwrap_or_else(dash),
            pod.map_or_else(dash, |pod| pod.name.clone()),
            pod.map_or_else(|| "missing".to_owned(), |pod| pod.state.clone()),
            pod.map_or_else(dash, |pod| pod.restarts.to_string()),
            pod.and_then(|pod| pod.node.clone()).unwrap_or_else(dash),
        ]);
    }
    table
}

#[cfg(test)]
pub mod tests {
    use hcube_cli_common::output::Format;
    use hcube_cli_common::output::captured::Captured;
    use serde_json::json;

    use super::*;
    use crate::k8s::port_forward::pods::tests::pod;

    /// Three peers. The pod of the last one is missing.
    pub fn hypercube() -> Hypercube {
        let member = |vertex: u16, state: &str| {
            json!({
                "label": format!("{vertex:02b}"), "vertex": vertex, "nodeId": vertex + 1,
                "pod": format!("demo-{vertex}"), "zone": "a", "state": state, "replicas": 64,
            })
        };
        serde_json::from_value(json!({
            "apiVersion": "hcube.dev/v1alpha1", "kind": "Hypercube",
            "metadata": {"name": "demo", "namespace": "shop", "generation": 2},
            "spec": {"replicas": 3},
            "status": {
                "observedGeneration": 2, "replicas": 3, "clusterId": "c1", "dimension": 2, "replicationFactor": 3,
                "featureLevel": 2,
                "slots": {"total": 64, "underReplicated": 1, "moving": 0},
                "members": [member(0, "Up"), member(1, "Up"), member(2, "Down")],
                "conditions": [{
                    "type": "Ready", "status": "True", "reason": "Serving", "message": "",
                    "lastTransitionTime": "2026-01-01T00:00:00Z",
                }],
            },
        }))
        .unwrap()
    }

    #[test]
    fn members_and_pods_are_joined_by_vertex() {
        let pods = [pod("demo-1", true, true), pod("demo-0", true, false), pod("demo-3", false, false)];
        let text = render(&status(&hypercube(), &pods));
        let row = |label: &str| {
            let line = text.lines().find(|line| line.trim_start().starts_with(label)).unwrap();
            line.split_whitespace().collect::<Vec<_>>().join(" ")
        };
        assert!(text.starts_with("Hypercube demo in namespace shop (c1)\n"), "{text}");
        assert!(text.contains("2 dimensions, 3 replicas, feature level 2\n"), "{text}");
        assert!(text.contains("64 slots, 1 under-replicated, 0 moving"), "{text}");
        assert_eq!(row("00"), "00 up 1 64 a demo-0 ready 2 worker");
        assert_eq!(row("01"), "01 up 2 64 a demo-1 ending 2 worker");
        assert_eq!(row("10"), "10 down 3 64 a - missing - -");
        assert_eq!(row("-  "), "- none - - - demo-3 not ready 2 worker");
    }

    #[test]
    fn clients_outside_get_an_address_or_the_next_step() {
        let mut hypercube = hypercube();
        let shown = |hypercube: &Hypercube| external_access(&status(hypercube, &[]));
        assert!(shown(&hypercube).contains("-n shop port-forward service/demo 8000"));
        hypercube.spec.service.kind = ServiceType::NodePort;
        assert!(shown(&hypercube).contains("spec.hosts"));
        hypercube.status.as_mut().unwrap().external_addresses = vec!["192.0.2.7:30080".into()];
        assert_eq!(shown(&hypercube), "192.0.2.7:30080");
    }

    #[test]
    fn json_has_pods_and_conditions() {
        let captured = Captured::default();
        show(&hypercube(), &[pod("demo-0", true, false)], &captured.output(Format::Json)).unwrap();
        let json: serde_json::Value = serde_json::from_str(&captured.text()).unwrap();
        assert_eq!(
            (&json["peers"][0]["pod"]["ready"], &json["peers"][2]["state"]),
            (&true.into(), &"down".into())
        );
        assert_eq!(json["conditions"][0]["kind"], "Ready");
    }

    #[test]
    fn conditions_differ_in_their_healthy_status() {
        let mut hypercube = hypercube();
        assert_eq!(condition_texts(&hypercube), [(true, "Ready is True: Serving".to_owned())]);
        let condition = &mut hypercube.status.as_mut().unwrap().conditions[0];
        (condition.type_, condition.message) = (DEGRADED.into(), "a pod is missing".into());
        assert_eq!(condition_texts(&hypercube), [(false, "Degraded is True: a pod is missing".to_owned())]);
    }

    #[test]
    fn a_hypercube_without_status_is_shown() {
        let mut fresh = hypercube();
        fresh.status = None;
        let text = render(&status(&fresh, &[]));
        assert!(text.starts_with("Hypercube demo in namespace shop (not"), "{text}");
    }
}

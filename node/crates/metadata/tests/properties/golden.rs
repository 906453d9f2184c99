//! Golden files for functions that must be the same in all releases and in clients in other languages.
//!
//! Run `HCUBE_BLESS=1 tests/run --stage unit -- golden` to update `tests/golden`. Slots, partitions and
//! home vertices must never change.

use std::fmt::Write as _;
use std::path::Path;

use hcube_core::ids::{Incarnation, NodeId, ReplicaId, ShardId, Slot, Vertex};
use hcube_core::meta::change::NewMember;
use hcube_core::topic::{Name, partition_of, slot_of};
use hcube_metadata::cube::Cube;
use hcube_metadata::placement::{Assignment, Candidate, NodeStatus, diff, metadata_voters, plan};
use hcube_metadata::{Change, LoadKind, LoadMove, LoadStep, MemberAddresses, MetaCommand};
use xxhash_rust::xxh3::xxh3_64;

/// Compares the text with a golden file, or writes the file if `HCUBE_BLESS` is set.
fn golden(name: &str, rendered: &str) {
    let directory = if name.ends_with(".json") { "../../../docs" } else { "tests/golden" };
    let path = Path::new(directory).join(name);
    if std::env::var_os("HCUBE_BLESS").is_some() {
        std::fs::write(&path, rendered).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    let differing = (1..).zip(rendered.lines().zip(expected.lines())).find(|(_, (is, was))| is != was);
    let first = differing.map(|(line, (is, was))| format!("line {line}: {was:?} became {is:?}"));
    assert!(
        rendered == expected,
        "{} differs; {}\nIt should be, if this is meant (HCUBE_BLESS=1 writes it):\n{rendered}",
        path.display(),
        first.unwrap_or_else(|| "one is longer".to_owned()),
    );
}

fn labels(cube: Cube, vertices: impl IntoIterator<Item = Vertex>, between: &str) -> String {
    vertices.into_iter().map(|v| cube.label(v)).collect::<Vec<_>>().join(between)
}

#[test]
fn labels_and_edges_are_as_recorded() {
    let mut text =
        "# N, D, number of plain edges; then each vertex: plain neighbours | neighbours added by folding\n"
            .to_owned();
    for n in [1, 2, 3, 4, 5, 6, 8, 9, 12] {
        let cube = Cube::new(n).unwrap();
        writeln!(text, "\nN={n} D={} edges={}", cube.dimension(), cube.edges().count()).unwrap();
        for v in cube.vertices() {
            let plain: Vec<Vertex> = cube.neighbours(v).collect();
            let folded = cube.folded_neighbours(v).into_iter().filter(|w| !plain.contains(w));
            let line = format!(
                "{}: {} | {}",
                cube.label(v),
                labels(cube, plain.clone(), " "),
                labels(cube, folded, " ")
            );
            writeln!(text, "{}", line.trim_end()).unwrap();
        }
    }
    golden("edges.txt", &text);
}

#[test]
fn routes_are_as_recorded() {
    let mut text =
        "# The route between two vertices, or the detour around the dead vertices listed after 'around'\n"
            .to_owned();
    let routes =
        [(8, 0, 7), (8, 7, 0), (8, 5, 2), (8, 3, 6), (6, 5, 3), (6, 3, 4), (5, 4, 3), (12, 11, 4), (1, 0, 0)];
    for (n, s, t) in routes {
        let cube = Cube::new(n).unwrap();
        writeln!(text, "N={n} {}", labels(cube, cube.route(Vertex(s), Vertex(t)), ">")).unwrap();
    }
    let walks: [(u16, u16, u16, &[u16]); 5] = [
        (8, 0, 7, &[1]),
        (8, 0, 7, &[1, 2]),
        (8, 0, 7, &[3, 5]),
        (9, 8, 7, &[0, 1]),
        (16, 0, 15, &[7, 11, 13]),
    ];
    for (n, s, t, dead) in walks {
        let cube = Cube::new(n).unwrap();
        let mut walk = vec![Vertex(s)];
        while walk[walk.len() - 1] != Vertex(t) {
            let at = walk[walk.len() - 1];
            walk.push(cube.detour(at, Vertex(t), &walk, |v| !dead.contains(&v.0)).unwrap());
        }
        let dead = labels(cube, dead.iter().map(|v| Vertex(*v)), " ");
        writeln!(text, "N={n} {} around {dead}", labels(cube, walk, ">")).unwrap();
    }
    golden("routes.txt", &text);
}

#[test]
fn homes_are_as_recorded() {
    let mut text =
        "# N: the homes of the hashes 0 to 15, then of 0xfedcba9876543210 and 0xffffffffffffffff\n"
            .to_owned();
    for n in [1, 2, 3, 4, 5, 6, 7, 8, 9, 15, 16, 1000, 1024] {
        let cube = Cube::new(n).unwrap();
        let hashes = (0..16).chain([0xfedc_ba98_7654_3210, u64::MAX]);
        let homes: Vec<String> = hashes.map(|hash| cube.home(hash).to_string()).collect();
        writeln!(text, "{n}: {}", homes.join(" ")).unwrap();
    }
    golden("homes.txt", &text);
}

#[test]
fn slots_are_as_recorded() {
    let mut text =
        "# topic: slots of its partitions 0, 1 and 63 among 64 slots; of 0 among 1, 8, 4096\n".to_owned();
    let longest = "n".repeat(255);
    for topic in ["a", "earthquakes", "orders.eu-west_1", "A", "0", "...", &longest] {
        let name: Name = topic.parse().unwrap();
        let in_64 = [0, 1, 63].map(|partition| slot_of(&name, partition, 64).to_string()).join(" ");
        let of_first = [1, 8, 4096].map(|slots| slot_of(&name, 0, slots).to_string()).join(" ");
        writeln!(text, "{topic}: {in_64}; {of_first}").unwrap();
    }
    golden("slots.txt", &text);
}

/// Test vectors for clients in other languages. The lengths use all branches of the hash function.
#[test]
fn partitions_of_keys_are_as_documented() {
    const PARTITIONS: u16 = 1000;
    let lengths = [0, 1, 3, 4, 8, 9, 16, 17, 128, 129, 240, 241, 1024, 1025, 2500];
    let texts = ["alice", "bob", "order-4711", "東京"].map(str::to_owned);
    let keys = texts.into_iter().chain(lengths.map(|length| "k".repeat(length)));
    let vectors: Vec<String> = keys
        .map(|key| {
            let (hash, partition) = (xxh3_64(key.as_bytes()), partition_of(key.as_bytes(), PARTITIONS));
            format!(
                r#"{{"hash":"{hash:016x}","partitions":{PARTITIONS},"partition":{partition},"key":"{key}"}}"#
            )
        })
        .collect();
    golden("partitions.json", &format!("[\n{}\n]\n", vectors.join(",\n")));
}

/// Peers at the vertices 0..N with node ids from 1. Each letter is the zone of a peer.
fn peers(zones: &str) -> Vec<Candidate> {
    let candidate = |(v, zone): (u16, char)| Candidate {
        node: NodeId(u64::from(v) + 1),
        vertex: Vertex(v),
        zone: zone.to_string(),
        status: NodeStatus::Active,
    };
    (0..).zip(zones.chars()).map(candidate).collect()
}

/// Appends a plan to the text and returns it.
fn render(text: &mut String, title: &str, peers: &[Candidate], now: &[Assignment]) -> Vec<Assignment> {
    let next = plan(peers, 16, 3, now).unwrap();
    writeln!(text, "\n{title}").unwrap();
    let peer = |c: &Candidate| format!("{}@{}/{} {:?}", c.node, c.vertex, c.zone, c.status).to_lowercase();
    writeln!(text, "peers: {}", peers.iter().map(peer).collect::<Vec<_>>().join(", ")).unwrap();
    let voters = metadata_voters(peers, &[]);
    let join = |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ");
    writeln!(text, "metadata voters: {}", join(&voters)).unwrap();
    if now.is_empty() {
        for (slot, assignment) in next.iter().enumerate() {
            writeln!(text, "{slot}: {} led by {}", join(&assignment.replicas), assignment.leader).unwrap();
        }
    }
    for step in diff(now, &next).iter().filter(|_| !now.is_empty()) {
        let change =
            [("add", step.add.as_slice()), ("remove", &step.remove), ("lead", step.leader.as_slice())];
        let change = change.into_iter().filter(|(_, nodes)| !nodes.is_empty());
        let change: Vec<String> = change.map(|(verb, nodes)| format!("{verb} {}", join(nodes))).collect();
        writeln!(text, "{}: {}", step.slot, change.join(", ")).unwrap();
    }
    next
}

#[test]
fn placements_are_as_recorded() {
    let mut text =
        "# 16 slots, 3 replicas. Peers are node@vertex/zone. New clusters list the slots, changes list the moves\n"
            .to_owned();
    let four = peers("aaaa");
    let born = render(&mut text, "new cluster of four peers", &four, &[]);
    let five = peers("aaaaa");
    let grown = render(&mut text, "a fifth peer joins", &five, &born);
    let mut left = five.clone();
    left[4].status = NodeStatus::Draining;
    render(&mut text, "the fifth peer drains", &left, &grown);
    let mut replaced = five.clone();
    replaced[1].status = NodeStatus::Dead;
    replaced.push(Candidate { node: NodeId(6), status: NodeStatus::Active, ..replaced[1].clone() });
    render(&mut text, "the peer at vertex 1 is lost and replaced", &replaced, &grown);
    render(&mut text, "new cluster of six peers in three zones", &peers("abcabc"), &[]);
    render(
        &mut text,
        "new cluster of five peers in two zones, one of them with one peer",
        &peers("aaaab"),
        &[],
    );
    golden("placement.txt", &text);
}

/// Logs contain these bytes, so they must stay readable. New changes are added at the end, with a new feature level.
#[test]
fn changes_of_members_and_placement_are_encoded_as_recorded() {
    let (node, shard, version) = (NodeId(7), ShardId(3), 0x0102);
    let text = str::to_owned;
    let new = NewMember {
        incarnation: Incarnation(0xabcd),
        vertex: Vertex(5),
        zone: text("east"),
        peer_address: text("peer:1"),
        client_address: text("client:2"),
        replaces: Some(node),
    };
    let moved = MemberAddresses {
        node,
        incarnation: Incarnation(0xabcd),
        peer_address: text("peer:1"),
        client_address: text("client:2"),
    };
    let changes = [
        Change::AddMember(new),
        Change::Drain { node },
        Change::CancelDrain { node },
        Change::RemoveMember { node },
        Change::SetReplication { replication: 3 },
        Change::SetPaused { paused: true },
        Change::SetReadReplicas { topic: "orders".parse().unwrap(), count: 2 },
        Change::Place { shard, version, voters: vec![node], learners: vec![NodeId(8)], leader: node },
        Change::SetLeader { shard, version, leader: node },
        Change::Settled { shard, version },
        Change::ReplaceReplica { shard, replica: ReplicaId(9) },
        Change::Recover { shard, version, survivor: None },
        Change::RecoverMetadata { survivor: node, lost: vec![NodeId(8)] },
        Change::RaiseLevel { level: 2 },
        Change::SetAddresses(moved),
        Change::SetBalancing { is_on: false },
        Change::MoveByLoad {
            epoch: version,
            change: LoadMove {
                kind: LoadKind::Disk,
                vertex: Vertex(5),
                steps: vec![LoadStep { slot: Slot(2), from: Vertex(5), to: Vertex(1) }],
                before: 900,
                after: 800,
                mean: 700,
                time_ms: 6,
            },
        },
    ];
    let mut text = "# Each change as a command in the log of the metadata group, in hexadecimal\n".to_owned();
    for change in changes {
        let name = format!("{change:?}");
        let name = name.split([' ', '(']).next().unwrap().to_owned();
        let command = MetaCommand::Change(change);
        let bytes = command.encode();
        assert_eq!(MetaCommand::decode(bytes.clone()).unwrap(), command);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        writeln!(text, "{name}: {hex}").unwrap();
    }
    golden("changes.txt", &text);
}

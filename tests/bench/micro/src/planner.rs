//! Processor time of planning: `cargo run --profile dist --bin hcube-micro -- planner`. 4,096 slots on
//! 1,000 peers should take less than 50 ms.
//!
//! Prints the mean of many rounds. Processor time depends less on other processes than wall-clock time. Linux only.

use std::hint::black_box;
use std::io::Write;
use std::time::Duration;

use hcube_core::ids::{ClusterId, Incarnation, NodeId, TopicId, Vertex};
use hcube_core::meta::Founder;
use hcube_core::meta::change::NewMember;
use hcube_core::topic::Retention;
use hcube_metadata::rebalancer::{MoveLimits, Rebalancer, target};
use hcube_metadata::{Change, Meta, MetaCommand, Topic, genesis};

/// Minimum total time of the measured rounds.
const TIME_MIN: Duration = Duration::from_millis(200);

fn founder(vertex: u16, zones: u16) -> Founder {
    Founder {
        incarnation: Incarnation(u128::from(vertex) + 1),
        vertex: Vertex(vertex),
        zone: format!("zone-{}", vertex % zones),
        peer_address: format!("peer-{vertex}:1"),
        client_address: format!("client-{vertex}:1"),
    }
}

fn new_cluster(peers: u16, slots: u16, zones: u16) -> Meta {
    let founders = (0..peers).map(|vertex| founder(vertex, zones)).collect();
    genesis(ClusterId(1), founders, slots, 3).unwrap()
}

fn join(vertex: u16, zones: u16) -> Change {
    let Founder { incarnation, vertex, zone, peer_address, client_address } = founder(vertex, zones);
    Change::AddMember(NewMember { incarnation, vertex, zone, peer_address, client_address, replaces: None })
}

fn change(meta: &Meta, change: Change) -> Meta {
    let mut meta = meta.clone();
    meta.apply(MetaCommand::Change(change)).unwrap();
    meta
}

/// Processor time used by this thread.
fn on_processor() -> Duration {
    // The kernel only updates the value when the thread is rescheduled.
    std::thread::yield_now();
    let schedule = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
    Duration::from_nanos(schedule.split(' ').next().unwrap().parse().unwrap())
}

fn mean<T>(mut round: impl FnMut() -> T) -> Duration {
    let mut rounds = 1;
    loop {
        let began = on_processor();
        for _ in 0..rounds {
            black_box(round());
        }
        let took = on_processor() - began;
        if took >= TIME_MIN {
            return took / rounds;
        }
        rounds *= 2;
    }
}

fn print(out: &mut impl Write, what: &str, time: Duration) {
    writeln!(out, "{what:<60}{:>10.4} ms", time.as_secs_f64() * 1e3).unwrap();
}

fn measure(out: &mut impl Write, peers: u16, slots: u16, zones: u16) {
    let title = |what: &str| format!("{peers} peers, {slots} slots, {zones} zones: {what}");
    let limits = MoveLimits::default();
    let created = new_cluster(peers, slots, zones);
    print(out, &title("new cluster"), mean(|| new_cluster(peers, slots, zones)));

    let joined = change(&created, join(peers, zones));
    print(out, &title("plan of a join"), mean(|| target(black_box(&joined)).unwrap()));
    let first = || Rebalancer::default().next(black_box(&joined), limits).unwrap();
    print(out, &title("join, first step"), mean(first));

    let drained = change(&created, Change::Drain { node: NodeId(peers.into()) });
    print(out, &title("plan of a drain"), mean(|| target(black_box(&drained)).unwrap()));
    let mut rebalancer = Rebalancer::default();
    rebalancer.next(&drained, limits).unwrap();
    print(out, &title("drain, next step"), mean(|| rebalancer.next(black_box(&drained), limits).unwrap()));

    let mut rebalancer = Rebalancer::default();
    rebalancer.next(&created, limits).unwrap();
    print(out, &title("nothing to do"), mean(|| rebalancer.next(black_box(&created), limits).unwrap()));

    let mut read = created;
    let topic = Topic {
        id: TopicId(1),
        name: "read-much".parse().unwrap(),
        partitions: 1024,
        retention: Retention::default(),
        version: 0,
        owner: String::new(),
        groups: Vec::new(),
    };
    let name = topic.name.clone();
    read.apply(MetaCommand::CreateTopic(topic)).unwrap();
    let read = change(&read, Change::SetReadReplicas { topic: name, count: 2 });
    print(out, &title("plan with 2 read replicas"), mean(|| target(black_box(&read)).unwrap()));
}

pub fn run() {
    let mut out = std::io::stdout().lock();
    for (peers, slots, zones) in
        [(8, 64, 1), (64, 1024, 3), (1000, 4096, 1), (1000, 4096, 3), (1000, 4096, 7)]
    {
        measure(&mut out, peers, slots, zones);
    }
}

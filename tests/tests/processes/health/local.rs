//! The faults of a local hypercube, and its dashboard.

use std::collections::BTreeMap;

use hcube_tests::prometheus::{Scrape, chart_file, check_empty};
use hcube_tests::tmpfs::Tmpfs;
use hcube_tests::{LocalCluster, Shape, eventually, load, seconds};
use rustix::process::Signal;
use serde_json::Value;

use super::expectation::{Expected, HEALTHY, retry};

fn hcube(cluster: &LocalCluster, line: &str) -> String {
    cluster.hcube(&line.split(' ').collect::<Vec<_>>()).ok()
}

pub fn kill_one(expected: Expected) {
    let cluster = LocalCluster::up(3);
    expected.around(&cluster.endpoints(), || cluster.kill(1), |()| cluster.start(1));
}

pub fn pause_one(expected: Expected) {
    let cluster = LocalCluster::up(3);
    let send = |signal| assert!(cluster.process(1).signal(signal));
    expected.around(&cluster.endpoints(), || send(Signal::STOP), |()| send(Signal::CONT));
}

/// No peer has all affected slots, and the dashboard still counts them all.
pub fn kill_two_of_eight(expected: Expected) {
    let cluster = LocalCluster::start_with(Shape { peers: 8, slots: 32, replication: 3 }, |_| {});
    let view = cluster.get(0, "/v1/cluster").json();
    let slots_without = |replicas: usize| {
        let killed = |slot: &&Value| {
            slot["replicas"].as_array().unwrap().iter().filter(|it| *it == "000" || *it == "001").count()
        };
        view["slots"].as_array().unwrap().iter().filter(|slot| killed(slot) >= replicas).count()
    };
    let heal = |_| {
        let figures = [
            shows("Slots under-replicated", slots_without(1)),
            shows("Slots without a leader", slots_without(2)),
        ];
        retry(|| check_empty(&[(&Scrape::of(&cluster.endpoints()), 1)], &figures));
        cluster.start_all();
    };
    expected.around(&cluster.endpoints(), || [0, 1].map(|vertex| cluster.kill(vertex)), heal);
}

pub fn kill_all(expected: Expected) {
    let cluster = LocalCluster::up(3);
    expected.around(&cluster.endpoints(), || cluster.stop_all(true), |()| cluster.start_all());
}

pub fn shrink_disk(expected: Expected) {
    with_small_disk(expected, |_| {});
}

pub fn fill_disk(expected: Expected) {
    with_small_disk(expected, |cluster| {
        cluster.create_topic("t", 1);
        eventually("a full disk", seconds(180), || {
            let _may_be_refused = cluster.post(0, "t", "text/plain", "x".repeat(1000 << 10));
            cluster.get(1, "/metrics").text().contains("\nhcube_disk_full 1\n").then_some(())
        });
    });
}

fn with_small_disk(expected: Expected, then: impl FnOnce(&LocalCluster)) {
    const LARGE_MIB: u32 = 1024;
    let mut disk = None;
    let cluster =
        LocalCluster::start_with(Shape::of(3), |dir| disk = Tmpfs::mount(&dir.join("peer-01"), LARGE_MIB));
    let Some(disk) = disk else { return };
    let inject = || {
        disk.resize(100);
        then(&cluster);
    };
    expected.around(&cluster.endpoints(), inject, |()| disk.resize(LARGE_MIB));
}

pub fn reject_message(expected: Expected) {
    let cluster = LocalCluster::up(1);
    cluster.create_topic("t", 1);
    hcube(&cluster, "publish t one");
    let reject = || {
        let message: Value =
            serde_json::from_str(&hcube(&cluster, "subscribe t --group g --no-ack -o json")).unwrap();
        hcube(&cluster, &format!("ack t g {} --reject bad", message["lease"].as_str().unwrap()))
    };
    expected.around(&cluster.endpoints(), reject, |_| drop(hcube(&cluster, "group retry t g --all")));
}

fn dashboard() -> Value {
    let text = std::fs::read_to_string(chart_file("dashboard.json")).unwrap();
    let text =
        text.replace("$namespace", "test").replace("$hypercube", "main").replace("$__rate_interval", "4m");
    serde_json::from_str(&text).unwrap()
}

/// The first query of each panel, without the folded row of the operator.
fn panels() -> BTreeMap<String, String> {
    let query =
        |panel: &Value| Some((panel["title"].as_str()?.into(), panel["targets"][0]["expr"].as_str()?.into()));
    dashboard()["panels"].as_array().unwrap().iter().filter_map(query).collect()
}

/// A query that is empty if a panel shows this value.
fn shows(title: &str, value: usize) -> String {
    format!("absent(({}) == {value})", panels()[title])
}

#[test]
fn load_causes_no_finding_and_fills_the_dashboard() {
    let cluster = LocalCluster::up(3);
    let endpoints = cluster.endpoints();
    cluster.create_topic("t", 4);
    cluster.create_topic("atomic", 1);
    hcube(&cluster, "publish atomic one two --atomic");
    hcube(&cluster, "work atomic --group g --stop-when-empty -- true");
    let (scrapes, acked) = load::during(&endpoints, "t", 4, 4, |progress| {
        let look = |_| {
            progress.wait_for_progress();
            std::thread::sleep(seconds(1));
            HEALTHY.check_doctor(&endpoints).map(|()| Scrape::of(&endpoints))
        };
        // Other tests may hold a peer up, which is a true finding.
        retry(|| (0..8).map(look).collect::<Result<Vec<_>, _>>())
    });
    let mut queries =
        vec!["ALERTS{alertstate='firing'}".into(), "hcube_group_lag_seconds > 0".into(), shows("Members", 3)];
    for (title, query) in panels() {
        let may_be_empty =
            ["Findings", "Failed requests", "Oldest open transaction", "Age of the restore point"]
                .contains(&title.as_str());
        queries.push(if may_be_empty { format!("({query}) < 0") } else { format!("absent({query})") });
    }
    for variable in &dashboard()["templating"]["list"].as_array().unwrap()[1..] {
        let (series, _label) = variable["definition"].as_str().unwrap().rsplit_once(',').unwrap();
        queries.push(series.replace("label_values", "absent") + ")");
    }
    let history: Vec<_> = scrapes.iter().map(|scrape| (scrape, 1)).collect();
    check_empty(&history, &queries).unwrap_or_else(|failure| panic!("{failure}"));
    let counts = [
        format!("absent(sum(hcube_topic_messages{{topic='t'}}) == {})", acked.len()),
        // A message that is committed during a change of leader may not be counted.
        format!(
            "absent(sum(hcube_topic_published_messages_total{{topic='t'}}) > {0} / 2 <= {0})",
            acked.len()
        ),
        "absent(sum(hcube_topic_messages{topic='atomic'}) == 2)".into(),
    ];
    retry(|| check_empty(&[(&Scrape::of(&endpoints), 1)], &counts));
}

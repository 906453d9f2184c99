//! Rolling restarts under load: for a changed pod template and another feature level. `security.rs` rotates the secrets.

use std::time::Instant;

use hcube_tests::kubernetes::{Hypercube, Namespace, figures, load_test_image, operator, spec};
use hcube_tests::load::LoadProgress;
use hcube_tests::seconds;
use serde_json::{Value, json};

/// Changes the spec and records the time until all pods were replaced and the Hypercube was settled.
fn roll(
    what: &str,
    demo: &Hypercube<'_>,
    change: &Value,
    progress: &LoadProgress,
    meanwhile: impl FnOnce(&[Option<String>]),
) {
    let before: Vec<_> = (0..3).map(|vertex| demo.uid(vertex)).collect();
    let _ = progress.latencies();
    let began = Instant::now();
    let _ = demo.patch(change).ok();
    meanwhile(&before);
    let _ = demo.wait_complete();
    figures::record("rolling update", &format!("{what}, settled"), &figures::seconds(began.elapsed()));
    for vertex in 0..3 {
        assert_ne!(demo.uid(vertex), before[usize::from(vertex)], "vertex {vertex} was not restarted");
    }
    progress.wait_for_progress();
    figures::gaps("rolling update", &format!("{what}, messages"), &progress.latencies());
}

#[test]
fn a_rolling_update_refuses_no_connection_and_survives_a_killed_operator() {
    let namespace = Namespace::exclusive("hct-rolling");
    let mut exposed = spec(3);
    exposed["service"] = json!({ "type": "NodePort" });
    let demo = Hypercube::apply(&namespace, "demo", &exposed, 3);
    let change = |turn: &str| json!({ "podTemplate": { "annotations": { "turn": turn } } });
    demo.under_load(3, |progress| {
        let connections = demo.connections_during(|| {
            roll("undisturbed", &demo, &change("1"), progress, |_| {});
        });
        assert!(connections.sent > 400, "{} connections are too few", connections.sent);
        assert_eq!(connections.failed, Vec::<String>::new(), "of {} connections", connections.sent);
        roll("operator killed", &demo, &change("2"), progress, |before| {
            // The first pod has been replaced.
            demo.wait_replaced(2, before[2].as_deref());
            operator::kill();
        });
    });
    operator::wait_rolled_out();
}

/// `status.featureLevel`.
fn level(object: &Value) -> Option<u64> {
    object["status"]["featureLevel"].as_u64()
}

/// The newest feature level of this version.
const NEWEST_LEVEL: u64 = 5;

#[test]
fn a_feature_level_can_be_held_and_released_but_not_be_unknown() {
    let namespace = Namespace::shared("hct-levels");
    let mut held = spec(3);
    held["featureLevel"] = 1.into();
    let demo = Hypercube::apply(&namespace, "demo", &held, 3);
    assert_eq!(level(&demo.get()), Some(1));
    let released = json!({ "featureLevel": null });
    demo.under_load(3, |progress| {
        roll("feature level released", &demo, &released, progress, |_| {});
        let before: Vec<_> = (0..3).map(|vertex| demo.uid(vertex)).collect();
        let _ = demo.patch(&json!({ "featureLevel": 1000 })).ok();
        let _ = demo.wait_condition("Stalled", "InvalidSpec");
        let _ = namespace.wait_event("demo", "InvalidSpec", seconds(20));
        progress.wait_for_progress();
        let _ = demo.patch(&released).ok();
        let settled = demo.wait_complete();
        let after: Vec<_> = (0..3).map(|vertex| demo.uid(vertex)).collect();
        assert_eq!(after, before, "pods were restarted for an unknown feature level");
        assert_eq!(level(&settled), Some(NEWEST_LEVEL));
        for shown in
            [demo.hcube(&["cluster", "status"]).ok(), demo.hcube_port_forwarded(&["k8s", "status"]).ok()]
        {
            assert!(shown.contains(&format!("feature level {NEWEST_LEVEL}")), "{shown}");
        }
    });
}

#[test]
#[ignore = "builds the first release"]
fn the_first_release_is_upgraded_under_load() {
    upgrade_under_load(1);
}

#[test]
#[ignore = "builds the second release"]
fn the_second_release_is_upgraded_under_load() {
    upgrade_under_load(2);
}

fn upgrade_under_load(from: u64) {
    let namespace = Namespace::exclusive(&format!("hct-upgrade-{from}"));
    let mut released = spec(3);
    released["image"] = load_test_image(&format!("level-{from}")).into();
    let demo = Hypercube::apply(&namespace, "demo", &released, 3);
    assert_eq!(level(&demo.get()), Some(from));
    demo.create_topic("prices", 1);
    let _ = demo.hcube(&["publish", "prices", "1", "2", "3", "--key", "tea"]).ok();
    demo.under_load(3, |progress| {
        roll(&format!("from level {from}"), &demo, &json!({ "image": null }), progress, |_| {});
        let _ = demo.wait_until("has the newest level", |object| level(object) == Some(NEWEST_LEVEL));
        // Messages that the release has stored can be compacted.
        let pulled = || demo.hcube(&["pull", "prices"]).ok();
        assert_eq!(pulled(), "1\n2\n3\n");
        let _ = demo
            .hcube(&["topic", "alter", "prices", "--compact", "--config", "max.compaction.lag.ms=1"])
            .ok();
        hcube_tests::eventually("the compaction", seconds(90), || (pulled() == "3\n").then_some(()));
        assert_eq!(demo.hcube(&["get", "prices", "tea"]).ok(), "3\n");
    });
}

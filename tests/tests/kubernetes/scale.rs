//! `kubectl scale` in both directions under load.

use std::time::Instant;

use hcube_tests::kubernetes::{Hypercube, Namespace, figures, spec};
use hcube_tests::{HttpResponse, http, seconds};
use serde_json::json;

#[test]
fn scaling_up_and_down_loses_nothing() {
    let namespace = Namespace::shared("hct-scale");
    let demo = Hypercube::apply(&namespace, "demo", &spec(3), 5);
    demo.under_load(4, |progress| {
        let mut before = 3;
        for peers in [5, 4, 3] {
            let began = Instant::now();
            demo.scale(peers);
            let object = demo.wait_complete();
            let what = format!("{before} to {peers}");
            figures::record("scale", &format!("{what}, settled"), &figures::seconds(began.elapsed()));
            let members = object["status"]["members"].as_array().map_or(0, Vec::len);
            assert_eq!(members, usize::from(peers), "{object}");
            progress.wait_for_progress();
            figures::gaps("scale", &format!("{what}, messages"), &progress.latencies());
            before = peers;
        }
    });
    // Volumes of removed peers are deleted.
    for vertex in [3, 4] {
        namespace.wait_gone("pvc", &format!("data-demo-{vertex}"), seconds(60));
    }
    let _ = namespace.wait_event("demo", "Draining", seconds(10));
    let _ = namespace.wait_event("demo", "Removed", seconds(10));
}

#[test]
fn pooled_clients_of_the_service_do_not_notice_that_peers_are_removed() {
    scale_down_under_pooled_clients(&Namespace::shared("hct-pooled"), 1);
}

#[test]
#[ignore = "takes five minutes"]
fn pooled_clients_do_not_notice_ten_scale_downs() {
    scale_down_under_pooled_clients(&Namespace::exclusive("hct-pooled-often"), 10);
}

fn scale_down_under_pooled_clients(namespace: &Namespace, times: u32) {
    let mut exposed = spec(5);
    exposed["service"] = json!({ "type": "NodePort" });
    let demo = Hypercube::apply(namespace, "demo", &exposed, 5);
    demo.create_topic("t", 4);
    for _ in 0..times {
        demo.scale(5);
        let _ = demo.wait_complete();
        let publishes = demo.pooled_publishes_during("t", || {
            demo.scale(3);
            let _ = demo.wait_complete();
        });
        let longest = figures::seconds(publishes.longest_wait);
        figures::record("scale", "5 to 3, longest wait of a pooled client", &longest);
        assert_eq!(publishes.failed, Vec::<String>::new(), "of {} messages", publishes.sent);
    }
}

#[test]
fn scaling_up_again_cancels_a_drain() {
    let namespace = Namespace::shared("hct-recall");
    let demo = Hypercube::apply(&namespace, "demo", &spec(4), 4);
    demo.create_topic("t", 1);
    let acked = demo.publish("t", "before", 20);
    let node = demo.member(3)["nodeId"].clone();
    demo.scale(3);
    demo.scale(4);
    let _ = demo.wait_complete();
    let after = demo.member(3)["nodeId"].clone();
    // The peer either stayed or was replaced by a new node, whose id is higher.
    assert!(after == node || after.as_u64() > node.as_u64(), "{node} became {after}");
    let _ = demo.check("t", 1, &acked, &[0, 3]);
}

#[test]
#[ignore = "200 MB take the machine for themselves"]
fn scaling_up_moves_200_megabytes() {
    let namespace = Namespace::exclusive("hct-bulk");
    let demo = Hypercube::apply(&namespace, "demo", &spec(3), 5);
    demo.create_topic("t", 16);
    let client = http::client();
    let value = "x".repeat(500_000);
    for number in 0..400_usize {
        let endpoint = &demo.endpoints[number % 3];
        let send = || {
            let request = client.post(format!("{endpoint}/v1/topics/t/messages"));
            let request = request.header("content-type", "text/plain").header("hcube-partition", number % 16);
            HttpResponse::of(&client, request.body(value.clone()))
                .ok()
                .filter(|response| response.status == 200)
        };
        let _ = hcube_tests::eventually("a large message", seconds(60), send);
    }
    let began = Instant::now();
    demo.scale(5);
    let _ = demo.wait_complete();
    figures::record("scale", "3 to 5 with 200 MB, settled", &figures::seconds(began.elapsed()));
}

//! Networks without IPv4, and broken links between running peers: requests take detours, and a minority refuses writes.

use hcube_tests::program::{run, with_peers};
use hcube_tests::{NetnsCluster, eventually, seconds};

/// The vertices of `Hcube-Path`, for example `00>01>11`.
fn path(response: &hcube_tests::HttpResponse) -> Vec<u16> {
    let header = response.header("hcube-path").unwrap_or_default();
    header.split('>').filter_map(|label| u16::from_str_radix(label, 2).ok()).collect()
}

#[test]
fn peers_and_commands_need_no_ipv4() {
    let Some(cluster) = NetnsCluster::up_with_ipv6(3) else { return };
    cluster.create_topic("t");
    let endpoints: Vec<String> = cluster.vertices().map(|vertex| cluster.endpoint(vertex)).collect();
    for endpoint in &endpoints {
        let endpoint = std::slice::from_ref(endpoint);
        let _ = run(with_peers(endpoint, &["publish", "t", "a message"])).ok();
    }
    let pulled = run(with_peers(&endpoints[1..], &["pull", "t", "--from", "earliest"])).ok();
    assert_eq!(pulled.matches("a message").count(), 3, "{pulled}");
}

#[test]
fn requests_take_detours_and_a_minority_refuses_writes() {
    let Some(cluster) = NetnsCluster::up(5) else { return };
    cluster.create_topic("t");
    let (leader, _) = cluster.leader(0, "t");
    for peer in cluster.vertices().filter(|vertex| *vertex != leader) {
        cluster.cut(peer, leader);
        let what = format!("a publish from {peer} to {leader} on a detour");
        let response = eventually(&what, seconds(30), || {
            cluster.publish(peer, "t", "detour").ok().filter(|response| response.status == 200)
        });
        let route = path(&response);
        // A replica that lost its leader may have been elected in the meantime.
        let (leads_now, _) = cluster.leader(peer, "t");
        if leads_now == leader {
            assert!(route.len() >= 3, "{route:?} uses the cut link");
            assert_eq!((route.first(), route.last()), (Some(&peer), Some(&leader)), "{response}");
        }
        // The peer also serves messages published elsewhere, even if its own replica lags behind.
        let other = cluster.vertices().find(|vertex| *vertex != peer && *vertex != leader);
        let marker = format!("marker-{peer}");
        let published = eventually("a publish elsewhere", seconds(30), || {
            cluster.publish(other?, "t", &marker).ok().filter(|response| response.status == 200)
        });
        let offset = published.json()["offset"].as_u64().unwrap_or_default();
        let messages = format!("/v1/topics/t/messages?partition=0&from={offset}&wait=5000");
        eventually("the message on the other side", seconds(30), || {
            cluster.get(peer, &messages).ok().filter(|response| response.text().contains(&marker))
        });
        cluster.heal(peer, leader);
    }

    // Isolate the leader.
    let (leader, _) = cluster.leader(0, "t");
    let others: Vec<u16> = cluster.vertices().filter(|vertex| *vertex != leader).collect();
    let all = cluster.pull_group(leader, "t", "workers").unwrap_or_else(|error| panic!("{error}"));
    assert!(all.text().contains("marker"), "{all}");
    others.iter().for_each(|other| cluster.cut(leader, *other));
    let published = eventually("another leader", seconds(30), || {
        cluster.publish(others[0], "t", "majority").ok().filter(|response| response.status == 200)
    });
    assert!(!path(&published).contains(&leader), "{published}");
    let (refused, refused_value) = std::thread::scope(|scope| {
        // The other peers have new messages, so no consumer may wait here for ever.
        let subscription = scope.spawn(|| cluster.subscribe(leader, "t"));
        let consumer = scope.spawn(|| {
            eventually("a refused pull", seconds(60), || {
                cluster.pull_group(leader, "t", "workers").ok().filter(|response| response.status != 200)
            })
        });
        // Until the old leader steps down, the outcome of a publish is unknown (504). Then it refuses (503).
        let mut number = 0;
        let refused = eventually("a refusal", seconds(60), || {
            number += 1;
            let value = format!("minority-{number}");
            let response = cluster.publish(leader, "t", &value).ok()?;
            assert!([503, 504].contains(&response.status), "{response}");
            (response.status == 503).then_some((response, value))
        });
        let _ = consumer.join().expect("a refused pull").expect_problem(503, "not-ready");
        let events = subscription.join().expect("a subscription");
        assert!(events.contains("marker") && events.contains("not-ready"), "{events}");
        refused
    });
    let _ = refused.expect_problem(503, "no-leader");
    others.iter().for_each(|other| cluster.heal(leader, *other));
    eventually("the isolated peer to serve again", seconds(30), || {
        cluster.publish(leader, "t", "healed").ok().filter(|response| response.status == 200)
    });
    // Refused messages were not stored.
    let all = cluster.get(0, "/v1/topics/t/messages?partition=0&from=earliest&limit=1000");
    let all = all.unwrap_or_else(|error| panic!("{error}")).text();
    assert!(all.contains("majority") && !all.contains(&refused_value), "{all}");
}

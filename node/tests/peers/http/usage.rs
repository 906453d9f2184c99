//! Bytes of partitions, disks and open deliveries, through every peer.

use serde_json::json;

use crate::harness::{TestHypercube, eventually, send};

#[tokio::test(flavor = "multi_thread")]
async fn every_peer_reports_sizes_and_all_disks() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 2).await;
    let publish = cube.post(0, "/v1/topics/t/messages").header("hcube-partition", 1);
    assert_eq!(send(publish.body("x".repeat(5_000))).await.status, 200);
    for vertex in 0..3 {
        let sizes = eventually("all partitions have a leader", async || {
            let size = send(cube.get(vertex, "/v1/topics/t/size")).await.json();
            size["partition_bytes"][0].as_u64().zip(size["partition_bytes"][1].as_u64())
        })
        .await;
        assert!(matches!(sizes, (0, 5_000..5_200)), "{sizes:?}");
        eventually("all disks are measured", async || {
            let list = send(cube.get(vertex, "/v1/cluster/disks")).await.json();
            let measured = list["disks"].as_array()?.iter().filter(|disk| {
                let space = disk["free_bytes"].as_u64().zip(disk["total_bytes"].as_u64());
                disk["message_bytes"] == sizes.1 && space.is_some_and(|(free, total)| free < total)
            });
            (measured.count() == 3).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delivery_has_the_time_of_its_lease_and_then_of_its_next_attempt() {
    let cube = TestHypercube::new(3).await;
    cube.create("t", 1).await;
    cube.publish(0, "t", "poison").await;
    let settings = json!({"lease_ms": 300_000, "backoff_ms": [600_000]});
    assert_eq!(send(cube.put(0, "/v1/topics/t/groups/g").body(settings.to_string())).await.status, 201);
    let pulled = send(cube.post(0, "/v1/topics/t/groups/g/pull").body(r#"{"wait":20000}"#)).await.json();
    let check = async |in_flight: bool, failures: u16, remaining_ms: std::ops::RangeInclusive<u64>| {
        for vertex in 0..3 {
            let list = send(cube.get(vertex, "/v1/topics/t/groups/g/deliveries")).await.json();
            let remaining = list["deliveries"][0]["remaining_ms"].as_u64().unwrap_or_default();
            let delivery = json!({
                "partition": 0, "offset": 0, "count": 1,
                "in_flight": in_flight, "failures": failures, "remaining_ms": remaining,
            });
            assert_eq!(list, json!({"deliveries": [delivery]}));
            assert!(remaining_ms.contains(&remaining), "{remaining}");
        }
    };
    check(true, 0, 1..=300_000).await;
    let retry = json!({"retry": [pulled["lease"]]}).to_string();
    assert_eq!(send(cube.post(0, "/v1/topics/t/groups/g/acks").body(retry)).await.status, 200);
    check(false, 1, 300_001..=600_000).await;
}

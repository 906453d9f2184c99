//! Clients that read in a zone.

use hcube_client::Transport;
use hcube_client::api::messages::PullQuery;

use super::consumer::publish;
use super::proxies::{ProxiedHypercube, topic};
use crate::harness::TIMEOUT;

#[tokio::test(flavor = "multi_thread")]
async fn readers_use_the_peer_of_their_zone_until_it_fails() {
    for transport in [Transport::Frames, Transport::Polls] {
        let mut cube = ProxiedHypercube::start(3, 1).await;
        let client = cube.client(&[0]);
        client.cluster().await.unwrap();
        assert!(client.in_zone("").is_err());
        let nearby = client.in_zone("zone-2").unwrap();
        nearby.pull(&topic(), &PullQuery::default()).await.unwrap();
        let mut consumer = nearby.consumer(&topic()).transport(transport).build().await.unwrap();
        let mut receive = async |cube: &ProxiedHypercube, offset: u32| {
            publish(cube, 0, offset..offset + 1).await;
            let message = tokio::time::timeout(TIMEOUT, consumer.next()).await.unwrap();
            assert_eq!(message.unwrap().unwrap().offset, u64::from(offset));
        };
        receive(&cube, 0).await;
        let receivers = cube.receivers("GET /v1/topics/quakes/messages");
        assert!(receivers.len() >= 3 && receivers.iter().all(|vertex| *vertex == 2), "{receivers:?}");
        cube.kill(2);
        receive(&cube, 1).await;
    }
}

//! The delay of a failed record continues after a restart.

use hcube_core::consumer_group::GroupSettings;
use hcube_protocol::command::{DeliveryOutcome, GroupChange};
use hcube_protocol::request::{Consume, LeasedRun, Take};
use hcube_protocol::{Answer, Request};

use crate::harness::{START_MS, SinglePeer};
use crate::{create, publish_all, topic};

#[test]
fn a_delay_ends_in_time_despite_restarts() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut peer = SinglePeer::bootstrap(dir.path());
    create(&mut peer);
    publish_all(&mut peer, 0..1);
    let settings = Some(GroupSettings { backoff_ms: vec![3_600_000], ..GroupSettings::default() });
    let put = Request::PutGroup { topic: topic().name, id: topic().id, name: topic().name, settings };
    let Ok(Answer::Topic(changed)) = peer.request(put) else { panic!("no group") };
    let consume = |peer: &mut SinglePeer, holder, changes| {
        let take = Some(Take { holder, max_records: 10, max_bytes: 1 << 20, wait_ms: 0 });
        let consume = Consume { topic: topic(), partition: 0, group: changed.groups[0].id, changes, take };
        let Ok(Answer::Consumed { run, .. }) = peer.request(Request::Consume(consume)) else {
            panic!("refused")
        };
        run
    };
    let LeasedRun { lease, first, end, .. } = consume(&mut peer, 1, Vec::new()).expect("a lease");
    consume(&mut peer, 2, vec![GroupChange::Settle { outcome: DeliveryOutcome::Retry, lease, first, end }]);
    // The first start finds the failure in the log, and the others in the state.
    for minutes in [30, 59, 61] {
        drop(peer);
        peer = SinglePeer::open_at(dir.path(), START_MS + minutes * 60_000);
        assert_eq!(consume(&mut peer, minutes, Vec::new()).is_some(), minutes > 60);
        peer.flush();
    }
}

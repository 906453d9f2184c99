//! Moves clients away from ill peers. They request metadata only after an error, or every few minutes.
//!
//! An ill peer refuses the partitions that it does not lead, as Kafka does. A peer that has vanished cannot do that. So the
//! others refuse one partition of each connection, and the new metadata lacks that peer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hcube_api::Problem;
use hcube_broker::Status;
use hcube_core::topic::slot_of;
use hcube_metadata::Topic;

use crate::service::error::{ill, not_ready};

const NO_REQUEST_YET: u64 = u64::MAX;

/// The redirects of one connection. Cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct ClientRedirects {
    /// The last of [`hcube_protocol::Observations::silence_alarms`] that was handled. `None` if the client cannot choose its peer.
    alarms: Option<Arc<AtomicU64>>,
}

impl ClientRedirects {
    pub fn new(has_shared_address: bool) -> Self {
        Self { alarms: (!has_shared_address).then(|| Arc::new(AtomicU64::new(NO_REQUEST_YET))) }
    }

    /// `keeps_order`: a single refusal cannot change the order of the client's records.
    ///
    /// # Errors
    /// `not-ready`, if the client should request metadata.
    pub fn check(
        &self,
        status: &Status,
        topic: &Topic,
        partition: u16,
        keeps_order: bool,
    ) -> Result<(), Problem> {
        let Some(handled) = &self.alarms else { return Ok(()) };
        if status.observations.illness.is_some() {
            let shard = slot_of(&topic.name, partition, status.meta.slots).into();
            let leads = status.shards.get(&shard).is_some_and(|local| local.leader == Some(status.node));
            return if leads { Ok(()) } else { Err(ill()) };
        }
        let alarms = status.observations.silence_alarms;
        if keeps_order
            && handled.load(Ordering::Relaxed) != alarms
            && handled.swap(alarms, Ordering::Relaxed) < alarms
        {
            return Err(not_ready("another peer has stopped responding; request metadata and try again"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use hcube_core::ids::TopicId;
    use hcube_protocol::Illness;

    use super::*;
    use crate::service::cluster::member_status::tests::{new_cluster, view_with_links};

    #[test]
    fn an_alarm_refuses_once_and_an_illness_always() {
        let mut status = Status::clone(&view_with_links(&new_cluster(3, 3), &[2, 3]).status);
        let topic = Topic {
            id: TopicId(1),
            name: "t".parse().unwrap(),
            partitions: 1,
            retention: Default::default(),
            version: 1,
            owner: String::new(),
            groups: Vec::new(),
        };
        let [direct, shared] = [false, true].map(ClientRedirects::new);
        for (alarms, illness, keeps_order, is_served) in [
            (5, None, true, true),
            (6, None, false, true),
            (6, None, true, false),
            (6, None, true, true),
            (6, Some(Illness::DiskSlow), false, false),
            (6, Some(Illness::DiskSlow), true, false),
        ] {
            status.observations.silence_alarms = alarms;
            status.observations.illness = illness;
            assert_eq!(direct.check(&status, &topic, 0, keeps_order).is_ok(), is_served);
            assert!(shared.check(&status, &topic, 0, keeps_order).is_ok());
        }
    }
}

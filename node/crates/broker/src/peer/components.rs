//! The components of a peer. Each owns its state, borrows a [`Context`], and imports no other one.

use std::collections::BTreeMap;

use hcube_core::ids::ShardId;
use hcube_core::topic::kafka_groups_topic;
use hcube_protocol::archive::RemoteError;
use hcube_protocol::request::StoredBatch;
use hcube_protocol::{Action, ReadError, ReadPlan, ReadToken};

use crate::archiving::Archiving;
use crate::files::Files;
use crate::hosted::Hosted;
use crate::kernel::Kernel;
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;
use crate::membership::OwnMembership;
use crate::membership::load::LoadMeter;
use crate::membership::planner::Planner;
use crate::membership::steering::Steering;
use crate::monitor::Monitor;
use crate::publish::Publishes;
use crate::queues::Queues;
use crate::reads::Reads;
use crate::repair::{Repair, archive_lacks};
use crate::routing::Router;
use crate::transactions::coordination::Coordination;
use crate::transactions::participation::Participation;

pub(crate) struct Components {
    pub router: Router,
    pub reads: Reads,
    pub files: Files,
    pub repair: Repair,
    pub hosted: Hosted,
    pub archiving: Archiving,
    pub membership: OwnMembership,
    pub load: LoadMeter,
    pub monitor: Monitor,
    /// Leaders exist from [`PeerNotice::Elected`] to [`PeerNotice::Resigned`].
    pub leaders: BTreeMap<ShardId, SlotLeader>,
    metadata_leader: Option<(Steering, Planner)>,
}

/// All that this peer knows about a slot only because it leads it.
#[derive(Debug, Default)]
pub(crate) struct SlotLeader {
    steering: Steering,
    pub publishes: Publishes,
    pub queues: Queues,
    pub coordination: Coordination,
    pub participation: Participation,
}

impl SlotLeader {
    fn notice(&mut self, cx: &mut Context<'_>, shard: ShardId, notice: &PeerNotice) {
        self.steering.notice(cx, shard, notice);
        self.publishes.notice(cx, shard, notice);
        self.queues.notice(cx, shard, notice);
        self.coordination.notice(cx, shard, notice);
        self.participation.notice(cx, shard, notice);
    }
}

impl Components {
    pub fn new(kernel: &Kernel) -> Self {
        Self {
            router: Router::default(),
            reads: Reads::default(),
            repair: Repair::new(&kernel.replicas),
            files: Files::new(kernel.replicas.slots().keys().copied()),
            hosted: Hosted::new(kafka_groups_topic()),
            archiving: Archiving::default(),
            membership: OwnMembership::default(),
            load: LoadMeter::new(kernel.env.now),
            monitor: Monitor::default(),
            leaders: BTreeMap::new(),
            metadata_leader: None,
        }
    }

    pub fn leader(&mut self, shard: ShardId) -> &mut SlotLeader {
        self.leaders.get_mut(&shard).expect("this peer leads the slot")
    }

    pub fn read_done(
        &mut self,
        cx: &mut Context<'_>,
        token: ReadToken,
        result: Result<Vec<StoredBatch>, ReadError>,
    ) {
        match token {
            ReadToken::Call(id) => self.reads.read_done(cx, id, result),
            ReadToken::Retention(id) => self.files.retention.search_read(cx, id, result),
            ReadToken::Capture(id) => self.archiving.captures.read_done(cx, id, result),
        }
    }

    /// Continues a read with remote records.
    pub fn downloaded(
        &mut self,
        cx: &mut Context<'_>,
        token: ReadToken,
        result: Result<ReadPlan, RemoteError>,
    ) {
        let error = match result {
            Ok(plan) => return cx.actions.push(Action::Read { token, plan }),
            Err(RemoteError::Unavailable(cause)) => ReadError::Store(cause),
            Err(RemoteError::Lacking { shard, partition, offsets }) => {
                archive_lacks(cx, shard, partition, offsets);
                ReadError::Failed("the archive lacks the records".to_owned())
            }
        };
        self.read_done(cx, token, Err(error));
    }

    /// Passes a notice to all components.
    pub fn broadcast(&mut self, cx: &mut Context<'_>, notice: &PeerNotice) {
        match *notice {
            PeerNotice::Elected(ShardId::META) => self.metadata_leader = Some(Default::default()),
            PeerNotice::Resigned(ShardId::META) => self.metadata_leader = None,
            PeerNotice::Elected(shard) => {
                assert!(self.leaders.insert(shard, SlotLeader::default()).is_none(), "elected twice")
            }
            PeerNotice::Resigned(shard) => {
                assert!(self.leaders.remove(&shard).is_some(), "only a leader resigns")
            }
            _ => {}
        }
        self.router.notice(cx, notice);
        self.hosted.notice(cx, notice);
        self.archiving.notice(cx, notice);
        self.reads.notice(cx, notice);
        self.membership.notice(cx, notice);
        self.load.notice(cx, notice);
        self.monitor.notice(cx, notice);
        match notice {
            PeerNotice::Tick | PeerNotice::Review | PeerNotice::TopicsDeleted => {
                // Raft may have ended a leadership that the kernel has not reported yet.
                let led: Vec<_> =
                    cx.replicas.shards().ids().filter(|shard| cx.replicas.is_ready_leader(*shard)).collect();
                led.into_iter().for_each(|shard| self.notify_leader(cx, shard, notice));
            }
            _ => notice.shard().into_iter().for_each(|shard| self.notify_leader(cx, shard, notice)),
        }
        self.files.notice(cx, notice);
        self.repair.notice(cx, notice);
    }

    fn notify_leader(&mut self, cx: &mut Context<'_>, shard: ShardId, notice: &PeerNotice) {
        if cx.replicas.leadership(shard).is_none_or(|leadership| !leadership.ready) {
            // The notice of its end is still in the queue.
            return;
        }
        if let Some(leader) = self.leaders.get_mut(&shard) {
            leader.notice(cx, shard, notice);
        } else if let (ShardId::META, Some((steering, planner))) = (shard, &mut self.metadata_leader) {
            steering.notice(cx, shard, notice);
            planner.notice(cx, notice);
        }
    }
}

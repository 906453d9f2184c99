//! Execution of placement changes. The leader of the metadata shard plans moves, the leader of each shard changes its
//! configuration, and the kernel of every peer creates and destroys its replicas according to the committed placement.

pub mod address_book;
pub(crate) mod changes;
mod conf_step;
pub(crate) mod force_recovery;
pub(crate) mod load;
pub(crate) mod planner;
pub(crate) mod replicas;
mod reporter;
mod slow_disk;
pub(crate) mod steering;

use std::collections::BTreeMap;

use hcube_core::feature;
use hcube_core::ids::ShardId;
use hcube_metadata::{Change, MemberAddresses};

use self::reporter::Reporter;
use self::steering::{best_successor, healthy_successor};
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;

/// Ticks after startup at which preferred leaders start an election in shards without a leader.
const CAMPAIGN_TICKS: u64 = 3;
/// Ticks between two attempts of an ill peer to transfer a leadership. A shard accepts no proposals during one.
const HANDOVER_TICKS: u64 = 20;

/// What every peer does about its own membership.
#[derive(Debug, Default)]
pub(crate) struct OwnMembership {
    /// The addresses that the member list should have for this peer. `None` keeps those that it has.
    own_addresses: Option<MemberAddresses>,
    reporter: Reporter,
    /// The ticks of the recent attempts.
    handovers: BTreeMap<ShardId, u64>,
}

impl OwnMembership {
    pub fn notice(&mut self, cx: &mut Context<'_>, notice: &PeerNotice) {
        if let PeerNotice::Tick = notice {
            if cx.env.is_shutting_down {
                transfer_leaderships(cx);
            } else if cx
                .replicas
                .marks()
                .started_tick
                .is_some_and(|tick| cx.env.ticks == CAMPAIGN_TICKS.max(tick + 1))
            {
                campaign_preferred(cx);
            }
            if cx.env.vitals.illness().is_some() {
                self.hand_over(cx);
            }
            self.report_lost_replicas(cx);
            self.report_addresses(cx);
        }
    }

    /// Passes all leaderships to healthy peers. That includes those that a stalled disk keeps from becoming ready.
    fn hand_over(&mut self, cx: &mut Context<'_>) {
        self.handovers.retain(|_, tick| cx.env.ticks < *tick + HANDOVER_TICKS);
        for shard in
            cx.replicas.shards().ids().filter(|shard| !self.handovers.contains_key(shard)).collect::<Vec<_>>()
        {
            if cx.replicas.leads(shard)
                && !cx.replicas.shards().is_transferring(shard)
                && let Some(successor) = healthy_successor(cx, shard)
            {
                cx.replicas.transfer_leadership(shard, successor);
                self.handovers.insert(shard, cx.env.ticks);
            }
        }
    }

    pub fn set_addresses(&mut self, addresses: MemberAddresses) {
        self.own_addresses = Some(addresses);
    }

    /// Requests a change of the member list if it has other addresses for this peer. Runs on every tick.
    fn report_addresses(&mut self, cx: &mut Context<'_>) {
        // The node has not set its addresses yet, or was removed.
        let (Some(own), Some(member)) = (&self.own_addresses, cx.env.meta.members.get(&cx.env.node)) else {
            return;
        };
        let listed = (&member.peer_address, &member.client_address);
        let differs = listed != (&own.peer_address, &own.client_address);
        if differs && cx.env.meta.feature_level >= feature::ADDRESSES {
            self.reporter.report(cx, ShardId::META, Change::SetAddresses(own.clone()));
        }
    }

    /// Requests new replicas on this node for those that were lost.
    fn report_lost_replicas(&mut self, cx: &mut Context<'_>) {
        cx.replicas.forget_retired(&cx.env.meta);
        for (shard, replica) in &cx.replicas.lost().to_vec() {
            let placement = cx.env.meta.placement_of(*shard);
            if placement.is_some_and(|placement| placement.replicas().any(|other| other.id == *replica)) {
                self.reporter.report(cx, *shard, Change::ReplaceReplica { shard: *shard, replica: *replica });
            }
        }
    }
}

pub(crate) fn transfer_leaderships(cx: &mut Context<'_>) {
    let led: Vec<ShardId> = cx.replicas.shards().ids().filter(|shard| cx.replicas.leads(*shard)).collect();
    for shard in led {
        if let Some(best) = best_successor(cx, shard).filter(|_| !cx.replicas.shards().is_transferring(shard))
        {
            cx.replicas.transfer_leadership(shard, best);
        }
    }
}

/// Starts elections for the preferred leaders after startup, so that leaders are balanced from the beginning.
fn campaign_preferred(cx: &mut Context<'_>) {
    let ids: Vec<_> = cx.replicas.shards().ids().collect();
    for shard in ids {
        let preferred = cx.env.meta.placement_of(shard).is_some_and(|p| p.leader == cx.env.node);
        let no_leader = cx.replicas.shards().role(shard).is_some_and(|role| role.leader.is_none());
        if preferred && no_leader {
            cx.replicas.campaign(shard);
        }
    }
}

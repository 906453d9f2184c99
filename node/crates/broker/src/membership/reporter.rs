//! Reports to the leader of the metadata shard. Their senders repeat them until the metadata shows the change.

use std::collections::BTreeMap;

use hcube_core::ids::ShardId;
use hcube_metadata::Change;
use hcube_protocol::request::Request;

use crate::kernel::calls::call::Origin;
use crate::kernel::context::Context;

/// Ticks after which a report is repeated if the metadata does not show the change yet.
const REPORT_TICKS: u64 = 10;
/// Timeout of a report in milliseconds.
const REPORT_TIMEOUT_MS: u64 = 3_000;

#[derive(Debug, Default)]
pub(crate) struct Reporter {
    /// The last change that was reported, by the shard that it concerns, with the tick.
    reported: BTreeMap<ShardId, (Change, u64)>,
}

impl Reporter {
    /// Sends a change to the leader of the metadata shard. Limited to one at a time per shard.
    pub fn report(&mut self, cx: &mut Context<'_>, shard: ShardId, change: Change) {
        let in_progress = cx.calls.by_origin(Origin::Report(shard)).is_some();
        let reported_recently = self
            .reported
            .get(&shard)
            .is_some_and(|(reported, tick)| *reported == change && cx.env.ticks < tick + REPORT_TICKS);
        if in_progress || reported_recently {
            return;
        }
        self.reported.insert(shard, (change.clone(), cx.env.ticks));
        cx.call(Origin::Report(shard), Request::Change(change), REPORT_TIMEOUT_MS);
    }
}

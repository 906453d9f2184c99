//! Readers that name their zone: the redirect to a peer in that zone, and their release by a peer that is cut off.

use std::ops::Range;
use std::time::Duration;

use hcube_api::messages::PullQuery;
use hcube_api::{Code, Problem, headers};
use hcube_core::topic::slot_of;
use hcube_metadata::{Member, Topic};
use http::StatusCode;
use http::header::LOCATION;
use tokio::time::sleep;

use super::body::Response;
use super::context::RequestContext;
use super::response;
use crate::service::broker::BrokerClient;
use crate::service::cluster::member_status::MemberStates;
use crate::service::error::isolated;
use crate::service::reads::reader::TopicReader;

/// How often a peer with a waiting reader checks its links.
const ISOLATION_INTERVAL: Duration = Duration::from_secs(1);

/// Whether the reader prefers a replica nearby to the newest message.
pub(super) fn is_named(context: &RequestContext<'_>, zone: Option<&str>) -> bool {
    zone.is_some() || context.parts.headers.contains_key(headers::ZONE)
}

/// Redirects to the peer in a zone that has most of the partitions. `None` if this peer should serve the request.
pub(super) fn redirect(
    context: &RequestContext<'_>,
    zone: &str,
    topic: &Topic,
    query: &PullQuery,
    partitions: Range<u16>,
) -> Option<Response> {
    let view = context.broker.view();
    let meta = &view.meta;
    let has_fixed_source =
        query.replica.is_some() || query.min_offset.is_some() || meta.may_have_holes(topic.id);
    if has_fixed_source || meta.members.get(&view.status.node)?.zone == zone {
        return None;
    }
    let states = MemberStates::new(&view);
    let replicas = |member: &&Member| {
        let slots = partitions.clone().map(|partition| slot_of(&topic.name, partition, meta.slots).into());
        let placements = slots.filter_map(|shard| meta.placement_of(shard));
        placements.filter(|placement| placement.replicas().any(|replica| replica.node == member.node)).count()
    };
    // Only a link shows that a peer is up.
    let is_usable = |member: &&Member| {
        member.zone == zone && !member.client_address.is_empty() && states.is_up(member.node) == Some(true)
    };
    let peer = meta.members.values().filter(is_usable).max_by_key(replicas)?;
    let mut response = response::empty(StatusCode::TEMPORARY_REDIRECT);
    // Without a scheme, the client keeps its own.
    let location = format!("//{}{}", peer.client_address, context.parts.uri.path_and_query()?);
    response::set(&mut response, LOCATION, location);
    Some(response)
}

/// Waits until this peer has lost most of its links. Its readers would otherwise wait until their polls time out.
pub(super) async fn cut_off(broker: &BrokerClient) -> Problem {
    loop {
        sleep(ISOLATION_INTERVAL).await;
        if broker.is_isolated() {
            return isolated();
        }
    }
}

/// The broker may fail a read before [`cut_off`] ends. The reader gets the same problem either way.
pub(super) fn explain(reader: &TopicReader, problem: Problem) -> Problem {
    let is_cut_off = reader.may_lag && problem.code == Code::NoLeader && reader.broker.is_isolated();
    if is_cut_off { isolated() } else { problem }
}

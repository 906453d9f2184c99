//! A connection after its handshake.

use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hcube_broker::address_book;
use hcube_core::codec::DecodeError;
use hcube_core::feature;
use hcube_core::ids::{Incarnation, NodeId};
use hcube_metadata::Meta;
use hcube_protocol::genesis::Invitation;
use hcube_protocol::{Event, Frame};
use prometheus_client::metrics::counter::Counter;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout};
use tokio_io_timeout::TimeoutReader;

use super::admission::{AdmittedPeer, LinkRefusal, admit, has_settled_vote, may_link};
use super::hello::Hello;
use super::known_addresses::KnownAddresses;
use super::outbox::Outbox;
use super::table::{Direction, RemoteEnd};
use super::tls::{ByteStream, LinkStream};
use super::topology::crosses_zones;
use super::wire::{self, MessageKind, PAYLOAD_BYTES_MAX};
use super::{INTRODUCTION_TIMEOUT, Introduction, LocalMember, Shared, channel, until_next};
use crate::peer::core_runtime::run_on;
use crate::peer::inbox::{CoreInput, CoreSender};
use crate::peer::metrics::CrossZoneBytes;

/// Interval of keep-alive messages on an idle connection.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);
/// Close the connection if no data arrives for this long.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(4);
/// How often the core learns that a large frame is still arriving. Its link would otherwise count as silent.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);
/// Stop reading while the core has not processed this many bytes of frames.
const READ_AHEAD_BYTES: usize = PAYLOAD_BYTES_MAX;
/// Larger payloads are read, decrypted and checked beside the core. For smaller ones, changing threads would cost more.
const CORE_READ_BYTES_MAX: usize = 128 << 10;
/// Size of the read buffer.
const READ_BYTES: usize = 64 << 10;

/// The reason why a connection was closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloseReason {
    /// The other side is not allowed to connect.
    #[error("refused: {0}")]
    Refused(#[from] LinkRefusal),
    /// A message is invalid, or the connection failed.
    #[error(transparent)]
    Wire(#[from] wire::Error),
    /// A frame cannot be decoded.
    #[error("cannot decode a frame: {0}")]
    Frame(#[from] DecodeError),
    /// The message is not allowed in this state.
    #[error("unexpected message of kind {0:?}")]
    UnexpectedMessage(MessageKind),
    #[error("no data received for {SILENCE_TIMEOUT:?}")]
    Silence,
    #[error("the introduction took more than {INTRODUCTION_TIMEOUT:?}")]
    IntroductionTimeout(#[from] Elapsed),
    /// The connection failed or was closed.
    #[error("connection closed: {0}")]
    Io(#[from] io::Error),
    /// Closed by this node: replaced by a newer connection, or the send queue was full.
    #[error("closed by this node: replaced by a newer connection, or its send queue was full")]
    Closed,
    #[error("neither node belongs to a cluster yet")]
    BothUnbound,
    /// The new member has its introduction, and reconnects as a member.
    #[error("the new member received its introduction")]
    Introduced,
    /// This node has received its introduction.
    #[error("this node received its introduction")]
    IntroductionReceived,
    /// The sender is not a member in the metadata that it sent, or the cluster differs.
    #[error("the introduction does not match the cluster of its sender")]
    ForeignIntroduction,
    /// The metadata is larger than a message can be.
    #[error("the introduction has {0} bytes, more than a message can hold")]
    LongIntroduction(usize),
    /// One of the two nodes was removed from the hypercube.
    #[error("node {0} or this node was removed from the cluster")]
    NotMembers(NodeId),
}

/// An outgoing connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dialled {
    /// The peer that should be at the address. `None` accepts any.
    pub expected: Option<NodeId>,
    pub target: Option<SocketAddr>,
}

/// Serves a connection until it is closed. `dialled` is `None` if the other side has made it.
pub(super) async fn run(
    shared: &Shared,
    mut stream: LinkStream,
    hello: Hello,
    dialled: Option<Dialled>,
) -> CloseReason {
    let result = match shared.local_member() {
        Some(member) => member_side(shared, &member, stream, hello, dialled).await,
        None => unbound_side(shared, stream.bytes(), &hello).await,
    };
    match result {
        Ok(end) | Err(end) => end,
    }
}

/// The connection of a node that is a member.
async fn member_side(
    shared: &Shared,
    member: &LocalMember,
    mut stream: LinkStream,
    hello: Hello,
    dialled: Option<Dialled>,
) -> Result<CloseReason, CloseReason> {
    let meta = Arc::clone(&member.meta.borrow());
    let admission = admit(&meta, member.membership, shared.incarnation, &hello)?;
    let (AdmittedPeer::Member(node) | AdmittedPeer::Unbound(node)) = admission;
    if dialled.and_then(|dialled| dialled.expected).is_some_and(|expected| expected != node) {
        return Err(LinkRefusal::WrongPeer(node).into());
    }
    match admission {
        AdmittedPeer::Unbound(_) => {
            let (kind, introduction) = introduction(member, &meta, node, hello.incarnation).await?;
            tracing::info!(%node, ?kind, "sending a new member its introduction");
            introduce(stream.bytes(), kind, &introduction).await
        }
        AdmittedPeer::Member(_) => {
            let peer = meta.members.get(&node).map(|member| meta.cube().label(member.vertex));
            let peer = peer.unwrap_or_default();
            if let Some(address) = shared.table.other_process(node, &hello.address) {
                return Err(LinkRefusal::SecondProcess { node, address }.into());
            }
            let target = dialled.and_then(|dialled| dialled.target);
            let reached = target.filter(|_| hello.address.is_empty()).map(|target| target.to_string());
            let address = reached.unwrap_or_else(|| hello.address.clone());
            let exchanges = hello.feature_level.min(shared.feature_level) >= feature::ADDRESSES;
            let remote = RemoteEnd { feature_level: hello.feature_level, address: hello.address, target };
            let direction = if dialled.is_some() { Direction::Dialled } else { Direction::Accepted };
            let (socket, tls) = stream.into_parts();
            let (reader, writer) = channel::split(member.core.adopt(socket.into_std()?)?, tls);
            let sent_bytes = shared.metrics.link_sent_bytes.clone();
            let outbox = Arc::new(Outbox::over(writer, shared.bytes_max, sent_bytes));
            let _entry = shared.table.insert(node, direction, &outbox, remote, &member.inputs);
            tracing::info!(peer, %node, ?direction, "link up");
            let received_bytes = shared.metrics.link_received_bytes.clone();
            let addresses = Arc::clone(&shared.addresses);
            let cross_zone = crosses_zones(&meta, member.membership.node, node)
                .then(|| shared.metrics.cross_zone_bytes.clone());
            let receiving = member.core.run(receive(
                member.inputs.clone(),
                received_bytes,
                cross_zone,
                addresses,
                node,
                reader,
                Handle::current(),
            ));
            // Large messages are written on this thread, in parallel to the core.
            let end = tokio::select! {
                end = receiving => end.unwrap_or(Err(CloseReason::Closed)),
                end = transmit(&outbox) => end,
                end = wait_for_removal(member, node, hello.incarnation) => Err(end),
                never = shared.addresses.exchange(member, node, &address, &outbox, exchanges) => match never {},
            };
            tracing::info!(peer, %node, ?direction, "link down");
            end
        }
    }
}

/// Waits until the metadata no longer allows this link.
async fn wait_for_removal(member: &LocalMember, node: NodeId, disk: Incarnation) -> CloseReason {
    let mut meta = member.meta.clone();
    let removed = meta.wait_for(|meta| !may_link(meta, member.membership.node, node, disk)).await.is_ok();
    if !removed {
        // The core has ended, so the metadata no longer changes.
        std::future::pending::<()>().await;
    }
    CloseReason::NotMembers(node)
}

/// Passes received frames to the core. Stops reading while the core is behind.
async fn receive(
    core: CoreSender,
    received_bytes: Counter,
    cross_zone: Option<CrossZoneBytes>,
    addresses: Arc<KnownAddresses>,
    from: NodeId,
    reader: impl AsyncRead + Unpin + Send + 'static,
    workers: Handle,
) -> Result<CloseReason, CloseReason> {
    let mut reader = BufReader::with_capacity(READ_BYTES, reader);
    let reason = |error| match error {
        wire::Error::Io(error) if error.kind() == io::ErrorKind::TimedOut => CloseReason::Silence,
        error => error.into(),
    };
    let read_ahead = Arc::new(Semaphore::new(READ_AHEAD_BYTES));
    loop {
        let header = wire::read_header(&mut pin!(until_silent(&mut reader))).await.map_err(reason)?;
        let message;
        let progress = core.clone();
        let reading = async move {
            let mut reported = None;
            let report = || {
                if reported.get_or_insert_with(Instant::now).elapsed() >= PROGRESS_INTERVAL {
                    reported = Some(Instant::now());
                    progress.event(Event::Receiving(from));
                }
            };
            let message = wire::read_payload(&mut pin!(until_silent(&mut reader)), header, report).await;
            (message, reader)
        };
        (message, reader) = if header.length <= CORE_READ_BYTES_MAX {
            reading.await
        } else {
            run_on(&workers, reading).await.ok_or(CloseReason::Closed)?
        };
        let (kind, payload) = message.map_err(reason)?;
        let bytes = wire::HEADER_BYTES + payload.len();
        received_bytes.inc_by(bytes as u64);
        match kind {
            MessageKind::KeepAlive => {}
            MessageKind::Addresses => addresses.received(address_book::decode(payload)?),
            MessageKind::Genesis | MessageKind::Invitation => {
                return Err(CloseReason::UnexpectedMessage(kind));
            }
            MessageKind::Frame => {
                let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
                let frame = Frame::decode(payload)?;
                if let Some(cross_zone) = &cross_zone {
                    cross_zone.count(&frame, bytes);
                }
                let read_ahead = Arc::clone(&read_ahead);
                let permit =
                    read_ahead.acquire_many_owned(length).await.map_err(|_closed| CloseReason::Closed)?;
                core.send(CoreInput::Frame { from, frame, permit });
            }
        }
    }
}

/// Limits each read instead of the message, because a slow network needs more time for a large one.
fn until_silent<R: AsyncRead>(reader: R) -> TimeoutReader<R> {
    let mut reader = TimeoutReader::new(reader);
    reader.set_timeout(Some(SILENCE_TIMEOUT));
    reader
}

/// Sends queued messages.
async fn transmit(outbox: &Outbox) -> Result<CloseReason, CloseReason> {
    loop {
        match timeout(until_next(KEEP_ALIVE_INTERVAL), outbox.take()).await {
            Err(_quiet) => outbox.send_keep_alive(),
            Ok(None) => return Err(CloseReason::Closed),
            Ok(Some(pending)) => outbox.write(pending).await?,
        }
    }
}

/// Creates the introduction for an unbound disk.
async fn introduction(
    member: &LocalMember,
    meta: &Meta,
    node: NodeId,
    incarnation: Incarnation,
) -> Result<(MessageKind, Bytes), CloseReason> {
    if let Some(genesis) = member.genesis.as_ref().filter(|genesis| genesis.founders.contains(&incarnation)) {
        return Ok((MessageKind::Genesis, genesis.encoded.clone()));
    }
    if has_settled_vote(meta, node) {
        return Err(LinkRefusal::MissingGenesis(node).into());
    }
    let (reply, invitation) = oneshot::channel();
    member.inputs.send(CoreInput::Invitation { incarnation, reply });
    let invitation = invitation.await.map_err(|_ended| CloseReason::Closed)?;
    let invitation = invitation.ok_or(LinkRefusal::UnknownDisk(incarnation))?.encode();
    match invitation.len() {
        bytes if bytes > PAYLOAD_BYTES_MAX => Err(CloseReason::LongIntroduction(bytes)),
        _ => Ok((MessageKind::Invitation, invitation)),
    }
}

async fn introduce(
    stream: &mut dyn ByteStream,
    kind: MessageKind,
    introduction: &Bytes,
) -> Result<CloseReason, CloseReason> {
    let message = wire::message_of(kind, introduction);
    timeout(INTRODUCTION_TIMEOUT, async {
        stream.write_all(&message).await?;
        stream.shutdown().await?;
        // Wait until the new member has read everything and closes. Closing first could lose data.
        let mut rest = [0; 64];
        while stream.read(&mut rest).await? > 0 {}
        Ok::<_, io::Error>(())
    })
    .await??;
    Ok(CloseReason::Introduced)
}

/// The connection of a node that is not a member: accepts an introduction and nothing else.
async fn unbound_side(
    shared: &Shared,
    stream: &mut dyn ByteStream,
    hello: &Hello,
) -> Result<CloseReason, CloseReason> {
    let Some(theirs) = hello.member else { return Err(CloseReason::BothUnbound) };
    let (kind, payload) = timeout(INTRODUCTION_TIMEOUT, wire::read(stream)).await??;
    let (meta, introduction) = match kind {
        MessageKind::Genesis => {
            let genesis = Meta::decode(payload)?;
            (genesis.clone(), Introduction::Genesis(genesis.into()))
        }
        MessageKind::Invitation => {
            let invitation = Invitation::decode(payload)?;
            (invitation.meta()?, Introduction::Invitation(invitation.into()))
        }
        MessageKind::KeepAlive | MessageKind::Frame | MessageKind::Addresses => {
            return Err(CloseReason::UnexpectedMessage(kind));
        }
    };
    let sender = meta.members.get(&theirs.node);
    if meta.cluster != theirs.cluster || sender.is_none_or(|sender| sender.incarnation != hello.incarnation) {
        return Err(CloseReason::ForeignIntroduction);
    }
    // If the channel is full, another introduction is being processed.
    let _waiting = shared.introductions.try_send(introduction);
    // Ignore an error: the introduction has arrived.
    let _closed = stream.shutdown().await;
    Ok(CloseReason::IntroductionReceived)
}

/// Logs why a connection was closed, at a level that fits the reason.
pub(super) fn report(shared: &Shared, end: &CloseReason, address: &dyn std::fmt::Display) {
    match end {
        CloseReason::Refused(LinkRefusal::SelfConnection) => {
            tracing::debug!(%address, %end, "link closed");
        }
        CloseReason::Refused(_)
        | CloseReason::UnexpectedMessage(_)
        | CloseReason::ForeignIntroduction
        | CloseReason::Frame(_) => {
            shared.metrics.links_refused.inc();
            tracing::warn!(%address, %end, "link refused");
        }
        CloseReason::LongIntroduction(_) => {
            tracing::error!(%address, %end, "cannot introduce a new member")
        }
        CloseReason::Wire(wire::Error::Io(_)) | CloseReason::Io(_) | CloseReason::BothUnbound => {
            tracing::debug!(%address, %end, "link closed");
        }
        end => tracing::info!(%address, %end, "link closed"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use hcube_core::ids::ClusterId;
    use hcube_log::Base;
    use hcube_log::identity::MemberIdentity;
    use hcube_metadata::Member;
    use tokio::sync::watch;
    use tokio::time::sleep;

    use super::*;
    use crate::peer::bootstrap::StoredGenesis;
    use crate::peer::core_runtime::CoreRuntime;
    use crate::peer::inbox::CoreReceiver;
    use crate::peer::links::topology::tests::meta;
    use crate::peer::metrics::Metrics;

    /// Node 1 of a hypercube with three founders, and a fourth member of incarnation 200 that was added later.
    fn fixture(genesis: bool) -> (LocalMember, Arc<Meta>, watch::Sender<Arc<Meta>>, CoreReceiver) {
        let genesis_meta = meta(3, 8);
        let founders: BTreeSet<_> = genesis_meta.members.values().map(|member| member.incarnation).collect();
        let genesis = genesis.then(|| StoredGenesis { encoded: genesis_meta.encode(), founders });
        let mut meta = genesis_meta;
        let new =
            Member { node: NodeId(4), incarnation: Incarnation(200), ..meta.members[&NodeId(1)].clone() };
        meta.members.insert(NodeId(4), new);
        let meta = Arc::new(meta);
        let (sender, receiver) = watch::channel(Arc::clone(&meta));
        let (inputs, queue) = CoreSender::new(Arc::new(Metrics::new()));
        let membership = MemberIdentity { cluster: ClusterId(1), node: NodeId(1) };
        let core = CoreRuntime::new(tokio::runtime::Handle::current());
        (LocalMember { membership, genesis, meta: receiver, inputs, core }, meta, sender, queue)
    }

    async fn introduce_to(
        member: &LocalMember,
        meta: &Meta,
        node: u64,
        incarnation: u128,
    ) -> Result<(MessageKind, Bytes), CloseReason> {
        introduction(member, meta, NodeId(node), Incarnation(incarnation)).await
    }

    #[tokio::test]
    async fn founders_get_the_genesis_and_other_members_an_invitation() {
        let (member, meta, _sender, mut queue) = fixture(true);
        let (kind, bytes) = introduce_to(&member, &meta, 3, 102).await.unwrap();
        assert_eq!(
            (kind, Some(bytes)),
            (MessageKind::Genesis, member.genesis.as_ref().map(|g| g.encoded.clone()))
        );

        let replica = meta.metadata.voters[0].id;
        let base = Base { state: meta.encode(), ..Base::default() };
        let invitation = Invitation { cluster: ClusterId(1), node: NodeId(4), replica, base };
        let core = async {
            let Some(CoreInput::Invitation { incarnation, reply }) = queue.recv().await else { panic!() };
            assert_eq!(incarnation, Incarnation(200));
            reply.send(Some(invitation.clone())).unwrap();
        };
        let (sent, ()) = tokio::join!(introduce_to(&member, &meta, 4, 200), core);
        let (kind, bytes) = sent.unwrap();
        assert_eq!((kind, bytes), (MessageKind::Invitation, invitation.encode()));
    }

    #[tokio::test]
    async fn a_founder_is_never_invited() {
        let (member, meta, _sender, mut queue) = fixture(false);
        let refused = introduce_to(&member, &meta, 3, 102).await;
        assert!(
            matches!(refused, Err(CloseReason::Refused(LinkRefusal::MissingGenesis(NodeId(3))))),
            "{refused:?}"
        );
        assert!(queue.try_recv().is_err(), "no invitation was requested");
    }

    #[tokio::test(start_paused = true)]
    async fn silence_closes_a_link_but_a_slow_message_does_not() {
        let (inputs, _queue) = CoreSender::new(Arc::new(Metrics::new()));
        let (reader, mut writer) = tokio::io::duplex(100);
        let message = wire::message_of(MessageKind::KeepAlive, &[0; 3]);
        let sending = async {
            for byte in &message {
                sleep(SILENCE_TIMEOUT / 2).await;
                writer.write_u8(*byte).await.unwrap();
            }
            std::future::pending::<()>().await;
        };
        let received_bytes = Counter::default();
        let end = tokio::select! {
            end = receive(inputs, received_bytes.clone(), None, Arc::default(), NodeId(2), reader, Handle::current()) => end,
            () = sending => unreachable!(),
        };
        assert!(matches!(end, Err(CloseReason::Silence)), "{end:?}");
        assert_eq!(received_bytes.get(), message.len() as u64);
    }

    #[tokio::test]
    async fn links_close_when_a_peer_is_removed() {
        let (member, meta, sender, _queue) = fixture(true);
        let without = |node| {
            let mut meta = Meta::clone(&meta);
            meta.epoch += 1;
            meta.members.remove(&NodeId(node));
            Arc::new(meta)
        };
        let waiting =
            timeout(Duration::from_millis(50), wait_for_removal(&member, NodeId(3), Incarnation(102)));
        let (still, _) = tokio::join!(waiting, async { sender.send_replace(without(4)) });
        assert!(still.is_err(), "the link stays when another member is removed");
        for gone in [3, 1] {
            sender.send_replace(Arc::clone(&meta));
            let (end, _) = tokio::join!(wait_for_removal(&member, NodeId(3), Incarnation(102)), async {
                sender.send_replace(without(gone))
            });
            assert!(matches!(end, CloseReason::NotMembers(NodeId(3))));
        }
    }
}

//! Connects a peer with its [archiver](hcube_protocol::archive), and serves the steps of its rounds.

mod captures;

use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;
use hcube_protocol::Action;
use hcube_protocol::archive::{ArchiveInput, ArchiveOutput, PeerResult, RoundAnswer, RoundStep};
use hcube_protocol::command::SlotCommand;
use hcube_protocol::request::{Answer, Request};

use self::captures::{Captures, tips};
use crate::kernel::calls::call::{CallId, CallState, Origin};
use crate::kernel::context::Context;
use crate::kernel::notice::PeerNotice;
use crate::kernel::tiers;

#[derive(Debug, Default)]
pub(crate) struct Archiving {
    pub captures: Captures,
    /// Whether the archiver has had an input. From then on it needs ticks.
    is_used: bool,
}

impl Archiving {
    pub fn notice(&mut self, cx: &mut Context<'_>, notice: &PeerNotice) {
        match notice {
            PeerNotice::Tick if self.is_used || cx.env.meta.archive.settings.is_some() => {
                self.send_view(cx);
                self.captures.tick(cx);
            }
            PeerNotice::Resigned(shard) => self.captures.resigned(*shard),
            PeerNotice::Answered { origin: Origin::Archiver(id), result } => {
                self.send_view(cx);
                let result = PeerResult::Reply(result.clone());
                cx.actions.push(Action::Archive(ArchiveInput::Result { id: *id, result }));
            }
            _ => {}
        }
    }

    fn send_view(&mut self, cx: &mut Context<'_>) {
        self.is_used = true;
        tiers::send_archiver_view(cx);
    }

    pub fn serve(&mut self, cx: &mut Context<'_>, call: CallId) {
        self.is_used = true;
        let step = match cx.calls[call].request.clone() {
            Request::Archive(command) => {
                return self.pass_on(cx, call, ArchiveInput::Command { call, command });
            }
            Request::ArchiveRound { step, .. } => step,
            other => unreachable!("not about the archive: {other:?}"),
        };
        let answer = match step {
            RoundStep::Survey => RoundAnswer::Tips(tips(cx)),
            RoundStep::Barrier { round, limit_ms } => {
                RoundAnswer::Tips(self.captures.begin(cx, round, limit_ms))
            }
            RoundStep::Release { round } => RoundAnswer::Released {
                is_intact: self.captures.release(cx, round),
                time_ms: cx.replicas.time_ms(cx.env, ShardId::META),
            },
            RoundStep::Returned { id, turn } => {
                let is_known =
                    cx.env.meta.archive.tiering.is_some_and(|own| (own.id, own.turn) == (id, turn));
                let is_local = cx.replicas.slots().values().all(|replica| !replica.may_store_remote);
                RoundAnswer::Returned(
                    is_known && is_local || failpoints::is_enabled(Failpoint::DisabledWithRemoteRecords),
                )
            }
            RoundStep::Confirm { round, shard } => return self.captures.confirm(cx, call, round, shard),
            RoundStep::Work(body) => {
                self.captures.keep();
                return self.pass_on(cx, call, ArchiveInput::Work { call, body });
            }
            RoundStep::Fetch { shard, partition, offsets } => {
                return self.pass_on(cx, call, ArchiveInput::Fetch { call, shard, partition, offsets });
            }
        };
        cx.finish(call, Ok(Answer::ArchiveRound(answer)));
    }

    fn pass_on(&mut self, cx: &mut Context<'_>, call: CallId, input: ArchiveInput) {
        self.send_view(cx);
        cx.calls[call].may_be_executed = true;
        cx.calls.set_state(call, CallState::Archiver);
        cx.actions.push(Action::Archive(input));
    }

    pub fn output(&mut self, cx: &mut Context<'_>, output: ArchiveOutput) {
        match output {
            ArchiveOutput::Respond { call, answer } => {
                if cx.calls.get(call).is_some() {
                    cx.finish(call, Ok(*answer));
                }
            }
            ArchiveOutput::Request { id, request, timeout_ms } => {
                cx.call(Origin::Archiver(id), *request, timeout_ms)
            }
            ArchiveOutput::Capture { round, shard, order } => self.captures.execute(cx, round, shard, order),
            ArchiveOutput::Tier { shard, term, ends } => {
                if cx.replicas.ready_term(shard) == Some(term) {
                    // The next round repeats a proposal that is dropped.
                    let _dropped = cx.replicas.propose_command(shard, &SlotCommand::Tier(ends), None);
                }
            }
            ArchiveOutput::Deleted { shard, partition, before } => {
                if cx.replicas.is_ready_leader(shard) {
                    let command = SlotCommand::LogStart { partition, offset: before, messages: None };
                    // So it does with this one.
                    let _dropped = cx.replicas.propose_command(shard, &command, None);
                }
            }
            ArchiveOutput::Read { .. } => unreachable!("the peer passes it to its reader"),
        }
    }
}

//! The archiver of a peer: passes inputs to its tasks, and collects their outputs.

use std::rc::Rc;
use std::task::Poll;

use futures_util::FutureExt as _;
use futures_util::future::join;
use hcube_core::ids::NodeId;
use hcube_metadata::archive::{ArchiveCause, ArchiveLocation, ArchiveState};
use hcube_protocol::archive::{ArchiveInput, ArchiveOutput, RoundAnswer};
use hcube_protocol::{Answer, Now};

use crate::config::Config;
use crate::fetch::{AbsentRecords, fetch};
use crate::leader::{commands, fence, lead, tiering};
use crate::manifest::{ShardObjects, decode, encode};
use crate::operation::{StoreRequest, StoreResult};
use crate::remote::RemoteReads;
use crate::store::ArchiveBucket;
use crate::tasks::{LocalTask, TaskIo, run};
use crate::upload::{UploadMemory, check_shared, upload};
use crate::work::{POLL_MS, TieredUpload, UploadOrder, WorkOrder, WorkReport};

/// Uploads the shards that its peer leads. With the leadership of the metadata, it also runs the rounds and sweeps.
pub struct Archiver {
    io: TaskIo,
    node: NodeId,
    leader: Option<(LeaderDuty, LocalTask<()>)>,
    upload: Option<RunningUpload>,
    memory: Rc<UploadMemory>,
    absent: Rc<AbsentRecords>,
    remote: RemoteReads,
    /// Commands, probes and fetches, with their calls.
    calls: Vec<(u64, LocalTask<Answer>)>,
}

#[derive(Debug, Default)]
pub struct ArchiverOutput {
    /// For the peer, in this order.
    pub peer: Vec<ArchiveOutput>,
    pub store: Vec<StoreRequest>,
    pub warnings: Vec<String>,
}

#[derive(PartialEq, Eq)]
struct LeaderDuty {
    /// Of the metadata.
    term: u64,
    location: ArchiveLocation,
    is_fenced: bool,
}

struct RunningUpload {
    round: u64,
    task: LocalTask<WorkReport>,
    report: Option<WorkReport>,
    /// The calls that wait for it, and until when.
    polls: Vec<(u64, u64)>,
}

fn worked(report: &WorkReport) -> Answer {
    Answer::ArchiveRound(RoundAnswer::Worked(encode(report)))
}

fn respond(io: &TaskIo, call: u64, answer: Answer) {
    io.mailbox().peer.push(ArchiveOutput::Respond { call, answer: Box::new(answer) });
}

impl Archiver {
    /// The keys of objects depend on `seed`, so each process needs another one.
    pub fn new(config: Config, node: NodeId, seed: u64) -> Self {
        let io = TaskIo::new(config, seed);
        Self {
            remote: RemoteReads::new(&io),
            io,
            node,
            leader: None,
            upload: None,
            memory: Rc::default(),
            absent: Rc::default(),
            calls: Vec::new(),
        }
    }

    /// Handles inputs of the peer, and the results of requests to the store by their IDs.
    pub fn handle(
        &mut self,
        now: Now,
        inputs: Vec<ArchiveInput>,
        results: Vec<(u64, StoreResult)>,
    ) -> ArchiverOutput {
        self.io.advance(now, results);
        inputs.into_iter().for_each(|input| self.input(input));
        self.remote.run();
        self.leader.take_if(|(_, task)| run(task).is_ready());
        self.calls
            .retain_mut(|(call, task)| run(task).map(|answer| respond(&self.io, *call, answer)).is_pending());
        if let Some(RunningUpload { task, report, polls, .. }) = &mut self.upload {
            if report.is_none()
                && let Poll::Ready(done) = run(task)
            {
                *report = Some(done);
            }
            for (call, _) in
                polls.extract_if(.., |(_, until_ms)| report.is_some() || *until_ms <= now.mono_ms)
            {
                respond(&self.io, call, worked(report.as_ref().unwrap_or(&WorkReport::Running)));
            }
        }
        let mut mailbox = self.io.mailbox();
        ArchiverOutput {
            peer: std::mem::take(&mut mailbox.peer),
            store: std::mem::take(&mut mailbox.store),
            warnings: std::mem::take(&mut mailbox.warnings),
        }
    }

    fn input(&mut self, input: ArchiveInput) {
        match input {
            ArchiveInput::View { meta, term } => {
                self.follow(&meta.archive, term);
                self.memory.tiers.borrow_mut().propose_confirmed(&self.io, &meta);
                self.io.mailbox().meta = Some(meta);
            }
            ArchiveInput::Command { call, command } => {
                let io = self.io.clone();
                self.calls.push((
                    call,
                    Box::pin(async move { Answer::Archive(commands::execute(&io, command).await) }),
                ));
            }
            ArchiveInput::Work { call, body } => match decode(body) {
                Some(order) => self.work(call, order),
                None => {
                    let problem =
                        ArchiveCause::Invalid.with("unknown message of the archive; update this peer");
                    respond(&self.io, call, worked(&WorkReport::Failed(problem)));
                }
            },
            ArchiveInput::Fetch { call, shard, partition, offsets } => {
                let fetched = fetch(self.io.clone(), self.absent.clone(), shard, partition, offsets);
                self.calls.push((call, Box::pin(fetched)));
            }
            ArchiveInput::Read { token, shard, checkpoint, plan } => {
                self.remote.begin(token, shard, checkpoint, plan)
            }
            ArchiveInput::Result { id, result } => self.io.peer_result(id, result),
            ArchiveInput::Urgent { shard, partitions } => {
                _ = self.memory.urgent.borrow_mut().insert(shard, partitions)
            }
        }
    }

    /// Starts and ends the rounds.
    fn follow(&mut self, state: &ArchiveState, term: Option<u64>) {
        let is_fenced = state.is_fenced();
        if state.settings.is_none() || is_fenced {
            self.memory.catalogs.take();
        }
        let duty = term.zip(state.settings.as_ref());
        let duty =
            duty.map(|(term, settings)| LeaderDuty { term, location: settings.location.clone(), is_fenced });
        if self.leader.as_ref().map(|(duty, _)| duty) != duty.as_ref() {
            self.leader = duty.map(|duty| {
                let bucket = ArchiveBucket::new(&self.io, &duty.location);
                let task: LocalTask<()> =
                    if is_fenced { Box::pin(fence::watch(bucket)) } else { Box::pin(lead(bucket)) };
                (duty, join(task, tiering::end_when_returned(self.io.clone())).map(drop).boxed_local())
            });
        }
    }

    fn work(&mut self, call: u64, order: WorkOrder) {
        match order {
            WorkOrder::Probe { location, key } => {
                let bucket = ArchiveBucket::new(&self.io, &location);
                let probe = async move {
                    worked(
                        &check_shared(&bucket, &key)
                            .await
                            .map_or_else(WorkReport::Failed, |()| WorkReport::Probed),
                    )
                };
                self.calls.push((call, Box::pin(probe)));
            }
            WorkOrder::Upload(order) => self.upload(call, order, ShardObjects::new(), None),
            WorkOrder::Replace(order, damaged) => self.upload(call, order, damaged, None),
            WorkOrder::Tiered(order, damaged, tiered) => self.upload(call, order, damaged, Some(tiered)),
        }
    }

    fn upload(&mut self, call: u64, order: UploadOrder, damaged: ShardObjects, tiered: Option<TieredUpload>) {
        self.upload.take_if(|running| running.round != order.round);
        let running = self.upload.get_or_insert_with(|| RunningUpload {
            round: order.round,
            task: Box::pin(upload(self.io.clone(), self.node, order, damaged, tiered, self.memory.clone())),
            report: None,
            polls: Vec::new(),
        });
        running.polls.push((call, self.io.now().mono_ms + POLL_MS));
    }
}

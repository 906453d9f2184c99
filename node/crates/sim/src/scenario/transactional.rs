//! The run of a topic with transactions. In half of the runs it is compacted too.

use std::collections::BTreeMap;

use hcube_core::ids::{NodeId, ProducerId, ShardId, Slot};
use hcube_core::record::{Batch, BatchProducer, Record};
use hcube_core::setting_names::{CLEANUP_POLICY, COMPACTED, LAG_MAX};
use hcube_core::topic::slot_of;
use hcube_protocol::request::{Pull, StartPosition, TopicRef};
use hcube_protocol::slot::SlotStateMachine;
use hcube_protocol::transaction::{Isolation, TransactionAnswer, TransactionChange};
use hcube_protocol::{Answer, Error, Request, RequestId};

use super::single_topic::{
    ClientRequests, FaultPhase, SLOTS, cluster, create_topic, round_us, wait_for_reply,
};
use super::{HEALING_US, Scenario, known_machines, restart_machines};
use crate::admin::Administrator;
use crate::clients::cutter::SimCutter;
use crate::clients::transactional::{LedgerContext, SimTransactor, Starts};
use crate::convergence::differences;
use crate::invariants::ledger::{Attempted, HELD_PARTITION, Ledger};
use crate::invariants::tables::{self, Records};
use crate::invariants::{check, violated};
use crate::report::TransactionReport;
use crate::simulation::Simulation;
use crate::streams::{once_in, pick};

const ABORTED_MAX: usize = 6;
const IDS: usize = 4;
const TIMEOUT_MS: u32 = 1_500;

/// Runs a scenario with transactions.
///
/// # Panics
/// If an invariant is violated. The message contains its name.
pub fn run_transactional(scenario: &Scenario) -> TransactionReport {
    let mut run = TransactionalRun::new(scenario);
    run.chaos(scenario);
    run.heal();
    run.check()
}

enum LedgerClient {
    /// With the number of its ID.
    Transactor(usize, Box<SimTransactor>),
    /// Publishes without transactions. A batch in flight has its number in the ledger.
    Plain {
        partition: u16,
        sequence: u64,
        in_flight: Option<(usize, Vec<Record>)>,
    },
    Reader {
        partition: u16,
        isolation: Isolation,
        next: u64,
    },
    Cutter(SimCutter),
}

/// Where a late request comes from.
struct LateOrigin {
    /// Its number in the ledger.
    transaction: usize,
    /// The records that its peer holds after the response.
    held: Option<Request>,
}

struct TransactionalRun {
    sim: Simulation,
    admin: Administrator,
    topic: TopicRef,
    is_compacted: bool,
    clients: Vec<LedgerClient>,
    starts: [Starts; IDS],
    requests: ClientRequests,
    /// By the time at which they arrive.
    delayed: BTreeMap<u64, (Request, LateOrigin)>,
    arrived: BTreeMap<RequestId, LateOrigin>,
    ledger: Ledger,
    is_healing: bool,
}

impl TransactionalRun {
    fn new(scenario: &Scenario) -> Self {
        let mut sim = cluster(scenario, |config| {
            config.retention_ticks = 5;
            config.aborted_max = ABORTED_MAX;
        });
        let is_compacted = once_in(&mut sim.streams.shape, 2);
        let compacted = [(CLEANUP_POLICY, "compact"), (COMPACTED, "true"), (LAG_MAX, "300")];
        let annotations = if is_compacted { &compacted[..] } else { &[] };
        let topic = create_topic(&mut sim, "ledger", HELD_PARTITION + 1, annotations);
        let mut clients: Vec<_> = (0..IDS)
            .map(|id| LedgerClient::Transactor(id, Box::new(SimTransactor::new(id, id % 2 == 0))))
            .collect();
        clients.push(LedgerClient::Plain { partition: 0, sequence: 0, in_flight: None });
        if once_in(&mut sim.streams.shape, 3) {
            clients.push(LedgerClient::Cutter(SimCutter::default()));
        }
        for partition in 0..=HELD_PARTITION {
            clients.extend(
                [Isolation::Visible, Isolation::Committed].map(|isolation| LedgerClient::Reader {
                    partition,
                    isolation,
                    next: 0,
                }),
            );
        }
        Self {
            sim,
            admin: Administrator::default(),
            topic,
            is_compacted,
            clients,
            starts: Default::default(),
            requests: ClientRequests::new(TIMEOUT_MS),
            delayed: BTreeMap::new(),
            arrived: BTreeMap::new(),
            ledger: Ledger::default(),
            is_healing: false,
        }
    }

    fn client(&mut self, number: usize) -> (&mut LedgerClient, LedgerContext<'_>) {
        let client = &mut self.clients[number];
        let starts = &mut self.starts[if let LedgerClient::Transactor(id, _) = client { *id } else { 0 }];
        let (rng, now_us) = (&mut self.sim.streams.clients, self.sim.time_us);
        (
            client,
            LedgerContext { topic: &self.topic, slots: SLOTS, ledger: &mut self.ledger, starts, rng, now_us },
        )
    }

    /// Sends a request for each idle client, and the delayed ones that are due.
    fn send_all(&mut self, targets: &[usize]) {
        let now_us = self.sim.time_us;
        for number in self.requests.idle_clients(self.clients.len(), now_us) {
            self.send(number, targets);
        }
        for (_, (request, origin)) in self.delayed.extract_if(..=now_us, |_, _| true) {
            if let Some(at) = pick(&mut self.sim.streams.clients, targets) {
                let id = self.sim.send_request(at, request, TIMEOUT_MS);
                self.arrived.insert(id, origin);
            }
        }
    }

    fn send(&mut self, number: usize, targets: &[usize]) {
        let is_healing = self.is_healing;
        let (client, mut context) = self.client(number);
        let Some(at) = pick(context.rng, targets) else { return };
        let mut late = None;
        let request = match client {
            // In the end, all producers vanish.
            LedgerClient::Transactor(_, producer) if producer.is_fenced || is_healing => return,
            LedgerClient::Transactor(_, producer) => {
                let Some((request, is_awaited)) = producer.request(&mut context) else { return };
                let delay_us = if once_in(context.rng, 2) { 200_000 } else { 1_000_000 };
                let due_us = context.now_us + context.rng.below(delay_us);
                let transaction = producer.transaction;
                let is_late = !is_awaited || once_in(context.rng, 8);
                // The network of the client delays it, or a link between peers delays a copy. Peers never repeat an `Init`.
                let is_init =
                    matches!(request, Request::Transact { change: TransactionChange::Init { .. }, .. });
                if !is_awaited || is_late && (is_init || once_in(context.rng, 2)) {
                    let held = is_awaited.then(|| producer.lose_request(&mut context)).flatten();
                    self.delayed.insert(due_us, (request, LateOrigin { transaction, held }));
                    return;
                }
                late = is_late.then_some((due_us, LateOrigin { transaction, held: None }));
                request
            }
            LedgerClient::Cutter(cutter) if is_healing || (cutter.is_idle() && !once_in(context.rng, 8)) => {
                return;
            }
            LedgerClient::Cutter(cutter) => cutter.request(&context),
            LedgerClient::Plain { in_flight: None, .. } if is_healing || !once_in(context.rng, 4) => return,
            LedgerClient::Plain { partition, sequence, in_flight } => {
                let (_, records) = in_flight.get_or_insert_with(|| {
                    let number = context.ledger.begin(Attempted::default());
                    (number, context.records(number))
                });
                let batch = Batch::build(
                    BatchProducer { id: ProducerId(1), epoch: 0, sequence: *sequence },
                    &*records,
                );
                Request::Publish {
                    topic: context.topic.clone(),
                    partition: *partition,
                    batch: batch.expect("small batches are valid"),
                }
            }
            LedgerClient::Reader { partition, isolation, next } => {
                if once_in(context.rng, 40) {
                    *next = 0;
                }
                let wait_ms = if once_in(context.rng, 2) { 300 } else { 0 };
                Request::Pull(Pull { wait_ms, ..pull(context.topic, *partition, *next, *isolation, None) })
            }
        };
        self.delayed.extend(late.map(|(due_us, origin)| (due_us, (request.clone(), origin))));
        self.requests.send(&mut self.sim, number, at, request);
    }

    fn handle_result(&mut self, number: usize, result: Result<Answer, Error>) {
        let (client, mut context) = self.client(number);
        match (client, result) {
            (LedgerClient::Transactor(_, producer), result) => {
                let goes_on = result.is_ok();
                producer.handle_result(&mut context, result);
                if goes_on && !once_in(context.rng, 3) {
                    self.send(number, &known_machines(&self.sim));
                }
            }
            (LedgerClient::Cutter(cutter), result) => {
                cutter.handle_result(&mut context, result);
                if !cutter.is_idle() && !cutter.is_noting(SLOTS) {
                    self.send(number, &known_machines(&self.sim));
                }
            }
            (_, Err(error)) if error.is_transient() || error == Error::StateFull => {}
            (
                LedgerClient::Plain { partition, sequence, in_flight },
                Ok(Answer::Published { base_offset, .. }),
            ) => {
                let (number, records) = in_flight.take().expect("only a batch in flight is acknowledged");
                *sequence += records.len() as u64;
                let placed =
                    (base_offset..).zip(records).map(|(offset, record)| (*partition, offset, record));
                context.ledger.transactions[number].records.extend(placed);
            }
            (LedgerClient::Reader { partition, next, .. }, Ok(Answer::Pulled { from, batches, .. })) => {
                let (records, end) = tables::records(from, &batches);
                context.ledger.observe_read(*partition, from..end, records);
                *next = end;
            }
            (_, other) => {
                violated("responses are correct", &format!("client {number} got the response {other:?}"))
            }
        }
    }

    /// Notes the transaction that has accepted a late request, and continues with its offsets as their peer would.
    fn handle_late_result(&mut self, id: RequestId, result: Result<Answer, Error>) {
        let LateOrigin { transaction, held } = self.arrived.remove(&id).expect("it has arrived");
        let Ok(Answer::Transaction(TransactionAnswer::Stamped { serial, stamp })) = result else { return };
        self.ledger.late.push((transaction, serial));
        if let Some(Request::PublishInTransaction(mut publish)) = held {
            publish.transaction.stamp = Some(stamp);
            let origin = LateOrigin { transaction, held: None };
            self.delayed.insert(self.sim.time_us, (Request::PublishInTransaction(publish), origin));
        }
    }

    fn slots(sim: &Simulation) -> impl Iterator<Item = &SlotStateMachine> {
        let peers = sim.machines.iter().filter_map(|machine| machine.peer());
        peers.flat_map(|peer| (0..SLOTS).filter_map(|slot| peer.slot(Slot(slot).into())))
    }

    fn run_for(&mut self, us: u64) {
        let until = self.sim.time_us + us;
        while self.sim.step(until) {
            Self::slots(&self.sim).for_each(|slot| self.ledger.observe_slot(slot));
            for (id, reply) in std::mem::take(&mut self.sim.replies) {
                match self.requests.remove(id) {
                    Some((number, _)) => self.handle_result(number, reply.result),
                    None if self.arrived.contains_key(&id) => self.handle_late_result(id, reply.result),
                    None => _ = self.admin.handle_result(&mut self.sim, id, reply.result),
                }
            }
        }
    }

    fn chaos(&mut self, scenario: &Scenario) {
        let mut phase = FaultPhase::new(&self.sim, scenario, 10_000_000);
        while let Some(targets) = phase.next_round(&mut self.sim, &mut self.admin, &self.topic) {
            self.restart_producers();
            self.send_all(&targets);
            let us = round_us(&mut self.sim);
            self.run_for(us);
        }
    }

    /// Starts a process for each ID without one, and sometimes a second one. Its predecessor continues as a zombie.
    fn restart_producers(&mut self) {
        for id in 0..IDS {
            let runs = |client: &LedgerClient| matches!(client, LedgerClient::Transactor(of, one) if *of == id && !one.is_fenced);
            let rng = &mut self.sim.streams.clients;
            if !self.clients.iter().any(runs) || (id > 0 && once_in(rng, 100)) {
                self.clients
                    .push(LedgerClient::Transactor(id, Box::new(SimTransactor::new(id, once_in(rng, 2)))));
            }
        }
    }

    /// Ends the faults, and waits until all transactions have ended without their producers.
    fn heal(&mut self) {
        self.is_healing = true;
        self.sim.heal();
        self.admin.finish(&self.sim);
        self.run_for(2_000_000);
        let end = self.sim.time_us + HEALING_US;
        loop {
            restart_machines(&mut self.sim, &mut self.admin);
            let targets = self.sim.running_members();
            self.send_all(&targets);
            self.admin.run(&mut self.sim, &targets);
            self.run_for(100_000);
            let (open, hanging) = (differences(&self.sim), self.unfinished());
            if open.is_empty() && hanging.is_none() && self.admin.unfinished().is_empty() {
                return;
            }
            let is_in_time = self.sim.time_us < end;
            check!(
                "no transaction hangs",
                is_in_time || !open.is_empty() || hanging.is_none(),
                "{hanging:?}"
            );
            check!("the cluster recovers", is_in_time, "{open:?}; {:?}", self.admin.unfinished());
        }
    }

    fn unfinished(&self) -> Option<String> {
        if self.clients.iter().any(|client| matches!(client, LedgerClient::Plain { in_flight: Some(_), .. }))
        {
            return Some("a publish is not acknowledged".to_owned());
        }
        let peers = self.sim.running_members().into_iter().filter_map(|at| self.sim.machines[at].peer());
        let mut slots = peers.flat_map(|peer| (0..SLOTS).filter_map(|slot| peer.slot(Slot(slot).into())));
        slots.find_map(|slot| {
            let coordinated = slot.transactional_ids().iter().find(|(_, state)| state.transaction.is_some());
            let open = slot.partitions().find(|((_, partition), state)| {
                let is_behind = self.ledger.log(*partition).range(state.next_offset()..).next().is_some();
                is_behind || !state.open_transactions().is_empty() || state.has_compaction_work()
            });
            let aborted = slot.aborted_count();
            (coordinated.is_some() || open.is_some() || aborted > ABORTED_MAX)
                .then(|| format!("{coordinated:?}, {open:?}, {aborted} aborted"))
        })
    }

    fn check(mut self) -> TransactionReport {
        for partition in 0..=HELD_PARTITION {
            let shard: ShardId = slot_of(&self.topic.name, partition, SLOTS).into();
            let placement = self.sim.newest_meta().placement_of(shard).expect("every slot is placed").clone();
            for replica in placement.replicas() {
                let isolation = if once_in(&mut self.sim.streams.clients, 2) {
                    Isolation::Visible
                } else {
                    Isolation::Committed
                };
                let records = self.read_replica(partition, replica.node, isolation);
                if partition == HELD_PARTITION && !self.is_compacted {
                    self.ledger.check_held(&records);
                }
                self.ledger.observe_read(partition, 0..u64::MAX, records);
            }
        }
        self.ledger.check(self.is_compacted);
        let all = self.ledger.transactions.iter().filter(|transaction| transaction.producer.is_some());
        let committed =
            all.clone().filter(|transaction| self.ledger.is_committed(transaction)).count() as u64;
        let is_fenced =
            |client: &&LedgerClient| matches!(client, LedgerClient::Transactor(_, one) if one.is_fenced);
        TransactionReport {
            committed,
            aborted: all.count() as u64 - committed,
            fenced: self.clients.iter().filter(is_fenced).count() as u64,
            trace: self.sim.trace(),
            events: self.sim.counters,
        }
    }

    /// All committed records of one replica.
    fn read_replica(&mut self, partition: u16, node: NodeId, isolation: Isolation) -> Records {
        let (mut all, mut next, mut failures) = (Vec::new(), 0, 0);
        loop {
            let at = self.sim.machine_of_node(node).expect("each replica runs");
            let request = Request::Pull(pull(&self.topic, partition, next, isolation, Some(node)));
            let id = self.sim.send_request(at, request, TIMEOUT_MS);
            match wait_for_reply(&mut self.sim, id, 2_000_000) {
                Some(Ok(Answer::Pulled { batches, high_watermark, .. })) if batches.is_empty() => {
                    check!(
                        "readers reach the end",
                        next == high_watermark,
                        "{isolation:?} stops at {next} of {high_watermark}"
                    );
                    return all;
                }
                Some(Ok(Answer::Pulled { batches, .. })) => {
                    let (records, end) = tables::records(next, &batches);
                    all.extend(records);
                    next = end;
                }
                other => {
                    failures += 1;
                    check!(
                        "replicas are complete",
                        failures < 10,
                        "a replica on {node} cannot be read: {other:?}"
                    );
                }
            }
        }
    }
}

fn pull(topic: &TopicRef, partition: u16, from: u64, isolation: Isolation, replica: Option<NodeId>) -> Pull {
    let from = StartPosition::Offset(from);
    Pull {
        topic: topic.clone(),
        partition,
        from,
        max_records: 20,
        max_bytes: 8 << 10,
        wait_ms: 0,
        replica,
        leader: false,
        isolation,
        may_lag: false,
    }
}

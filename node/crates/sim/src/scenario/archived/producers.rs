//! Transactional producers that may survive their cluster.

use std::collections::BTreeSet;

use hcube_protocol::request::TopicRef;
use hcube_protocol::transaction::TransactionChange;
use hcube_protocol::{Answer, Error, Request, RequestId};

use crate::clients::transactional::{LedgerContext, SimTransactor, Starts};
use crate::invariants::check;
use crate::invariants::ledger::{HELD_PARTITION, Ledger, number_of};
use crate::invariants::restored::RestoredCluster;
use crate::scenario::single_topic::{ClientRequests, SLOTS};
use crate::simulation::Simulation;
use crate::streams::pick;

const IDS: usize = 4;
const TIMEOUT_MS: u32 = 1_500;
const WHOLE: &str = "restored transactions are whole";

struct Process {
    producer: SimTransactor,
    starts: Starts,
    /// Whether it began in a cluster that is lost.
    has_survived: bool,
}

pub(super) struct ArchivedProducers {
    pub topic: TopicRef,
    processes: Vec<Process>,
    requests: ClientRequests,
    ledger: Ledger,
    /// The first transaction that no restore can have lost.
    durable_from: usize,
}

fn producer(id: usize) -> SimTransactor {
    SimTransactor::new(id, id > 0)
}

impl ArchivedProducers {
    pub fn new(topic: TopicRef) -> Self {
        let processes = (0..IDS)
            .map(|id| Process { producer: producer(id), starts: Starts::default(), has_survived: false })
            .collect();
        Self {
            topic,
            processes,
            requests: ClientRequests::new(TIMEOUT_MS),
            ledger: Ledger::default(),
            durable_from: 0,
        }
    }

    /// Moves the producers to a restored cluster, without their knowledge.
    pub fn survive(&mut self) -> Self {
        let mut moved = std::mem::replace(self, Self::new(self.topic.clone()));
        moved.processes.iter_mut().for_each(|process| process.has_survived = true);
        Self {
            requests: ClientRequests::new(TIMEOUT_MS),
            durable_from: moved.ledger.transactions.len(),
            ..moved
        }
    }

    fn client<'c>(
        &'c mut self,
        sim: &'c mut Simulation,
        id: usize,
    ) -> (&'c mut SimTransactor, LedgerContext<'c>) {
        let Process { producer, starts, .. } = &mut self.processes[id];
        let rng = &mut sim.streams.clients;
        (
            producer,
            LedgerContext {
                topic: &self.topic,
                slots: SLOTS,
                ledger: &mut self.ledger,
                starts,
                rng,
                now_us: sim.time_us,
            },
        )
    }

    pub fn send_all(&mut self, sim: &mut Simulation) {
        let targets = sim.running_members();
        for id in self.requests.idle_clients(IDS, sim.time_us) {
            let Some(at) = pick(&mut sim.streams.clients, &targets) else { return };
            if self.processes[id].producer.is_fenced {
                self.processes[id].producer = producer(id);
                self.processes[id].has_survived = false;
            }
            let has_survived = self.processes[id].has_survived;
            let (producer, mut context) = self.client(sim, id);
            match producer.request(&mut context) {
                Some((Request::Transact { change: TransactionChange::Init { .. }, .. }, _))
                    if has_survived =>
                {
                    producer.is_fenced = true
                }
                Some((request, true)) => self.requests.send(sim, id, at, request),
                Some((request, false)) => _ = sim.send_request(at, request, TIMEOUT_MS),
                None => {}
            }
        }
    }

    pub fn handle_result(&mut self, sim: &mut Simulation, request: RequestId, result: Result<Answer, Error>) {
        let Some((id, _)) = self.requests.remove(request) else { return };
        let has_survived = self.processes[id].has_survived;
        let (producer, mut context) = self.client(sim, id);
        // It cannot know which of its records are lost.
        let goes_on = matches!(
            result,
            Ok(Answer::Transaction(_) | Answer::Done | Answer::Published { duplicate: false, .. })
        );
        check!("a restore fences all producers", !has_survived || !goes_on, "{producer:?} got {result:?}");
        match result {
            Err(error) if has_survived && !error.is_transient() => producer.is_fenced = true,
            result => producer.handle_result(&mut context, result),
        }
    }

    /// Checks a restore point without open transactions.
    pub fn check_whole(&self, restored: &RestoredCluster) {
        let records = |partition| restored.records((self.topic.id, partition));
        let numbers =
            |partition| records(partition).into_iter().flatten().map(|(_, (_, record))| number_of(record));
        let present: BTreeSet<_> = (0..=HELD_PARTITION).flat_map(numbers).collect();
        let held: BTreeSet<_> = numbers(HELD_PARTITION).collect();
        let is_compacted =
            restored.meta.annotations(self.topic.id).contains_key(hcube_core::setting_names::COMPACTED);
        for (number, transaction) in self.ledger.transactions.iter().enumerate() {
            if !present.contains(&number)
                && (number < self.durable_from || transaction.reported != Some(true))
            {
                continue;
            }
            check!(
                WHOLE,
                transaction.may_commit && transaction.reported != Some(false),
                "{transaction:?} was not committed"
            );
            let has_all = transaction.records.iter().all(|(partition, offset, record)| {
                records(*partition).and_then(|all| all.get(offset)).is_some_and(|(_, found)| found == record)
            });
            check!(
                WHOLE,
                is_compacted || (has_all && transaction.has_held == held.contains(&number)),
                "{transaction:?} is torn"
            );
        }
    }
}

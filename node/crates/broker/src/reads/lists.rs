//! The memory of the answers that list the state of a slot. A small request can have a large one.

use hcube_protocol::Action;
use hcube_protocol::frame::{ForwardedResponse, Frame};
use hcube_protocol::request::{Answer, Reply, Request};
use hcube_protocol::slot::{OpenTransaction, ProducerView, SlotStateMachine, TransactionalIdState};
use hcube_protocol::transaction::{TransactionQuery, TransactionalId};

/// Beyond this many bytes of lists in one turn, large ones wait. Their receivers can only count them after the turn.
const TURN_BYTES_MAX: usize = 8 << 20;
const SMALL_BYTES: usize = 4 << 10;

/// The approximate memory of an answer that is a list, or 0.
pub fn list_bytes(answer: &Answer) -> usize {
    match answer {
        Answer::TransactionalIds(ids) => ids.iter().map(|(id, state)| id_bytes(id, state)).sum(),
        Answer::OpenTransactions { open, producers } => open_bytes(open) + size_of_val(&producers[..]),
        Answer::OpenRuns(runs) => size_of_val(&runs[..]),
        _ => 0,
    }
}

fn id_bytes(id: &TransactionalId, state: &TransactionalIdState) -> usize {
    2 * state.state_bytes(id)
}

fn open_bytes(open: &[OpenTransaction]) -> usize {
    open.iter().map(OpenTransaction::state_bytes).sum()
}

/// Whether a request has to wait for a later turn than the one with these actions.
pub(crate) fn must_wait(request: &Request, slot: &SlotStateMachine, actions: &[Action]) -> bool {
    let mut listed = actions.iter().filter_map(|action| match action {
        Action::Reply { reply: Reply { result, .. }, .. }
        | Action::Send { frame: Frame::Response(ForwardedResponse { result, .. }), .. } => {
            result.as_ref().ok().map(list_bytes)
        }
        _ => None,
    });
    is_large(request, slot) && listed.try_fold(TURN_BYTES_MAX, usize::checked_sub).is_none()
}

fn is_large(request: &Request, slot: &SlotStateMachine) -> bool {
    let ids = slot.transactional_ids();
    match request {
        Request::ListTransactions { .. } | Request::OpenRuns { .. } => slot.state_bytes() > SMALL_BYTES,
        Request::QueryTransaction { id, query: TransactionQuery::Describe } => {
            ids.get(id).is_some_and(|state| id_bytes(id, state) > SMALL_BYTES)
        }
        Request::OpenTransactions { topic, partition, has_producers } => {
            slot.partition((topic.id, *partition)).is_some_and(|state| {
                let producers = if *has_producers { state.producers_count() } else { 0 };
                open_bytes(state.open_transactions()) + producers * size_of::<ProducerView>() > SMALL_BYTES
            })
        }
        _ => false,
    }
}

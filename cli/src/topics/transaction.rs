//! `hcube transaction`.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use hcube_api::Code;
use hcube_api::topics::TopicDetails;
use hcube_api::transactions::{TransactionList, TransactionPhase, TransactionSummary};
use hcube_cli_common::exit::ExitError;
use hcube_cli_common::output::{Output, Table, counted, grouped, message_count, one_line};
use hcube_client::{Client, Error, Name};
use tokio::time::timeout;

use super::owners::OwnNames;
use super::transfer::groups::some_names;
use crate::args::TransactionSubcommand;
use crate::rough_time::about;

/// Topics that are described at the same time.
const CONCURRENCY: usize = 16;
const HINT_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the command.
pub async fn run(command: TransactionSubcommand, client: &Client, output: &Output) -> anyhow::Result<()> {
    if let TransactionSubcommand::Abort { mut id, owner } = command {
        if let Some(owner) = owner {
            id = OwnNames::read(client).await?.of_owner(&owner, &id)?;
        }
        return abort(&id, client, output).await;
    }
    let list = list(client).await?;
    if !list.silent_slots.is_empty() {
        output.info(format_args!("{}; check `hcube cluster status`", silence_text(&list)));
    }
    let names = OwnNames::for_list(client, list.transactions.iter().map(|one| &*one.id)).await?;
    output.document(&list, |list| table(list, &names))
}

async fn abort(id: &str, client: &Client, output: &Output) -> anyhow::Result<()> {
    if !client.abort_transaction(id).await? {
        return Err(ExitError::not_found(format!(
            "{} has no open transaction; see `hcube transaction list`, and add --owner if it names one",
            one_line(id)
        ))
        .into());
    }
    output.info(format_args!("the transaction of {} is aborted", one_line(id)));
    if output.is_json() { output.json(&serde_json::json!({ "aborted": id })) } else { Ok(()) }
}

/// Names the messages of these topics that readers cannot receive yet. It is only a hint, so errors are ignored.
pub async fn report_waiting<'t>(
    client: &Client,
    topics: impl IntoIterator<Item = &'t Name>,
    output: &Output,
) {
    let report = async {
        let described = stream::iter(topics).map(|topic| client.topic_details(topic)).buffered(CONCURRENCY);
        let mut described = std::pin::pin!(described);
        while let Some(Ok(details)) = described.next().await {
            report_waiting_in(client, &details, output).await;
        }
    };
    let _late = timeout(HINT_TIMEOUT, report).await;
}

/// Like [`report_waiting`], for a topic that is described already.
pub async fn report_waiting_in(client: &Client, details: &TopicDetails, output: &Output) {
    let topic = &details.topic.name;
    let counts = match (details.open_messages(), details.waiting_messages()) {
        (0, 0) => return,
        (open, 0) => format!("{} in", message_count(open)),
        (0, waiting) => format!("{} waiting behind", message_count(waiting)),
        (open, waiting) => format!("{} waiting behind {} in", message_count(waiting), grouped(open)),
    };
    let all = list(client).await.unwrap_or_default().transactions;
    let ids: Vec<_> =
        all.iter().filter(|it| it.topics.iter().any(|it| it.topic == *topic)).map(|it| &it.id).collect();
    let transactions = match ids.len() {
        0 => "an open transaction".to_owned(),
        1 => format!("the open transaction {}", some_names(&ids)),
        _ => format!("the open transactions {}", some_names(&ids)),
    };
    output.info(format_args!("{topic}: {counts} {transactions}; see `hcube transaction list`"));
}

/// Returns the transactions that have not ended. Peers of earlier versions have none.
pub async fn list(client: &Client) -> Result<TransactionList, Error> {
    match client.transactions().await {
        Err(error) if error.code() == Some(Code::NotFound) => Ok(TransactionList::default()),
        listed => listed,
    }
}

pub fn silence_text(list: &TransactionList) -> String {
    let slots = counted(list.silent_slots.len() as u64, "slot");
    format!("the transactions of {slots} are unknown, because no leader has responded")
}

pub fn topics_text(transaction: &TransactionSummary) -> String {
    some_names(&transaction.topics.iter().map(|it| it.topic.as_str()).collect::<Vec<_>>())
}

pub fn phase_text(phase: TransactionPhase) -> &'static str {
    match phase {
        TransactionPhase::Open => "open",
        TransactionPhase::Committing => "committing",
        TransactionPhase::Aborting => "aborting",
        _ => "ending",
    }
}

fn table(list: &TransactionList, names: &OwnNames) -> Table {
    let mut table = Table::new(["transactional id", "state", "age", "timeout", "topics"]);
    let (ids, owners) = names.columns(list.transactions.iter().map(|one| &*one.id));
    for (transaction, id) in list.transactions.iter().zip(ids) {
        table.row([
            id,
            phase_text(transaction.phase).to_owned(),
            about(transaction.age_ms / 1000),
            about(u64::from(transaction.timeout_ms) / 1000),
            topics_text(transaction),
        ]);
    }
    table.optional_column("owner", owners);
    table
}

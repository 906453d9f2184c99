//! `hcube transaction`.

use hcube_api::Code;
use hcube_api::transactions::{TransactionList, TransactionPhase, TransactionSummary};
use hcube_cli_common::output::{Output, Table, counted, one_line};
use hcube_client::{Client, Error};

use crate::args::TransactionSubcommand;
use crate::rough_time::about;
use crate::transfer::groups::some_names;

/// Runs the command.
pub async fn run(command: TransactionSubcommand, client: &Client, output: &Output) -> anyhow::Result<()> {
    let TransactionSubcommand::List = command;
    let list = list(client).await?;
    if !list.silent_slots.is_empty() {
        output.info(format_args!("{}; check `hcube cluster status`", silence_text(&list)));
    }
    output.document(&list, table)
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

fn table(list: &TransactionList) -> Table {
    let mut table = Table::new(["transactional id", "state", "age", "timeout", "topics"]);
    for transaction in &list.transactions {
        table.row([
            one_line(&transaction.id).into_owned(),
            phase_text(transaction.phase).to_owned(),
            about(transaction.age_ms / 1000),
            about(u64::from(transaction.timeout_ms) / 1000),
            topics_text(transaction),
        ]);
    }
    table
}

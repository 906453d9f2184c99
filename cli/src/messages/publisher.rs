//! `hcube publisher`.

use hcube_cli_common::output::{Output, Table};
use hcube_client::Client;

use crate::args::PublisherCommand;

/// Runs the command.
pub async fn run(command: PublisherCommand, client: &Client, output: &Output) -> anyhow::Result<()> {
    let name = match command {
        PublisherCommand::Register { name } => name,
        PublisherCommand::Remove { name } => return Ok(client.remove_publisher(&name).await?),
    };
    let publisher = client.register_publisher(name.as_ref()).await?;
    output.document(&publisher, |publisher| {
        let mut table = Table::new(["publisher", "producer id", "epoch"]);
        let name = publisher.name.as_ref().map_or_else(|| "(anonymous)".to_owned(), ToString::to_string);
        table.row([name, publisher.producer_id.to_string(), publisher.epoch.to_string()]);
        table
    })
}

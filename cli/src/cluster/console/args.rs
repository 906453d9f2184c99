//! Arguments of `hcube console`.

use std::str::FromStr;

use clap::Args;
use hcube_client::Name;

/// Arguments of `hcube console`.
#[derive(Debug, Clone, Args)]
pub struct ConsoleArgs {
    /// What to show: a topic, one of its partitions, or a message [default: the hypercube]
    #[arg(value_name = "TOPIC[/PARTITION/OFFSET]")]
    pub view: Option<ConsoleView>,
}

/// A view of the console.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleView {
    topic: Name,
    partition: Option<u16>,
    offset: Option<u64>,
}

impl FromStr for ConsoleView {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.split('/');
        let topic: Name = parts.next().unwrap_or_default().parse().map_err(|error| format!("{error}"))?;
        let invalid = || format!("{text:?} is no message: write TOPIC/PARTITION/OFFSET, such as orders/0/17");
        let partition = parts.next().map(str::parse::<u16>).transpose().map_err(|_| invalid())?;
        let offset = parts.next().map(str::parse::<u64>).transpose().map_err(|_| invalid())?;
        if parts.next().is_some() { Err(invalid()) } else { Ok(Self { topic, partition, offset }) }
    }
}

impl ConsoleView {
    /// The part of the address after the page.
    pub fn fragment(&self) -> String {
        let Self { topic, partition, offset } = self;
        match (partition, offset) {
            (Some(partition), Some(offset)) => format!("#/topics/{topic}/{partition}/{offset}"),
            (Some(partition), None) => format!("#/topics/{topic}?partition={partition}"),
            _ => format!("#/topics/{topic}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_partitions_and_messages_have_addresses() {
        let fragment = |text: &str| text.parse::<ConsoleView>().map(|view| view.fragment());
        assert_eq!(fragment("quakes").unwrap(), "#/topics/quakes");
        assert_eq!(fragment("quakes/3").unwrap(), "#/topics/quakes?partition=3");
        assert_eq!(fragment("quakes/0/1234").unwrap(), "#/topics/quakes/0/1234");
        for wrong in ["", "a b", "quakes/x", "quakes/0/-1", "quakes/0/1/2", "quakes/"] {
            assert!(fragment(wrong).is_err(), "{wrong}");
        }
    }
}

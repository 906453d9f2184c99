//! The event feed of the demo.

use hcube_api::messages::{ParsedMessage, PublishLimits, parse_lines};

/// Earthquakes of one week, reported by the USGS (see `demo/README.md`).
const FEED: &str = include_str!("../../../../../demo/earthquakes.ndjson");

/// The events in chronological order.
pub fn events() -> Vec<ParsedMessage> {
    parse_lines(FEED.as_bytes(), PublishLimits::default()).expect("the embedded feed is valid")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn events_are_unique_and_have_keys() {
        let events = events();
        assert_eq!(events.len(), 1707);
        assert!(events.iter().all(|event| event.record.key.is_some()));
        let values: BTreeSet<_> = events.iter().map(|event| event.record.value.clone()).collect();
        assert_eq!(values.len(), events.len());
    }
}

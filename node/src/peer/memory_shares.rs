//! How a peer divides the memory that it may use. Each buffer also has a maximum, which is its default in the configuration.

/// Shares are fractions with this denominator.
const WHOLE: usize = 128;

#[derive(Debug, Clone, Copy)]
pub(crate) struct MemoryShare(usize);

impl MemoryShare {
    pub fn of(self, memory: usize) -> usize {
        memory / WHOLE * self.0
    }

    /// The size of this share if another one has these bytes.
    pub fn beside(self, other: Self, bytes: usize) -> usize {
        (bytes / other.0).saturating_mul(self.0)
    }
}

macro_rules! shares {
    ($($name:ident = $share:literal, $purpose:literal;)*) => {
        $(pub(crate) const $name: MemoryShare = MemoryShare($share);)*
        #[cfg(test)]
        const ALL: &[(MemoryShare, &str)] = &[$(($name, $purpose)),*];
    };
}

shares! {
    CONNECTIONS = 8, "connections";
    BODIES = 8, "requests of clients";
    WORK = 8, "messages that are parsed";
    CORE_REQUESTS = 8, "requests that wait for a leader or a commit";
    RESPONSES = 8, "responses";
    READS = 12, "batches that were read from the disk";
    SUBSCRIPTIONS = 8, "subscriptions";
    CHUNKS = 8, "messages that subscriptions send";
    FEEDS = 4, "reads that subscriptions share";
    READ_CACHE = 4, "recent reads, and reads ahead";
    FETCH_SESSIONS = 1, "fetch sessions of Kafka consumers";
    KAFKA_GROUPS = 16, "Kafka's groups";
    KEY_INDEXES = 16, "indexes for reads by key";
    KEY_MAP = 4, "the keys of a compaction";
    LINK = 8, "the queue to a slow peer";
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMORY: usize = 512 << 20;

    #[test]
    fn the_shares_fit_together_and_are_documented() {
        let rest = MemoryShare(WHOLE.saturating_sub(ALL.iter().map(|(share, _)| share.0).sum()));
        assert!(rest.of(MEMORY) >= MEMORY / 20, "a new share must take its memory from another one");
        let rest = [(rest, "the program, the metadata and the state of slots")];
        let rows = ALL
            .iter()
            .chain(&rest)
            .map(|(share, purpose)| format!("| {purpose} | {} |\n", share.of(MEMORY) >> 20));
        let table: String = rows.collect();
        assert!(
            std::fs::read_to_string("../docs/internals/limits.md").unwrap().contains(&table),
            "docs/internals/limits.md lacks\n{table}"
        );
    }
}

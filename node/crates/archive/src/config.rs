//! Sizes and times that only tests change.

/// Settings of an archiver or a job.
#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// The newest feature level that this version supports.
    pub feature_level: u32,
    /// Size at which an object is closed. An upload fills four at a time.
    pub object_bytes: usize,
    /// Size at which an extent is closed.
    pub extent_bytes: u32,
    /// With more changes of extents in its manifest, a slot gets a new index.
    pub changes_max: usize,
    /// With tiering, this many extents leave the memory as one page.
    pub page_extents: usize,
    /// Running time after which a slot is repacked.
    pub repack_ms: u64,
    /// Running time after which any deleted record is a reason to write its neighbours again.
    pub erase_ms: u64,
    /// An upload may take the interval, but at least this long.
    pub upload_ms_min: u64,
    /// Running time in which the scrub reads all slots once, unless they are too large for that.
    pub scrub_ms: u64,
    /// Memory for downloaded records. Downloads in progress take as much again, and indexes half of it.
    pub cache_bytes: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            feature_level: hcube_core::feature::NEWEST,
            object_bytes: 8 << 20,
            extent_bytes: 4 << 20,
            changes_max: 1_024,
            page_extents: 128,
            repack_ms: 3_600_000,
            erase_ms: 7 * 86_400_000,
            upload_ms_min: 10_000,
            scrub_ms: 7 * 86_400_000,
            cache_bytes: 32 << 20,
        }
    }
}

impl Config {
    /// Whether rows of this size are worth a request of their own.
    pub(crate) fn is_large(&self, bytes: u64) -> bool {
        bytes >= u64::from(self.extent_bytes / 4)
    }
}

//! What a slot knows of lost entries until it resumes.

use std::collections::{BTreeMap, BTreeSet};

use hcube_core::ids::ProducerId;
use serde::{Deserialize, Serialize};

use crate::PartitionId;
use crate::command::LostEntries;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenLoss {
    pub(super) lost: LostEntries,
    /// The partitions in which a later publish has shown how many offsets were lost.
    pub(super) continued: BTreeSet<PartitionId>,
    /// The producers whose batches may belong to a transaction whose beginning is lost, and whether they certainly do.
    pub(super) unowned: BTreeMap<(PartitionId, ProducerId), bool>,
}

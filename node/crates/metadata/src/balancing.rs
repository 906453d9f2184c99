//! The replicated part of balancing by [load](crate::load): whether it is on, and its last moves.

use std::collections::VecDeque;

use hcube_core::codec::{DecodeError, Reader, Writer};
use hcube_core::ids::{Slot, Vertex};
use serde::{Deserialize, Serialize};

/// What a peer has too much of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoadKind {
    /// The publishes that it leads, measured as [`Traffic::load`](hcube_core::load::Traffic::load). Leaders move.
    Publishes,
    /// Used space on its disk, measured in thousandths. Replicas move.
    Disk,
}

/// The leader or a replica of a slot changes its peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadStep {
    /// The slot.
    pub slot: Slot,
    /// The peer that has it.
    pub from: Vertex,
    /// The peer that gets it.
    pub to: Vertex,
}

/// Steps that relieve a peer. Every peer gets as many slots as it gives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadMove {
    /// What the peer has too much of.
    pub kind: LoadKind,
    /// The peer.
    pub vertex: Vertex,
    /// Each with another slot.
    pub steps: Vec<LoadStep>,
    /// How much the peer had.
    pub before: u64,
    /// How much it is expected to have afterwards.
    pub after: u64,
    /// How much the peers had on average.
    pub mean: u64,
    /// When the move was decided, in milliseconds since 1970.
    pub time_ms: u64,
}

/// Only the default exists below [`feature::BALANCING`](hcube_core::feature::BALANCING).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct BalancingState {
    /// Whether an administrator has turned balancing by load off.
    pub is_off: bool,
    /// Number of all moves so far.
    pub count: u64,
    /// The last moves, oldest first.
    pub moves: VecDeque<LoadMove>,
}

impl BalancingState {
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.flag(self.is_off);
        out.u64(self.count);
        out.list(self.moves.iter(), |out, change| change.write(out));
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        Ok(Self {
            is_off: reader.flag("balancing")?,
            count: reader.u64("number of moves")?,
            moves: reader.list("moves", LoadMove::read)?.into(),
        })
    }
}

impl LoadMove {
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.flag(self.kind == LoadKind::Disk);
        out.u16(self.vertex.0);
        out.list(self.steps.iter(), |out, step| {
            [step.slot.0, step.from.0, step.to.0].into_iter().for_each(|n| out.u16(n))
        });
        [self.before, self.after, self.mean, self.time_ms].into_iter().for_each(|number| out.u64(number));
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self, DecodeError> {
        let step = |reader: &mut Reader| {
            Ok(LoadStep {
                slot: Slot(reader.u16("slot")?),
                from: Vertex(reader.u16("from")?),
                to: Vertex(reader.u16("to")?),
            })
        };
        Ok(Self {
            kind: if reader.flag("kind of load")? { LoadKind::Disk } else { LoadKind::Publishes },
            vertex: Vertex(reader.u16("vertex")?),
            steps: reader.list("steps", step)?,
            before: reader.u64("load before")?,
            after: reader.u64("load after")?,
            mean: reader.u64("mean load")?,
            time_ms: reader.u64("time")?,
        })
    }
}

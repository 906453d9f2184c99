//! Empty objects beside the checkpoints. Each listing of the chain's end has them, and older versions ignore them.

use bytes::Bytes;
use hcube_core::ids::ShardId;

use crate::checkpoint::CHECKPOINTS;
use crate::manifest::ObjectId;
use crate::store::ArchiveBucket;
use crate::tasks::Result;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ChainNote {
    /// The hypercube has disabled its archive after this checkpoint, so a takeover need not wait for it.
    Closed(u64),
    /// `verify` asks the hypercube to replace an object.
    Damaged(ShardId, ObjectId),
}

impl ChainNote {
    pub fn key(self) -> String {
        match self {
            Self::Closed(number) => format!("{CHECKPOINTS}closed-{number}"),
            Self::Damaged(shard, ObjectId { number, random }) => {
                format!("{CHECKPOINTS}damaged-{shard}-{number}-{random:016x}")
            }
        }
    }

    pub fn parse(key: &str) -> Option<Self> {
        let note = match key.strip_prefix(CHECKPOINTS)?.split('-').collect::<Vec<_>>()[..] {
            ["closed", number] => Self::Closed(number.parse().ok()?),
            ["damaged", shard, number, random] => Self::Damaged(
                ShardId(shard.parse().ok()?),
                ObjectId { number: number.parse().ok()?, random: u64::from_str_radix(random, 16).ok()? },
            ),
            _ => return None,
        };
        (note.key() == key).then_some(note)
    }

    pub async fn write(self, bucket: &ArchiveBucket) -> Result<()> {
        bucket.create(&self.key(), &Bytes::new()).await.map(drop)
    }
}

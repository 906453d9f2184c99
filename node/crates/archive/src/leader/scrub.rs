//! Slowly reads all records of the archive, one shard after the other: those of the last checkpoint, and of a random older one.

use std::collections::BTreeSet;

use futures_util::TryStreamExt as _;
use hcube_core::failpoints::{self, Failpoint};
use hcube_core::ids::ShardId;

use super::findings::{StoreFindings, is_offered};
use super::presence::{check_manifest, listed};
use crate::catalog::ShardCatalog;
use crate::chain;
use crate::checkpoint::Checkpoint;
use crate::pages::{PageWalk, check_twins};
use crate::rows::read_extents;
use crate::store::{ArchiveBucket, split_damage};
use crate::tasks::Result;

const BYTES_PER_MS: u64 = 8_000;
/// The longest wait before it looks at the running time again.
const PAUSE_MS_MAX: u64 = 600_000;

pub(super) async fn run(bucket: &ArchiveBucket, findings: &StoreFindings) {
    let io = &bucket.io;
    let shards = u32::from(io.meta().slots) + 1;
    let shard_ms = io.config.scrub_ms / u64::from(shards);
    while !failpoints::is_enabled(Failpoint::ArchiveNotScrubbed) {
        io.sleep(shard_ms.min(PAUSE_MS_MAX)).await;
        let state = io.meta().archive.clone();
        // There is no readable checkpoint yet.
        let Ok(last) = Checkpoint::last_of(&state) else { continue };
        let before = findings.scrubbed.get().or(last.scrubbed);
        let (shard, since_ms) =
            before.map_or((ShardId::META, 0), |(shard, ms)| (ShardId((shard.0 + 1) % shards), ms));
        if state.summary.number == 0 || last.running_ms < since_ms + shard_ms {
            continue;
        }
        let began_ms = last.running_ms;
        if let Err(problem) = scrub(bucket, shard, last, findings).await {
            io.warn(format!("cannot scrub the archive: {problem}"));
            continue;
        }
        while !findings.is_repaired() {
            io.next_turn().await;
        }
        findings.scrubbed.set(Some((shard, began_ms)));
    }
}

async fn scrub(
    bucket: &ArchiveBucket,
    shard: ShardId,
    last: Checkpoint,
    findings: &StoreFindings,
) -> Result<()> {
    let io = &bucket.io;
    let oldest = last.oldest_intact().map(|oldest| oldest.number).filter(|oldest| *oldest < last.number);
    let older = oldest.map(|oldest| oldest + io.random() % (last.number - oldest));
    let mut checkpoints = vec![last];
    if let Some(number) = older {
        match split_damage(chain::read(bucket, number).await)? {
            Ok(found) => checkpoints.extend(found.is_complete().then_some(found)),
            Err(damage) if is_offered(io, number)? => findings.add(shard, None, damage),
            Err(_) => {}
        }
    }
    let listed = listed(bucket, shard).await?;
    // Of the extents in a manifest. A page stands for all below it.
    let mut read = BTreeSet::new();
    for checkpoint in checkpoints {
        // The checkpoint lacks this shard.
        let Some(entry) = checkpoint.shards.get(&shard) else { continue };
        let (found, catalog) = check_manifest(bucket, shard, entry.manifest, &listed).await?;
        let known: BTreeSet<_> = found.keys().copied().collect();
        findings.add_found(bucket, shard, checkpoint.number, found).await?;
        let top =
            catalog.iter().flat_map(ShardCatalog::extents).filter(|(_, extent)| read.insert(extent.part));
        let mut walk = PageWalk::new(bucket, shard, top.collect());
        while let Some(mut rows) = walk.next().await? {
            rows.retain(|(_, extent)| !known.contains(&extent.part.object));
            findings
                .add_found(bucket, shard, checkpoint.number, check_twins(bucket, shard, &rows).await?)
                .await?;
            rows.retain(|(_, extent)| !extent.is_page());
            let mut windows = read_extents(bucket, shard, &rows, 1);
            while let Some(window) = windows.try_next().await? {
                let bytes: u64 = window.iter().map(|read| u64::from(read.entry.1.part.bytes)).sum();
                let found =
                    window.into_iter().filter_map(|read| Some((read.entry.1.part.object, read.damage?)));
                findings.add_found(bucket, shard, checkpoint.number, found.collect()).await?;
                io.sleep(bytes / BYTES_PER_MS).await;
            }
        }
    }
    Ok(())
}

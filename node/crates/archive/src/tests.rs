//! Formats, bad input and repacking, with archives that are written without a peer. The simulator tests the rounds.

mod fixture;
mod holes;
mod pages;

use bytes::Bytes;
use hcube_core::ids::{ClusterId, NodeId};
use hcube_log::disk::faulty::FaultyDisk;
use hcube_metadata::archive::{ArchiveCause, ArchiveChange, ArchiveSettings, ArchiveSummary};
use hcube_metadata::{Meta, MetaCommand};

use self::fixture::{SLOT, TestArchive, founder, location};
use crate::catalog::ShardCatalog;
use crate::head::ChainHead;
use crate::notes::ChainNote;
use crate::tasks::Result;
use crate::{Checkpoint, Config, RestoreMode, RestoreOrder, RestorePlan, jobs};

/// The objects of feature level 4. Never change them after a release.
const GOLDEN: &str = include_str!("tests/level-4.txt");
/// Commands of the metadata, and its snapshot after them.
const GOLDEN_METADATA: &str = include_str!("tests/level-4-metadata.txt");

const TAKEOVER_ID: u64 = 13_757_245_211_066_428_519;

fn hex_line(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>() + "\n"
}

fn cause<T>(result: Result<T>) -> Option<ArchiveCause> {
    result.err().map(|problem| problem.cause)
}

fn order(cluster: u128, at_ms: Option<u64>, mode: RestoreMode) -> RestoreOrder {
    RestoreOrder {
        cluster: ClusterId(cluster),
        at_ms,
        mode,
        pinned: None,
        skips_wait: false,
        accepts_loss: false,
        local_retention_ms: None,
    }
}

fn reading(topics: &[&str]) -> RestoreMode {
    RestoreMode::ReadOnly {
        location: location(),
        topics: topics.iter().map(|name| name.parse().unwrap()).collect(),
    }
}

fn taking_over() -> RestoreMode {
    RestoreMode::Takeover(ArchiveSettings::new(location()))
}

fn read_only(archive: &mut TestArchive, at_ms: Option<u64>, topics: &[&str]) -> Result<RestorePlan> {
    archive.run(jobs::plan(archive.config, order(2, at_ms, reading(topics)), 1))
}

/// Also writes the first checkpoint, as the new hypercube would.
fn take_over(archive: &mut TestArchive, cluster: u128, at_ms: Option<u64>) -> Result<RestorePlan> {
    let plan = archive.run(jobs::plan(archive.config, order(cluster, at_ms, taking_over()), 1))?;
    let draft = Checkpoint::last_of(&plan.genesis(vec![founder()], 1).unwrap().archive)?;
    let first = draft.finish_draft(TAKEOVER_ID, archive.now_ms);
    archive.objects.insert(Checkpoint::key(first.number), first.encode());
    Ok(plan)
}

fn download(archive: &mut TestArchive, plan: &RestorePlan, disk: &FaultyDisk) -> Result<Vec<hcube_log::Op>> {
    let genesis = plan.genesis(vec![founder()], 1).unwrap();
    archive.run(jobs::download(archive.config, genesis, NodeId(1), disk.clone()))
}

fn restore(archive: &mut TestArchive, topics: &[&str], disk: &FaultyDisk) -> Result<String> {
    let plan = read_only(archive, None, topics)?;
    download(archive, &plan, disk).map(|ops| format!("{ops:?}"))
}

/// With an index, and with changes since then.
fn small() -> TestArchive {
    let mut archive = TestArchive::new(Config { changes_max: 3, ..Config::default() });
    (0..3).for_each(|_| archive.round(2));
    archive
}

#[test]
fn objects_keep_their_bytes() {
    let text = |key: &str, bytes: &Bytes| match Checkpoint::number_of(key) {
        Some(_) => String::from_utf8(bytes.to_vec()).unwrap(),
        None => hex_line(bytes),
    };
    let mut archive = small();
    take_over(&mut archive, 2, Some(90_000)).unwrap();
    let found: String =
        archive.objects.iter().map(|(key, bytes)| format!("{key} {}", text(key, bytes))).collect();
    assert!(found == GOLDEN, "the objects are now:\n{found}");
    let verified = archive.run(jobs::verify(archive.config, location(), None)).unwrap();
    assert_eq!((verified.partitions, verified.messages, verified.damaged), (2, 5, Vec::new()));
}

#[test]
fn the_state_in_the_metadata_keeps_its_bytes() {
    let mut meta = read_only(&mut small(), Some(60_000), &[]).unwrap().genesis(vec![founder()], 1).unwrap();
    let settings = ArchiveSettings::new(location());
    let changes = [
        ArchiveChange::Disable,
        ArchiveChange::Resume,
        ArchiveChange::Begin { version: 2, settings: settings.clone(), number: 1, checkpoint: "a".into() },
        ArchiveChange::Configure { version: 3, settings },
        ArchiveChange::Commit { version: 4, checkpoint: "b".into(), failure: None },
        ArchiveChange::Request,
        ArchiveChange::Confirm {
            version: 5,
            summary: ArchiveSummary { number: 2, bytes: 3, ..Default::default() },
        },
        ArchiveChange::Fail { version: 6, failure: ArchiveCause::Fenced.with("c") },
        ArchiveChange::Damage { version: 7, shards: [SLOT].into(), damage: ArchiveCause::Damaged.with("d") },
    ];
    let mut found = String::new();
    for change in changes {
        let bytes = MetaCommand::Archive(change).encode();
        found += &hex_line(&bytes);
        meta.apply(MetaCommand::decode(bytes).unwrap()).unwrap();
    }
    found += &hex_line(&meta.encode());
    assert!(found == GOLDEN_METADATA, "the metadata is now:\n{found}");
    assert_eq!(Meta::decode(meta.encode()).unwrap(), meta);
    let stale = ArchiveChange::Commit { version: 7, checkpoint: Bytes::new(), failure: None };
    assert!(meta.apply(MetaCommand::Archive(stale)).is_err());
}

#[test]
fn a_damaged_object_is_named_and_never_restored() {
    let mut archive = small();
    let whole = restore(&mut archive, &[], &FaultyDisk::new()).unwrap();
    let mut failures = 0;
    for (key, bytes) in archive.objects.clone() {
        for at in (0..bytes.len()).step_by(13) {
            let mut flipped = bytes.to_vec();
            flipped[at] ^= 1;
            for wrong in [flipped.into(), bytes.slice(..at)] {
                archive.objects.insert(key.clone(), wrong);
                let verified = archive.run(jobs::verify(archive.config, location(), None));
                archive.objects.retain(|key, _| ChainNote::parse(key).is_none());
                let restored = restore(&mut archive, &[], &FaultyDisk::new());
                assert_eq!(verified.is_ok_and(|found| found.damaged.is_empty()), restored.is_ok());
                failures += u32::from(restored.is_err());
                match restored {
                    Ok(restored) => assert_eq!(restored, whole),
                    Err(problem) => {
                        assert!(problem.cause == ArchiveCause::Damaged && problem.detail.contains(&key))
                    }
                }
            }
        }
        archive.objects.insert(key, bytes);
    }
    assert!(failures > 100, "{failures}");
}

#[test]
fn a_time_chooses_the_last_point_before_it() {
    let mut archive = TestArchive::new(Config::default());
    assert_eq!(cause(read_only(&mut archive, None, &[])), Some(ArchiveCause::NoRestorePoint));
    (0..9).for_each(|_| archive.round(100));
    for number in 1..=9 {
        for at_ms in [30_000 * number, 30_000 * number + 29_999] {
            assert_eq!(read_only(&mut archive, Some(at_ms), &[]).unwrap().point.number, number);
        }
    }
    assert_eq!(cause(read_only(&mut archive, Some(29_999), &[])), Some(ArchiveCause::NoRestorePoint));
    assert_eq!(cause(read_only(&mut archive, Some(u64::MAX), &[])), Some(ArchiveCause::Invalid));
}

#[test]
fn a_damaged_checkpoint_is_only_skipped_on_request() {
    let mut archive = small();
    archive.objects.insert(Checkpoint::key(3), Bytes::new());
    let listing = archive.run(jobs::list(archive.config, location(), 10)).unwrap();
    assert_eq!((listing.points.len(), listing.damaged.len()), (2, 1));
    assert_eq!(cause(take_over(&mut archive, 2, None)), Some(ArchiveCause::Damaged));
    assert_eq!(cause(take_over(&mut archive, 2, Some(95_000))), Some(ArchiveCause::Damaged));
    let plan = take_over(&mut archive, 2, Some(60_000)).unwrap();
    assert_eq!((plan.point.number, plan.pin), (2, 3));
}

#[test]
fn only_the_chosen_topics_are_downloaded() {
    let mut archive = small();
    let genesis = read_only(&mut archive, None, &["short"]).unwrap().genesis(vec![founder()], 1).unwrap();
    assert_eq!((genesis.topic_count(), &genesis.archive.settings), (1, &None));
    let [one, all] = [&["short"][..], &[]].map(|topics| {
        restore(&mut archive, topics, &FaultyDisk::new()).unwrap();
        assert_eq!(archive.progress.done_bytes, archive.progress.total_bytes);
        archive.progress.done_bytes
    });
    assert_eq!(5 * one, 2 * all);
    assert_eq!(cause(read_only(&mut archive, None, &["other"])), Some(ArchiveCause::Invalid));
}

#[test]
fn a_full_disk_ends_a_restore() {
    let disk = FaultyDisk::new();
    disk.set_capacity(Some(10));
    assert_eq!(cause(restore(&mut small(), &[], &disk)), Some(ArchiveCause::Disk));
}

#[test]
fn a_takeover_is_refused_while_checkpoints_appear() {
    let mut archive = small();
    archive.next_round_ms = Some(archive.now_ms + 80_000);
    assert_eq!(cause(take_over(&mut archive, 2, None)), Some(ArchiveCause::StillWritten));
    assert_eq!(take_over(&mut archive, 2, None).unwrap().point.number, 4);
}

#[test]
fn a_takeover_waits_unless_the_old_hypercube_is_known_to_be_gone() {
    let waited_ms = |note: Option<ChainNote>, skips_wait| {
        let mut archive = small();
        archive.objects.extend(note.map(|note| (note.key(), Bytes::new())));
        let began_ms = archive.now_ms;
        archive
            .run(jobs::plan(archive.config, RestoreOrder { skips_wait, ..order(2, None, taking_over()) }, 1))
            .unwrap();
        archive.now_ms - began_ms
    };
    let cases = [
        (None, false),
        (None, true),
        (Some(ChainNote::Closed(3)), false),
        (Some(ChainNote::Closed(2)), false),
    ];
    assert_eq!(cases.map(|(note, skips_wait)| waited_ms(note, skips_wait)), [90_000, 0, 0, 90_000]);
}

#[test]
fn a_restore_writes_nothing_and_notices_an_old_hypercube_that_has_continued() {
    let mut archive = small();
    let before = archive.objects.clone();
    let plan = archive.run(jobs::plan(archive.config, order(2, Some(30_000), taking_over()), 1)).unwrap();
    download(&mut archive, &plan, &FaultyDisk::new()).unwrap();
    assert_eq!(archive.objects, before);
    let genesis = plan.genesis(vec![founder()], 1).unwrap();
    assert_eq!(cause(archive.run(jobs::check_takeover(archive.config, &genesis))), None);
    archive.round(2);
    assert_eq!(
        cause(archive.run(jobs::check_takeover(archive.config, &genesis))),
        Some(ArchiveCause::StillWritten)
    );
}

#[test]
fn an_abandoned_takeover_hides_nothing_and_owns_nothing() {
    let mut archive = small();
    take_over(&mut archive, 2, Some(30_000)).unwrap();
    archive.now_ms += 5_000;
    for at_ms in [None, Some(archive.now_ms)] {
        assert_eq!(read_only(&mut archive, at_ms, &[]).unwrap().point.number, 3);
    }
    assert_eq!(archive.run(jobs::list(archive.config, location(), 10)).unwrap().points.len(), 3);
    let mut is_own = |cluster| {
        let meta = hcube_metadata::genesis(ClusterId(cluster), vec![founder()], 1, 1).unwrap();
        let job = jobs::job(archive.config, &location(), 0, async move |bucket| {
            ChainHead::own(&bucket, &meta).await.map(drop)
        });
        archive.run(job).is_ok()
    };
    assert_eq!([is_own(1), is_own(2)], [true, false]);
}

#[test]
fn a_point_that_expires_during_its_restore_is_no_damage() {
    let mut archive = small();
    let plan = read_only(&mut archive, Some(30_000), &[]).unwrap();
    (0..150).for_each(|_| archive.round(2));
    assert_eq!(cause(download(&mut archive, &plan, &FaultyDisk::new())), Some(ArchiveCause::NoRestorePoint));
}

#[test]
fn a_time_is_not_restored_again_after_the_new_hypercube_has_run() {
    let mut archive = small();
    for cluster in 2..5 {
        take_over(&mut archive, cluster, Some(90_000)).unwrap();
    }
    archive.round(2);
    assert_eq!(cause(take_over(&mut archive, 5, Some(90_000))), Some(ArchiveCause::Invalid));
    assert_eq!(cause(take_over(&mut archive, 5, None)), None);
}

#[test]
fn a_new_archive_needs_an_unused_url_and_conditional_writes() {
    let check = |archive: &mut TestArchive, cluster| {
        cause(archive.run(jobs::check_unused(archive.config, location(), ClusterId(cluster), 1)))
    };
    assert_eq!([1, 2].map(|cluster| check(&mut small(), cluster)), [Some(ArchiveCause::Used); 2]);
    let mut empty = TestArchive::new(Config::default());
    assert_eq!(check(&mut empty, 1), None);
    empty.overwrites = true;
    assert_eq!(check(&mut empty, 1), Some(ArchiveCause::Refused));
    assert!(empty.objects.is_empty());
}

#[test]
fn an_archive_of_a_newer_version_is_refused() {
    let mut archive = small();
    archive.config.feature_level = 3;
    assert_eq!(cause(read_only(&mut archive, None, &[])), Some(ArchiveCause::Invalid));
}

#[test]
fn deleted_records_leave_the_store_although_their_neighbours_stay() {
    let mut archive = TestArchive::new(Config { repack_ms: 300_000, erase_ms: 900_000, ..Config::default() });
    (0..300).for_each(|_| archive.round(5));
    let has = |value: &str| {
        archive.objects.values().any(|bytes| bytes.windows(value.len()).any(|part| part == value.as_bytes()))
    };
    assert!(has("2:00000") && has("1:00299"));
    assert!((0..240).step_by(7).all(|offset| !has(&format!("1:{offset:05}"))));
    assert!(archive.objects.len() < 70, "{} objects", archive.objects.len());
    assert!(archive.catalog.extents().count() < 35, "{:?}", archive.catalog);
    assert_eq!(archive.run(jobs::verify(archive.config, location(), None)).unwrap().messages, 305);
}

#[test]
fn an_index_of_several_blocks_reads_back() {
    let mut archive = TestArchive::new(Config { extent_bytes: 1, ..Config::default() });
    archive.batches = 400;
    (0..4).for_each(|_| archive.round(1_000));
    let part = archive.catalog.stored.unwrap().part;
    assert!(archive.catalog.index.blocks.len() > 1);
    let loaded = archive.run(jobs::job(archive.config, &location(), 0, async move |bucket| {
        ShardCatalog::load(&bucket, SLOT, part).await
    }));
    assert_eq!(loaded.unwrap(), archive.catalog);
    for wanted @ (key, extent) in Vec::from_iter(archive.catalog.extents().step_by(97)) {
        let job = jobs::job(archive.config, &location(), 0, async move |bucket| {
            ShardCatalog::find(&bucket, SLOT, part, key, extent.first).await
        });
        assert_eq!(archive.run(job).unwrap().map(|(_, found)| found), Some(wanted));
    }
}

//! An index with pages. Each batch is an extent, and both topics share the objects of a round.

use hcube_core::ids::TopicId;

use super::fixture::{SLOT, TestArchive, location};
use crate::catalog::ShardCatalog;
use crate::manifest::{self, CopyKey, ExtentContent, RowExtent};
use crate::pages::twin;
use crate::{Config, Verification, jobs};

const LONG: CopyKey = CopyKey { partition: (TopicId(2), 0), is_second: false };

fn tiered(batches: u64, rounds: usize) -> TestArchive {
    let config = Config {
        extent_bytes: 1,
        page_extents: 4,
        repack_ms: 300_000,
        erase_ms: 900_000,
        ..Config::default()
    };
    let mut archive = TestArchive::new(config);
    (archive.is_tiered, archive.batches) = (true, batches);
    (0..rounds).for_each(|_| archive.round(u64::MAX));
    archive
}

fn verify(archive: &mut TestArchive) -> Verification {
    archive.run(jobs::verify(archive.config, location(), None)).unwrap()
}

fn find(archive: &mut TestArchive, offset: u64) -> Option<RowExtent> {
    let part = archive.catalog.stored.unwrap().part;
    let job = jobs::job(archive.config, &location(), 0, async move |bucket| {
        ShardCatalog::find(&bucket, SLOT, part, LONG, offset).await
    });
    archive.run(job).unwrap().map(|(_, (_, extent))| extent)
}

fn deepest(archive: &TestArchive) -> RowExtent {
    archive.catalog.copies[&LONG].extents.iter().copied().max_by_key(RowExtent::depth).unwrap()
}

#[test]
fn the_memory_grows_with_the_logarithm_of_the_history() {
    let mut archive = tiered(2, 500);
    assert!(archive.catalog.extents().count() <= 2 * (4 + 5 * 3), "{:?}", archive.catalog);
    assert!(deepest(&archive).depth() >= 4);
    let verified = verify(&mut archive);
    assert_eq!((verified.messages, verified.damaged), (2_000, Vec::new()));
    assert_eq!(archive.progress.done_bytes, archive.progress.total_bytes);
    for offset in (0..1_000).step_by(37) {
        assert_eq!(
            find(&mut archive, offset).map(|extent| (extent.first, extent.depth())),
            Some((offset, 0))
        );
    }
}

#[test]
fn deleted_records_leave_the_store_although_pages_have_them() {
    let mut archive = tiered(1, 150);
    (0..150).for_each(|_| archive.round(200));
    let has = |value: &str| {
        archive.objects.values().any(|bytes| bytes.windows(value.len()).any(|part| part == value.as_bytes()))
    };
    assert!(has("2:00000") && has("1:00100"));
    assert!((0..40).all(|offset| !has(&format!("1:{offset:05}"))));
    assert_eq!(verify(&mut archive).messages, 500);
}

#[test]
fn a_page_is_replaced_from_its_twin() {
    let mut archive = tiered(1, 40);
    let page = deepest(&archive);
    archive.objects.remove(&page.part.object.key(SLOT));
    assert!(find(&mut archive, page.first).is_some());
    let verified = verify(&mut archive);
    assert_eq!((verified.messages, verified.damaged.len(), verified.repair), (80, 1, Some(Ok(()))));
    archive.damaged.insert(page.part.object);
    archive.round(u64::MAX);
    archive.objects.remove(&twin(page.part).object.key(SLOT));
    let verified = verify(&mut archive);
    assert_eq!((verified.messages, verified.damaged), (82, Vec::new()));
}

#[test]
fn the_records_of_a_lost_page_are_named_and_kept_until_it_returns() {
    let mut archive = tiered(1, 40);
    let page = deepest(&archive);
    let keys = [page.part, twin(page.part)].map(|part| part.object.key(SLOT));
    let lost = keys.map(|key| archive.objects.remove_entry(&key).unwrap());
    let damaged = verify(&mut archive).damaged;
    let offsets = format!("offsets {} to {}", page.first, page.end - 1);
    assert!(damaged.iter().any(|damage| damage.detail.contains(&offsets)), "{damaged:?}");
    (0..30).for_each(|_| archive.round(u64::MAX));
    archive.objects.extend(lost);
    assert_eq!(verify(&mut archive).messages, 140);
}

#[test]
fn extents_with_rows_have_the_released_format() {
    assert_eq!(
        manifest::encode(&[ExtentContent::Rows, ExtentContent::TrimmedRows]),
        manifest::encode(&[false, true])
    );
}

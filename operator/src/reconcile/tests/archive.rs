//! Reconciles with `spec.archive` and `spec.restore`.

use hcube_api::archive::{ArchiveFailure, ArchiveReason, RestoreStage};
use hcube_core::feature;
use serde_json::{Value, json};

use super::fixture::{Fixture, ip};
use super::{condition, condition_status, empty, settled};
use crate::peers::MemberChange;

fn archive() -> Value {
    json!({"url": "s3://bucket/prod", "secretName": "s3", "window": "36h"})
}

async fn before_bootstrap(spec: Value) -> Fixture {
    let mut fixture = Fixture::new(spec);
    fixture.reconcile().await;
    fixture.run_pods();
    fixture.with_peers(|fake| fake.identities.extend((0..3).map(|ordinal| (ip(ordinal), empty(ordinal)))));
    fixture.reconcile().await;
    fixture
}

fn is_bootstrapped(fixture: &Fixture) -> bool {
    fixture.hypercube().status.unwrap().bootstrapped
}

#[tokio::test]
async fn a_used_or_unreadable_url_never_gives_an_empty_hypercube() {
    let mut fixture = before_bootstrap(json!({"archive": archive()})).await;
    for (reason, shown) in
        [(ArchiveReason::InUse, "ArchiveInUse"), (ArchiveReason::StoreRefused, "StoreRefused")]
    {
        fixture.with_peers(|fake| fake.store_failure = Some(ArchiveFailure::new(reason, "")));
        fixture.reconcile().await;
        assert_eq!(condition(&fixture, "Stalled").1, shown);
        assert!(matches!(fixture.member_changes()[..], [MemberChange::CheckArchive(_)]));
    }
    fixture.with_peers(|fake| fake.store_failure = None);
    fixture.reconcile().await;
    assert!(is_bootstrapped(&fixture));
}

#[tokio::test]
async fn a_restore_ends_only_when_all_founders_have_downloaded() {
    let mut fixture = before_bootstrap(json!({"archive": archive(), "restore": {}})).await;
    let damaged = ArchiveFailure::new(ArchiveReason::Damaged, "");
    for (ordinal, stage, failure, reason) in [
        (0, RestoreStage::Downloaded, None, "Restoring"),
        (1, RestoreStage::Downloaded, None, "Restoring"),
        (2, RestoreStage::Downloading, Some(damaged), "ArchiveDamaged"),
        (2, RestoreStage::Downloaded, None, "Bootstrapping"),
    ] {
        assert!(!is_bootstrapped(&fixture));
        let is_stalled = failure.is_some();
        fixture.with_peers(|fake| {
            let report = fake.restores.entry(ip(ordinal)).or_default();
            report.plan = Some(7);
            report.stage = stage;
            report.failure = failure;
        });
        fixture.reconcile().await;
        assert_eq!(condition(&fixture, "Ready").1, reason);
        assert_eq!(condition_status(&fixture, "Stalled"), Some(is_stalled));
    }
    assert!(is_bootstrapped(&fixture));
    assert_eq!(fixture.member_changes(), []);
    assert_eq!(fixture.events().iter().filter(|reason| *reason == "Restored").count(), 1);
}

#[tokio::test]
async fn the_archive_follows_the_spec_and_never_affects_readiness() {
    let mut fixture = settled(json!({"archive": archive()})).await;
    fixture.with_peers(|fake| fake.view.as_mut().unwrap().1.feature_level = feature::ARCHIVE);
    fixture.reconcile().await;
    let Some(MemberChange::EnableArchive(enabled)) = fixture.member_changes().pop() else {
        panic!("not enabled")
    };
    assert_eq!(enabled.schedule.window_ms, Some(36 * 3_600_000));
    assert_eq!(condition(&fixture, "Archiving").1, "NotEnabled");
    fixture.with_peers(|fake| {
        fake.archive.enabled = true;
        fake.archive.store = Some(enabled.store);
        fake.archive.schedule =
            fake.archive.schedule.with(enabled.schedule.interval_ms, enabled.schedule.window_ms);
        fake.archive.newest_restore_point_ms = Some(1001);
        fake.archive.age_ms = Some(0);
    });
    for (reason, is_stalled) in [
        (Some(ArchiveReason::StoreUnavailable), false),
        (Some(ArchiveReason::StoreRefused), true),
        (None, false),
    ] {
        fixture.with_peers(|fake| fake.archive.fault = reason.map(|reason| ArchiveFailure::new(reason, "")));
        fixture.reconcile().await;
        let found = ["Ready", "Archiving", "Stalled"].map(|kind| condition_status(&fixture, kind).unwrap());
        assert_eq!(found, [true, reason.is_none(), is_stalled]);
    }
    let newest = fixture.hypercube().status.unwrap().archive.unwrap().newest_restore_point;
    assert_eq!(newest.as_deref(), Some("1970-01-01T00:00:01.001Z"));
    assert_eq!(fixture.member_changes(), []);
    fixture.edit(|hypercube| hypercube["spec"]["archive"] = Value::Null);
    fixture.reconcile().await;
    assert!(matches!(fixture.member_changes()[..], [MemberChange::DisableArchive(_)]));
}

#[tokio::test]
async fn pods_start_without_the_secret_and_may_connect_to_the_store() {
    let restore = json!({"url": "file:///restore/prod", "claimName": "old"});
    let fixture = before_bootstrap(json!({"archive": archive(), "restore": restore})).await;
    let set = json!(*fixture.context.stores.stateful_set_of(&fixture.names).unwrap());
    let pod = &set["spec"]["template"]["spec"];
    let named = |list: &Value, name: &str| {
        list.as_array().unwrap().iter().find(|it| it["name"] == name).unwrap().clone()
    };
    let sources = &named(&pod["volumes"], "archive-credentials")["projected"]["sources"];
    assert_eq!(*sources, json!([{"secret": {"name": "s3", "optional": true}}]));
    let container = &pod["containers"][0];
    let mount = |name| named(&container["volumeMounts"], name);
    assert_eq!(
        named(&container["env"], "HCUBE_ARCHIVE_CREDENTIALS")["value"],
        mount("archive-credentials")["mountPath"]
    );
    assert_eq!(mount("restore"), json!({"name": "restore", "mountPath": "/restore", "readOnly": true}));
    assert_eq!(json!(*fixture.context.stores.policies.state()[0])["spec"]["policyTypes"], json!(["Ingress"]));
}

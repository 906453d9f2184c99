//! SeaweedFS over TLS, and Azurite, as the store.

use std::fs;

use hcube_tests::store_server::StoreServer;
use hcube_tests::{LocalCluster, Shape, eventually, load, seconds};
use rustix::process::Signal;

use super::{all, files_with, hcube, messages, refused, started, up, wait_for_fault};

const WRONG_SECRET: &str = "a-wrong-secret-of-the-tests";

#[test]
fn publishing_outlasts_a_store_that_refuses_or_hangs_and_is_restored() {
    let server = StoreServer::start("seaweedfs");
    let endpoint = format!("--store-endpoint https://127.0.0.1:{}", server.port + 8);
    let access = format!("{endpoint} --credentials {}", server.credentials().display());
    let source = format!("s3://archive/prod {access}");
    let secret_file = server.credentials().join("AWS_SECRET_ACCESS_KEY");
    let secret = fs::read_to_string(&secret_file).unwrap();

    let new = LocalCluster::unstarted(Shape::of(2), false);
    let mut shown = refused(&new, &format!("--archive s3://archive/prod {endpoint}"));
    assert!(shown.contains("AWS_ACCESS_KEY_ID"), "{shown}");
    for url in ["s3://archive/prod", "s3://missing/prod", &format!("s3://id:{WRONG_SECRET}@archive/prod")] {
        shown += &refused(&new, &format!("--restore --archive {url} {access}"));
    }

    let old = started(3, &format!("--slots 8 --archive {source} --interval 1s --window 4s"));
    let empty = tempfile::tempdir().unwrap();
    let _ = up(
        &old,
        &format!("--archive s3://archive/other {endpoint} --credentials {}", empty.path().display()),
    )
    .expect_code(1);
    let again = hcube(&old, "archive enable s3://archive/prod --window 5s --no-wait -o json").json();
    assert!(again["store"]["endpoint"].is_string(), "{again}");
    old.create_topic("t", 4);
    let ((), acked) = load::during(&old.endpoints(), "t", 4, 2, |progress| {
        fs::write(&secret_file, WRONG_SECRET).unwrap();
        shown += &wait_for_fault(&old, "store-refused").to_string();
        progress.wait_for_progress();
        let _ = hcube(&old, "archive checkpoint --timeout 1s").expect_code(1);
        fs::write(&secret_file, &secret).unwrap();
        all(&old, &["archive checkpoint"]);

        server.signal(Signal::STOP);
        let _ = hcube(&old, "archive checkpoint --timeout 1s").expect_code(1);
        shown += &refused(&new, &format!("--restore --archive {source}"));
        progress.wait_for_progress();
        server.signal(Signal::CONT);
    });
    all(&old, &["archive checkpoint"]);
    eventually("the deletion of the first checkpoint", seconds(120), || {
        let first =
            old.client.get(format!("http://127.0.0.1:{}/archive/prod/checkpoints/{:020}", server.port, 1));
        (old.send(first).status == 404).then_some(())
    });
    old.stop_all(true);

    all(&old, &[&format!("archive verify {source}"), &format!("archive list {source}")]);
    let _ = up(&new, &format!("--restore --archive {source} --interval 1s")).ok();
    let _ = new.check("t", 4, &acked, &[0, 1]);
    all(&new, &["archive checkpoint", "local down"]);
    // The ID of the key and both secrets end like this.
    let mark = "-of-the-tests";
    assert!(secret.contains(mark) && !shown.contains(mark), "{shown}");
    assert_eq!([files_with(old.dir(), mark), files_with(new.dir(), mark)].concat(), []);
}

#[test]
fn azure_checks_uploads_deletes_what_has_expired_and_is_restored() {
    let server = StoreServer::start("azurite");
    let source = format!(
        "az://archive/prod --store-endpoint http://127.0.0.1:{}/tests --credentials {}",
        server.port,
        server.credentials().display()
    );
    let old = started(1, &format!("--slots 4 --archive {source} --interval 1s --window 2s"));
    all(
        &old,
        &[
            "topic create t",
            "publish t a b c",
            &format!("publish t {}", "large".repeat(20_000)),
            "archive checkpoint",
        ],
    );
    let first = hcube(&old, "archive status").json()["oldest_restore_point_ms"].take();
    eventually("a sweep", seconds(60), || {
        (hcube(&old, "archive checkpoint").json()["oldest_restore_point_ms"] != first).then_some(())
    });
    all(
        &old,
        &["archive checkpoint", "archive status", "archive disable", &format!("archive verify {source}")],
    );
    let new = started(1, &format!("--restore --archive {source}"));
    assert_eq!(messages(&new, "t", 4), messages(&old, "t", 4));
    all(&new, &["archive checkpoint"]);
}

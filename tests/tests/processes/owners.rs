//! Consumer groups keep their owners through renewals of tokens, backups and restores.

#![allow(clippy::unwrap_used, reason = "a test; clippy only excuses functions marked as such")]

use std::fs;
use std::process::Command;

use hcube_tests::program::{self, CommandOutput};
use hcube_tests::{LocalCluster, eventually, seconds};
use serde_json::{Value, json};

/// The file with the administration token.
const ADMIN: &str = "token";

/// One peer with ten messages in `orders`. The token `shop` has read four as hcube's group `h`, and six as the Kafka group `g`.
/// The administrator has groups of the same names at the offsets 1 and 2.
struct Shop(LocalCluster);

impl Shop {
    fn start() -> Self {
        let shop = Self(LocalCluster::up_with_tls(1));
        shop.save("shop", "token create shop --can publish,subscribe,create,delete --topics * --expires 3d");
        shop.ok("shop", "topic create orders --partitions 1");
        (0..10).for_each(|number| drop(shop.ok("shop", &format!("publish orders {number}"))));
        for (token, own, kafka) in [("shop", 4, 6), (ADMIN, 1, 2)] {
            shop.ok(token, "group create orders h");
            shop.ok(token, &format!("group reset orders h --partition 0 --to {own}"));
            let commit = json!({"name": "g", "commits": [{"partition": 0, "offset": kafka}]}).to_string();
            shop.curl(token, "/v1/topics/orders/kafka-commits", &["--json", &commit, "--retry", "10"]);
        }
        shop
    }

    fn run(&self, token: &str, line: &str) -> CommandOutput {
        let mut command = program::command(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(self.0.dir()).env("HCUBE_LOCAL_DIR", self.0.dir());
        if token != ADMIN {
            command.args(["--endpoint", &self.0.endpoint(0), "--ca-file", "ca.crt", "--token-file", token]);
        }
        program::run(command)
    }

    #[track_caller]
    fn ok(&self, token: &str, line: &str) -> String {
        self.run(token, line).ok()
    }

    #[track_caller]
    fn fails(&self, token: &str, line: &str, tip: &str) {
        let output = self.run(token, line);
        assert!(output.code != Some(0) && output.stderr.contains(tip), "{line}: {}", output.stderr);
    }

    fn save(&self, file: &str, line: &str) {
        fs::write(self.0.dir().join(file), self.ok(ADMIN, line)).unwrap();
    }

    fn curl(&self, token: &str, path: &str, arguments: &[&str]) -> String {
        let token = fs::read_to_string(self.0.dir().join(token)).unwrap();
        let mut command = Command::new("curl");
        command.current_dir(self.0.dir()).args([
            "-sSf",
            "--cacert",
            "ca.crt",
            "--oauth2-bearer",
            token.trim(),
        ]);
        command.arg(self.0.endpoint(0) + path).args(arguments);
        program::run(command).ok()
    }

    /// The lag of each group in the output for programs.
    fn lags(&self, token: &str) -> Value {
        let list = self.run(token, "group list orders -o json").json();
        let groups =
            ["groups", "kafka_groups"].into_iter().filter_map(|kind| list[kind].as_array()).flatten();
        groups.map(|group| (group["group"].as_str().unwrap(), group["lag"].clone())).collect()
    }
}

#[test]
fn a_renewed_token_keeps_its_groups_and_warnings_end_with_the_old_secret() {
    let shop = Shop::start();
    shop.save("unused", "token create unused --can publish --topics * --expires 1d");
    let advice = || shop.run(ADMIN, "doctor").stdout;
    eventually("a warning", seconds(30), || advice().contains("hcube token renew shop").then_some(()));
    assert!(!advice().contains("renew unused"));
    assert!(shop.curl(ADMIN, "/metrics", &[]).contains("hcube_token_expiry_time_seconds{token=\"shop\"}"));
    shop.fails(ADMIN, "token create shop --can publish --topics *", "hcube token renew shop");
    shop.save("renewed", "token renew shop");
    shop.0.stop_all(false);
    shop.0.start_all();
    for token in ["shop", "renewed"] {
        eventually("the groups", seconds(30), || {
            (shop.run(token, "group list").code == Some(0)).then_some(())
        });
        assert_eq!(shop.lags(token), json!({"h": 6, "g": 4}));
    }
    assert!(advice().contains("hcube token retire shop"));
    shop.ok(ADMIN, "token retire shop");
    shop.fails("shop", "topic list", "hcube token");
    assert_eq!(shop.lags("renewed"), json!({"h": 6, "g": 4}));
    assert!(!advice().contains("hcube token"));
}

#[test]
fn a_backup_has_all_groups_with_their_owners_or_fails() {
    let shop = Shop::start();
    shop.save("nightly", "token create nightly --can subscribe,observe --topics *");
    shop.save("exporter", "token create exporter --can observe --topics *");
    let all = json!({"h": 9, "g": 8, "TOKEN4.shop..h": 6, "TOKEN4.shop..g": 4});
    assert_eq!([&shop.lags(ADMIN), &shop.lags("exporter")], [&all; 2]);
    for token in [ADMIN, "exporter", "nightly"] {
        let table = shop.ok(token, "group list");
        assert!(!table.contains("..") && table.matches(" token:shop\n").count() == 2, "{table}");
        assert_eq!(shop.run(token, "group show g --owner token:shop -o json").json()["lag"], 4);
    }
    for change in
        ["delete orders g", "delete orders h", "reset orders g --kafka --to latest", "create orders new"]
    {
        shop.fails("nightly", &format!("group {change} --owner token:shop"), "owner");
        shop.fails("nightly", &format!("group {change} --owner -"), "owner");
    }
    shop.fails("shop", "backup own", "--own-groups");
    shop.fails("shop", "topic copy orders copy", "--own-groups");
    shop.ok("shop", "backup own --own-groups");
    assert!(!shop.run(ADMIN, "restore own --check").stderr.contains("complete"));
    shop.ok("nightly", "backup all");
    shop.fails("shop", "restore all", "--own-groups");
    let own = json!({"TOKEN4.shop..h": 6, "TOKEN4.shop..g": 4});
    for (token, backup, expected) in [
        (ADMIN, "own", &own),
        ("shop", "own", &own),
        ("shop", "all --own-groups", &own),
        (ADMIN, "all", &all),
    ] {
        shop.ok(ADMIN, "topic delete orders --yes");
        shop.ok(token, &format!("restore {backup}"));
        assert_eq!(shop.lags(ADMIN), *expected, "{backup} by {token}");
    }
    shop.save("app", "token create app --can subscribe --topics *");
    shop.ok(ADMIN, "group copy g --to-owner token:app");
    shop.ok(ADMIN, "group copy h --owner token:shop --to-owner token:app");
    assert_eq!(shop.lags("app"), json!({"h": 6, "g": 8}));
    shop.ok(ADMIN, "group copy g --owner token:shop --to-owner User:alice");
    assert_eq!(shop.lags(ADMIN)["g"], 4);
}

#[test]
fn doctor_and_audit_log_name_expired_and_blocked_tokens() {
    let shop = Shop::start();
    shop.save("brief", "token create brief --can publish --topics * --expires 10s");
    shop.ok("brief", "topic list");
    eventually("the expiry", seconds(60), || (shop.run("brief", "topic list").code != Some(0)).then_some(()));
    assert!(shop.run(ADMIN, "doctor").stdout.contains("token brief is in use, and expired"));
    shop.ok(ADMIN, "block token:shop");
    shop.fails("shop", "topic list", "blocked");
    for detail in ["token brief expired", "token:shop\"", "token:shop is blocked"] {
        eventually(detail, seconds(10), || {
            shop.0.log(0).contains(&format!("detail=\"{detail}")).then_some(())
        });
    }
}

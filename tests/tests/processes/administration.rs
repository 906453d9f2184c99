//! The commands that change rights, quotas and groups do what their options say.

use std::fs;

use hcube_tests::program::{self, CommandOutput};
use hcube_tests::{LocalCluster, eventually, seconds};
use serde_json::json;

/// One peer with TLS. Commands find it as on the machine of `hcube local`.
struct Machine(LocalCluster);

impl Machine {
    fn start(topics: &[&str]) -> Self {
        let machine = Self(LocalCluster::up_with_tls(1));
        topics.iter().for_each(|topic| drop(machine.ok(&format!("topic create {topic}"))));
        machine
    }

    fn run_words(&self, words: &[&str]) -> CommandOutput {
        let mut command = program::command(words);
        command.current_dir(self.0.dir()).env("HCUBE_LOCAL_DIR", self.0.dir());
        program::run(command)
    }

    fn run(&self, line: &str) -> CommandOutput {
        self.run_words(&line.split(' ').collect::<Vec<_>>())
    }

    #[track_caller]
    fn ok(&self, line: &str) -> String {
        self.run(line).ok()
    }

    #[track_caller]
    fn fails(&self, line: &str, code: i32) {
        let _ = self.run(line).expect_code(code);
    }

    /// Creates a token, and saves it in a file of its name.
    fn create_token(&self, name: &str, rights: &str) {
        fs::write(self.0.dir().join(name), self.ok(&format!("token create {name} {rights}"))).unwrap();
    }
}

#[test]
fn a_token_reads_one_topic_writes_another_and_keeps_its_secret() {
    let machine = Machine::start(&["orders", "jobs", "mails"]);
    machine.ok("publish orders first");
    machine.ok("publish jobs first");
    machine.create_token("svc", "--can subscribe --topics orders --can publish --topics jobs");
    let allowed = || {
        let lines = ["pull orders", "pull jobs", "publish orders x", "publish jobs x", "publish mails x"];
        lines.map(|line| machine.run(&format!("--token-file svc {line}")).code == Some(0))
    };
    assert_eq!(allowed(), [true, false, false, true, false]);
    machine.fails("token alter svc --add --topics mails", 1);
    machine.ok("token alter svc --add --can publish --topics mails");
    machine.ok("token renew svc");
    machine.0.stop_all(false);
    machine.0.start_all();
    assert_eq!(allowed(), [true, false, false, true, true]);
    let listed = machine.run("token list -o json").json();
    assert_eq!(
        listed["svc"]["topics_by_right"],
        json!({"publish": ["jobs", "mails"], "subscribe": ["orders"]})
    );
    machine.ok("token alter svc --remove --can publish");
    machine.ok("token alter svc --add --topics jobs");
    assert_eq!(allowed(), [true, true, false, false, false]);
    machine.ok("token alter svc --can publish --can subscribe --topics orders");
    assert_eq!(allowed(), [true, false, true, false, false]);

    machine.fails("--token-file svc token create more --can delete --topics *", 1);
    machine.ok("--token-file token token list");
    machine.fails("block token:Svc", 3);
    machine.fails("local down --endpoint https://other.invalid:8000", 2);

    machine.ok("topic alter jobs --retention-age 1h");
    fs::write(machine.0.dir().join("password"), "the password of ada").unwrap();
    machine.ok("user create ada --password-file password");
    let log = eventually("the last line", seconds(10), || {
        Some(machine.0.log(0).replace('\\', "")).filter(|log| log.contains(r#"{"user":"ada"}"#))
    });
    assert!(
        log.contains(r#""age_ms":3600000"#) && log.contains(r#""further_rights":{"subscribe":["orders"]}"#),
        "{log}"
    );
    assert!(!log.contains("the password of ada") && !log.contains("sha256"), "{log}");
}

#[test]
fn acls_and_quotas_take_the_words_of_rpk() {
    let machine = Machine::start(&["orders"]);
    let may = |what: &str| machine.run(&format!("auth can-i {what} --as User:ada")).code == Some(0);
    let count = |filter: &str| {
        machine.run(&format!("acl list -o json{filter}")).json()["acls"].as_array().unwrap().len()
    };
    for _ in 0..2 {
        machine.ok("security acl create --allow-principal ada,User:bob --operation read,write --topic orders --group billing");
    }
    machine.ok("acl create --deny-principal CN=eve,O=shop --operation all --topic ord --resource-pattern-type prefixed");
    assert!(may("write orders") && may("read billing --resource group") && !may("delete orders"));
    assert_eq!(
        [
            "",
            " --topic orders",
            " --topic orders --resource-pattern-type match",
            " --deny-principal CN=eve,O=shop"
        ]
        .map(count),
        [7, 4, 5, 1]
    );
    machine.fails("acl create --deny-principal token:pay --operation all --topic *", 1);
    machine.fails("acl create --allow-principal ada --operation write --topic orders --group billing", 1);
    machine.fails("acl delete --allow-principal bob", 1);
    machine.ok("acl delete --allow-principal bob --no-confirm --dry");
    assert_eq!(count(""), 7);
    machine.ok("acl delete --allow-principal bob --no-confirm");
    machine.ok("acl delete --allow-principal ada --operation write --topic orders");
    assert!(count("") == 3 && may("read orders") && !may("write orders"));

    machine.create_token("ci", "--can create,publish --topics *");
    machine.ok("quota set --default --requests-per-second 500");
    machine.ok("cluster quotas alter --name user=ada --add publish_bytes_per_second=2000");
    machine.ok("quota set User:ada --requests-per-second 7");
    let limits = |tenant: &str| {
        let quota = machine.run(&format!("quota list {tenant} -o json")).json();
        json!([quota["requests_per_second"], quota["publish_bytes_per_second"]])
    };
    assert_eq!(["User:ada", "token:ci"].map(limits), [json!([7, 2000]), json!([500, null])]);
    machine.ok("quota set --default --consumer-byte-rate 1KiB --request-percentage 50");
    machine.ok("cluster quotas alter --name user=ada --add request_percentage=2.5");
    machine.fails("quota set token:ci --request-percentage 1", 1);
    let of_kafka = || {
        let quota = machine.run("quota list User:ada -o json").json();
        json!([quota["consumer_byte_rate"], quota["request_percentage"]])
    };
    assert_eq!((of_kafka(), limits("User:ada")), (json!([1024, 2.5]), json!([7, 2000])));
    machine.ok("quota delete User:ada");
    assert_eq!((of_kafka(), limits("User:ada")), (json!([1024, 50]), json!([500, null])));
    machine.fails("quota set token:ci --topics 2", 1);
    machine.ok("quota set - --topics 2");
    assert!(machine.ok("auth rules").contains("2 topics"));
    machine.ok("--token-file ci topic create second");
    machine.fails("--token-file ci topic create third", 1);
    machine.ok("quota set - --topics none");
    machine.ok("--token-file ci topic create third");
    machine.ok("quota set token:ci --publish-bytes-per-second 1");
    let publish = || {
        let token = fs::read_to_string(machine.0.dir().join("ci")).unwrap();
        let request = machine.0.client.post(machine.0.endpoint(0) + "/v1/topics/orders/messages");
        machine.0.send(request.bearer_auth(token.trim()).body("x".repeat(1000))).status
    };
    assert_eq!([publish(), publish()], [200, 429]);
}

#[test]
fn a_hanging_program_times_out_in_a_group_that_is_declared_again() {
    let machine = Machine::start(&["jobs"]);
    machine.ok("publish jobs hang work");
    machine.ok("group create jobs mailer --order none --backoff 1ms --lease 10m");
    machine.ok("group create jobs mailer --from latest");
    let group = machine.run("group alter mailer --attempts 2 -o json").json();
    assert_eq!(
        json!([group["order"], group["backoff_ms"], group["lease_ms"], group["lag"]]),
        json!(["none", [1], 600_000, 2])
    );
    let script = r#"test "$(cat)" = work || sleep 600"#;
    let work = ["work", "jobs", "-g", "mailer", "--timeout", "3s", "--stop-when-empty", "sh", "-c", script];
    let _ = machine.run_words(&work).expect_code(1);
    let dead = machine.run("group dead mailer -o json").json();
    assert_eq!((&dead["total"], &dead["messages"][0]["value"]), (&json!(1), &json!("hang")));
    assert_eq!(machine.run("group retry mailer 0:0 -o json").json()["dead"], 0);

    machine.create_token("app", "--can subscribe --topics jobs");
    let leased = machine.run("--token-file app subscribe jobs -g own --no-ack -o json").json();
    machine.ok(&format!("ack jobs own {} --owner token:app", leased["lease"].as_str().unwrap()));
    assert_eq!(machine.run("--token-file app group show jobs own -o json").json()["lag"], 1);
}

#[test]
fn options_of_topics_and_of_the_archive_do_not_cancel_each_other() {
    let machine = Machine::start(&[]);
    for _ in 0..2 {
        let topic = machine.run("topic create table --compact -c retention.ms=5000 -o json").json();
        assert_eq!(topic["retention"]["age_ms"], 5000);
    }
    machine.fails("topic create a --compact -c cleanup.policy=delete", 1);
    machine.fails("topic create a --retention-age 1d -c cleanup.policy=compact", 1);
    machine.fails("topic alter table -c segment.ms=5 --delete-config segment.ms", 1);

    machine.ok("archive enable store --interval 2s --window 1h");
    for line in ["archive enable store --interval 3s -o json", "archive enable store -o json"] {
        assert_eq!(
            machine.run(line).json()["schedule"],
            json!({"interval_ms": 3000, "window_ms": 3_600_000})
        );
    }
}

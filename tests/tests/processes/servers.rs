//! `hcube server` on machines with systemd that have nothing but the Debian package.

use hcube_tests::servers::address;
use hcube_tests::{TestServers, eventually, readme, seconds};
use serde_json::Value;

/// Marks commands for several servers. A comment at the end of a line names them: `# on server2 and server3`.
const MARK: &str = "<!-- tested with hcube server -->";
const TIMEOUT: std::time::Duration = seconds(180);

/// The documented commands with the numbers of their servers. They are valid while server1, server2 and server3 form the
/// hypercube.
fn documented() -> Vec<(String, Vec<u8>)> {
    let servers_of = |line: &str| {
        let (_, comment) = line.split_once("# on ").unwrap_or_else(|| panic!("{line:?} names no server"));
        let words = comment.split(|c: char| !c.is_alphanumeric());
        words.filter_map(|word| word.strip_prefix("server")?.parse().ok()).collect()
    };
    readme::blocks(MARK).concat().into_iter().map(|line| (line.clone(), servers_of(&line))).collect()
}

/// The documented command after a change of IP addresses from 10.0.0.* to 10.0.1.*.
fn change_of_addresses() -> String {
    let mut lines = documented().into_iter().map(|(line, _)| line);
    lines.find(|line| line.contains("10.0.1.")).expect("the page has a command for new addresses")
}

/// Waits until this many servers are up and each slot has three replicas.
fn wait_until_complete(servers: &TestServers, on: u8, count: usize) {
    let cluster = eventually("a complete hypercube", seconds(90), || {
        let output = servers.run(on, "hcube cluster status -o json");
        let cluster: Value = serde_json::from_str(&output.stdout).ok()?;
        let up = cluster["members"].as_array()?.iter().filter(|member| member["state"] == "up").count();
        (up == count && cluster["rebalance"]["under_replicated"] == 0).then_some(cluster)
    });
    for slot in cluster["slots"].as_array().expect("there are slots") {
        assert_eq!(slot["replicas"].as_array().map(Vec::len), Some(3), "{slot}");
    }
}

/// Waits until a server that may have restarted has the only message of a topic.
fn wait_for_hello(servers: &TestServers, on: u8, topic: &str) {
    let messages = eventually("a server that is ready", seconds(60), || {
        Some(servers.run(on, &format!("hcube pull {topic}"))).filter(|output| output.code == Some(0))
    });
    assert_eq!(messages.stdout.trim(), "hello");
}

/// Creates a hypercube and returns the command for other servers.
fn create(servers: &TestServers) -> String {
    let created: Value = servers.run(1, "hcube server init -o json").json();
    created["command"].as_str().expect("it prints the next command").to_owned()
}

#[test]
fn documented_commands_create_grow_shrink_repair_and_move_a_hypercube() {
    let Some(servers) = TestServers::boot(4) else { return };
    let (mut invitation, mut members) = (String::new(), 1);
    for (line, numbers) in documented() {
        for &number in &numbers {
            if line.starts_with("hcube server replace") {
                // The disk is lost, and the service starts with an empty one.
                let lose = "systemctl stop hcube; rm -r /var/lib/hcube; systemctl start hcube";
                let _ = servers.run(number, lose).ok();
            }
            if line.contains("10.0.1.") {
                servers.set_address(number, &address(1, number));
                servers.set_names((1..=3).map(|other| (other, address(u8::from(other <= number), other))));
            }
            let output = servers.run(number, &line.replace("TOKEN", &invitation)).ok();
            if let Some((_, printed)) = output.split_once("HCUBE_INVITATION=") {
                invitation = printed.split(' ').next().unwrap_or_default().to_owned();
            }
        }
        if line.contains("server join") {
            members += numbers.len();
        } else if line.contains("server leave") {
            members -= numbers.len();
        }
        if members >= 3 {
            wait_until_complete(&servers, 1, members);
        }
    }
    wait_for_hello(&servers, 3, "greetings");
    assert!(!servers.run(4, "ls /etc").ok().contains("hcube"), "the server that left keeps no secrets");
    // All return at once, with other addresses.
    for number in 1..=3 {
        servers.set_address(number, &address(2, number));
    }
    servers.set_names((1..=3).map(|number| (number, address(2, number))));
    for number in 1..=3 {
        servers.reboot(number);
    }
    wait_until_complete(&servers, 1, 3);
    wait_for_hello(&servers, 1, "greetings");
}

#[test]
fn servers_without_names_can_change_their_addresses() {
    let Some(servers) = TestServers::with_hcube(3) else { return };
    servers.set_names([]);
    let join = create(&servers);
    assert!(join.ends_with("join 10.0.0.1"), "{join}");
    for number in 2..=3 {
        let _ = servers.run(number, &join).ok();
    }
    let _ = servers.run(2, "hcube topic create t; hcube publish t hello").ok();
    let change = change_of_addresses();
    servers.set_address(3, &address(1, 3));
    let _ = servers.run(3, &change).ok();
    wait_until_complete(&servers, 1, 3);
    let change = change.replace("10.0.1.", "10.0.2.").replace("10.0.0.", "10.0.[01].");
    for number in 1..=3 {
        servers.set_address(number, &address(2, number));
    }
    for number in 1..=3 {
        let _ = servers.run(number, &change).ok();
    }
    wait_until_complete(&servers, 3, 3);
    wait_for_hello(&servers, 3, "t");
    let members: Value = servers.run(1, "hcube cluster members -o json").json();
    assert!(!members.to_string().contains("10.0.0."), "{members}");
}

#[test]
fn any_server_can_leave_because_the_last_one_takes_its_place() {
    let Some(servers) = TestServers::with_hcube(4) else { return };
    // These servers have only IPv6.
    let address = |number: u8| format!("fd00::{number}");
    servers.set_names((1..=4).map(|number| (number, address(number))));
    for number in 1..=4 {
        servers.set_address(number, &address(number));
    }
    let join = create(&servers);
    for number in 2..=4 {
        let _ = servers.run(number, &join).ok();
    }
    let _ = servers.run(2, "hcube topic create t --partitions 8; seq 100 | hcube publish t").ok();
    let leaving = servers.start(2, "hcube server leave");
    let _ = servers.run(4, "hcube server replace server1 --lost server2").ok();
    let _ = leaving.finish(TIMEOUT).ok();
    wait_until_complete(&servers, 1, 3);
    assert_eq!(servers.run(4, "hcube pull t --limit 1000").ok().lines().count(), 100);
    // It can join again.
    let _ = servers.run(2, &join).ok();
    wait_until_complete(&servers, 2, 4);
}

#[test]
fn the_service_is_confined_and_returns_after_reboot_upgrade_and_reinstallation() {
    let Some(servers) = TestServers::with_hcube(1) else { return };
    let run = |script: &str| servers.run(1, script);
    let _ = run("systemd-analyze verify --man=no hcube.service").ok();
    // At most 3 of 10 points of exposure.
    let _ = run("systemd-analyze security --no-pager --threshold=30 hcube.service").ok();
    // A port below 1024 and another directory.
    let _ = run("hcube server init --base-port 443 --data-dir /srv/messages/hcube").ok();
    let _ = run("hcube topic create t; hcube publish t hello").ok();
    for secret in
        ["/srv/messages/hcube/identity", "/etc/hcube/secret", "/etc/hcube/token", "/etc/hcube/ca.key"]
    {
        let _ = run(&format!("test -s {secret}; ! setpriv --reuid 65534 --clear-groups cat {secret}")).ok();
    }
    let is_back = || wait_for_hello(&servers, 1, "t");
    for _ in 0..8 {
        // More often than systemd allows by default.
        let _ = run("pkill -KILL -x hcube; while pgrep -x hcube; do :; done; until pgrep -x hcube; do sleep 0.1; done")
            .ok();
    }
    is_back();
    servers.reboot(1);
    is_back();
    let started = "systemctl show -p ActiveEnterTimestampMonotonic hcube";
    let before = run(started).ok();
    let _ = run("dpkg --install hcube_*.deb").ok();
    assert_ne!(run(started).ok(), before, "an upgrade restarts the service");
    is_back();
    let _ = run("dpkg --remove hcube; if pgrep -x hcube; then exit 1; fi; dpkg --install hcube_*.deb").ok();
    is_back();
    let kept = run("dpkg --purge hcube").ok();
    assert!(kept.contains("/etc/hcube") && kept.contains("/srv/messages/hcube"), "{kept}");
    let _ = run("test -s /srv/messages/hcube/identity; ! systemctl is-enabled hcube").ok();
}

#[test]
fn mistakes_are_refused_and_repeated_commands_continue() {
    let Some(servers) = TestServers::with_hcube(3) else { return };
    let fails = |number: u8, command: &str, reason: &str| {
        let refused = servers.run(number, command).expect_code(1);
        assert!(refused.stderr.contains(reason), "{reason:?} is missing: {refused}");
    };
    // Another program uses a port.
    let other =
        "systemd-run python3 -c 'import socket,time; s=socket.create_server((\"\",8100)); time.sleep(99)'";
    let _ = servers.run(1, other).ok();
    eventually("a program at port 8100", seconds(20), || {
        (servers.run(1, "exec 3<>/dev/tcp/127.0.0.1/8100").code == Some(0)).then_some(())
    });
    fails(1, "hcube server init", "port 8100");
    let _ = servers.run(1, "systemctl stop 'run-*.service'").ok();
    fails(1, "setpriv --reuid 65534 --clear-groups hcube server init", "root");
    fails(1, "hcube server init --data-dir /proc/hcube", "/proc/hcube");
    let first = servers.run(1, "hcube server init").ok();
    let again = servers.run(1, "hcube server init").ok();
    assert!(first != again && again.starts_with("HCUBE_INVITATION="), "{again}");
    assert!(again.trim().ends_with(" hcube server join server1"), "the arguments have no secret: {again}");
    let first = first.trim();
    // Another hypercube, an unknown invitation, an expired one, a typing error, and this server.
    let short = servers.run(1, "hcube server invite --expires 1s").ok();
    std::thread::sleep(seconds(2));
    fails(2, &short, "expired");
    // The invitation also works as an option.
    let invitation = first.split(['=', ' ']).nth(1).expect("the command begins with the variable");
    fails(
        2,
        &format!("hcube server join server1 --invitation {}", &invitation[..invitation.len() - 1]),
        "incomplete",
    );
    fails(2, &first.replace("join server1", "join server9"), "resolve server9");
    fails(2, &first.replace("join server1", "join server2"), "server2 is this server");
    fails(2, "hcube server leave", "hcube server init");
    fails(1, "hcube server leave", "only server");
    for command in ["status", "leave", "invite"] {
        fails(1, &format!("setpriv --reuid 65534 --clear-groups hcube server {command}"), "root");
    }
    assert!(!servers.run(2, "ls /etc").ok().contains("hcube"), "refused commands leave no files");
    let join = servers.run(1, "hcube server invite").ok();
    let _ = servers.run(2, &join).ok();
    let _ = servers.run(2, &join).ok();
    fails(2, "hcube server init", "leave");
    fails(1, &join, "of its own");
    // The third server completes the replicas, so it leaves only if the user accepts fewer.
    let _ = servers.run(3, &join).ok();
    wait_until_complete(&servers, 1, 3);
    fails(3, "hcube server leave", "--accept-fewer-replicas");
    // Without a majority, nothing can change.
    for number in 1..=2 {
        let _ = servers.run(number, "systemctl stop hcube").ok();
    }
    // For a moment, its peer still lists the last one as up, and the command fails to connect to it.
    eventually("a peer that knows that the others are down", seconds(30), || {
        (servers.run(3, "hcube server leave").code != Some(5)).then_some(())
    });
    fails(3, "hcube server leave", "no other server responds");
    let refused = servers.run(3, "hcube server invite").expect_code(5);
    assert!(refused.stderr.contains("hcube doctor"), "{refused}");
    let diagnosis = servers.run(1, "hcube doctor").expect_code(1);
    assert!(diagnosis.stdout.contains("systemctl start hcube"), "{diagnosis}");
    for number in 1..=2 {
        let _ = servers.run(number, "systemctl start hcube").ok();
    }
    wait_until_complete(&servers, 1, 3);
    let _ = servers.run(3, "hcube server leave --accept-fewer-replicas").ok();
    let _ = servers.run(2, "hcube server leave").ok();
    let _ = servers.run(2, &join).ok();
    let _ = servers.run(3, &join).ok();
    wait_until_complete(&servers, 3, 3);
}

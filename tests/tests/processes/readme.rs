//! Runs the documented commands.

use std::path::Path;
use std::process::{Command, Stdio};

use hcube_tests::program::{self, RunningCommand, run};
use hcube_tests::{HttpResponse, LocalCluster, Shape, eventually, http, readme, seconds};

/// Marks lines that are run on a hypercube of eight local peers.
const MARK: &str = "<!-- tested -->";
/// Marks scripts that are run on `server1` to `server4`.
const SERVERS_MARK: &str = "<!-- tested on servers -->";

/// A shell at the root of the repository, with `hcube` on its path. `dir` takes the place of `cargo install`.
fn bash(script: &str, dir: &Path) -> Command {
    let bin = dir.join("bin");
    if !bin.exists() {
        let linked = std::fs::create_dir(&bin)
            .and_then(|()| std::os::unix::fs::symlink(program::hcube(), bin.join("hcube")));
        linked.unwrap_or_else(|error| panic!("{}: {error}", bin.display()));
    }
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap_or_default());
    let mut bash = Command::new("bash");
    bash.args(["-euo", "pipefail", "-c", script]).stdin(Stdio::null()).current_dir(readme::root());
    bash.env("PATH", path).env("NO_PROXY", "*");
    bash
}

/// Replaces the default ports 8000 to 8007.
fn at_ports(line: &str, base_port: u16) -> String {
    (0..8).fold(line.to_owned(), |line, vertex| {
        line.replace(&format!(":{}", 8000 + vertex), &format!(":{}", base_port + vertex))
    })
}

#[test]
fn documented_lines_work() {
    let blocks = readme::blocks(MARK);
    assert!(blocks.len() > 1, "only {} documented blocks are marked as tested", blocks.len());
    let cluster = LocalCluster::start_with(Shape { slots: 64, ..Shape::of(8) }, |_| {});
    for block in blocks {
        // An earlier block may have stopped the peers.
        cluster.start_all();
        for line in block {
            let mut bash = bash(&at_ports(&line, cluster.base_port), cluster.dir());
            bash.env("HCUBE_LOCAL_DIR", cluster.dir()).env("HCUBE_ENDPOINT", cluster.endpoints().join(","));
            let output = run(bash).expect_code(0);
            let printed = !output.stdout.is_empty() || !output.stderr.is_empty();
            assert!(printed || line.contains(" -X DELETE "), "{line} printed nothing");
        }
    }
}

#[test]
fn every_metric_of_a_peer_is_documented() {
    let cluster = LocalCluster::start_with(Shape { peers: 1, slots: 1, replication: 1 }, |_| {});
    let page =
        std::fs::read_to_string(readme::root().join("docs/reference/metrics.md")).expect("the page exists");
    let metrics = cluster.get(0, "/metrics").text();
    let types = metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let (known, unknown): (Vec<_>, Vec<_>) =
        types.partition(|(name, kind)| page.contains(&format!("| `{name}` | {kind} |")));
    assert!(known.len() > 30 && unknown.is_empty(), "unknown: {unknown:?}");
}

/// Starts a peer with the documented ports. Each server has its own loopback address.
fn start_server(dir: &Path, address: &str) -> RunningCommand {
    let mut command = program::command(&["node", "run"]);
    for (option, port) in [("--client-listen", 8000), ("--peer-listen", 8100), ("--admin-listen", 8200)] {
        command.args([option, &format!("{address}:{port}")]);
    }
    command.arg("--data-dir").arg(dir.join(address)).arg("--tls-dir").arg(dir);
    command.arg("--secret-file").arg(dir.join("secret")).arg("--token-file").arg(dir.join("token"));
    // A failed test drops the command, which closes its stdin.
    command.arg("--end-with-stdin").stdin(Stdio::piped());
    RunningCommand::start(command)
}

#[test]
fn documented_scripts_create_grow_and_shrink_a_hypercube_on_servers() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let scripts = readme::blocks(SERVERS_MARK).into_iter().map(|lines| lines.join("\n"));
    let scripts: Vec<String> =
        scripts.map(|script| script.replace("/etc/hcube", &dir.path().to_string_lossy())).collect();
    let [secrets, settings, scripts @ ..] = &scripts[..] else { panic!("{scripts:?}") };
    assert_eq!(scripts.len(), 3, "create, add, remove");
    let _ = run(bash(secrets, dir.path())).expect_code(0);
    // Concurrent test processes use other addresses.
    let process = std::process::id();
    let net = format!("127.{}.{}", 1 + process / 250 % 250, process % 250);
    let servers = [1, 2, 3, 4].map(|number| (format!("server{number}"), format!("{net}.{number}")));
    let peers = servers.each_ref().map(|(_, address)| start_server(dir.path(), address));
    let client = http::client();
    for (_, address) in &servers {
        eventually("a peer that has started", seconds(30), || {
            HttpResponse::of(&client, client.get(format!("http://{address}:8000/healthz"))).ok()
        });
    }
    let token = std::fs::read_to_string(dir.path().join("token")).expect("the first script writes a token");
    for (script, members) in scripts.iter().zip([3, 4, 3]) {
        let script = format!("{settings}\n{script}");
        let script = servers.iter().fold(script, |script, (name, address)| script.replace(name, address));
        let _ = run(bash(&script, dir.path())).ok();
        let cluster = eventually("a hypercube that is ready", seconds(60), || {
            let url = |path: &str| format!("https://{}:8000{path}", servers[0].1);
            let get = |path: &str| client.get(url(path)).bearer_auth(token.trim());
            let ready = HttpResponse::of(&client, get("/readyz")).ok()?;
            (ready.status == 200).then(|| HttpResponse::of(&client, get("/v1/cluster")).ok()).flatten()
        });
        assert_eq!(cluster.json()["peers"], members, "{script}\n{cluster}");
    }
    for peer in peers {
        let _ = peer.kill();
    }
}

#[test]
fn install_script_refuses_a_damaged_archive() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().display();
    let release = format!(
        "mkdir -p {path}/latest/download && cd {path}/latest/download
        printf '#!/bin/sh\necho hcube 1.2.3\n' >hcube && chmod +x hcube
        tar -czf hcube-linux-$(uname -m).tar.gz hcube && sha256sum *.tar.gz >SHA256SUMS"
    );
    let _ = run(bash(&release, dir.path())).expect_code(0);
    let install = |code| {
        let mut install = bash("deploy/install.sh", dir.path());
        install
            .env("HCUBE_RELEASES", format!("file://{path}"))
            .env("HCUBE_INSTALL_DIR", dir.path().join("new"));
        run(install).expect_code(code).stdout
    };
    assert!(install(0).contains("hcube 1.2.3"));
    let _ =
        run(bash(&format!("rm {path}/new/hcube; echo >>$(ls {path}/latest/download/*.gz)"), dir.path())).ok();
    let _ = install(1);
    assert!(!dir.path().join("new/hcube").exists());
}

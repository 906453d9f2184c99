//! `hcube server` without systemd: three servers on this machine, as docs/servers.md describes them.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use hcube_tests::cluster::free_base_port;
use hcube_tests::{eventually, program, readme, seconds};
use rustix::process::{Pid, Signal, kill_process};

const MARK: &str = "<!-- tested on one machine -->";

/// A command that runs a peer. The peer ends with it.
pub struct Terminal(Child);

impl Drop for Terminal {
    fn drop(&mut self) {
        // Errors mean that it has ended.
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// The command of a line such as `NAME=VALUE hcube WORD... # comment`.
pub fn command(line: &str, dir: &Path) -> Command {
    let words: Vec<&str> = line.split_whitespace().take_while(|word| *word != "#").collect();
    let at = words.iter().position(|word| *word == "hcube").expect("each line runs hcube");
    let mut command = program::command(&words[at + 1..]);
    command.envs(words[..at].iter().filter_map(|word| word.split_once('='))).current_dir(dir);
    command
}

/// Starts a server and waits until its command only supervises the peer. Returns stdout as well.
pub fn start(line: &str, dir: &Path) -> (Terminal, String) {
    let (stdout, stderr) =
        (dir.join("stdout"), dir.join(format!("stderr-{}", fs::read_dir(dir).into_iter().flatten().count())));
    let create = |path| Stdio::from(File::create(path).expect("the directory is writable"));
    let child = command(line, dir).stdout(create(&stdout)).stderr(create(&stderr)).spawn();
    let mut terminal = Terminal(child.expect("the program starts"));
    eventually(line, seconds(120), || {
        let log = fs::read_to_string(&stderr).ok()?;
        assert!(matches!(terminal.0.try_wait(), Ok(None)), "{line} has ended:\n{log}");
        log.contains("hcube server run --config-dir").then_some(())
    });
    (terminal, fs::read_to_string(stdout).expect("the file was created"))
}

#[test]
fn three_documented_servers_run_until_they_are_interrupted() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, base) = (dir.path(), free_base_port(4));
    let at_ports = |line: &str| {
        let word = |word: &str| match word.rsplit(':').next().and_then(|port| port.parse::<u16>().ok()) {
            Some(port @ 8000..8004) => word.replace(&port.to_string(), &(port - 8000 + base).to_string()),
            _ => word.to_owned(),
        };
        line.split(' ').map(word).collect::<Vec<_>>().join(" ")
    };
    let (mut terminals, mut invitation) = (Vec::new(), String::new());
    for line in readme::blocks(MARK).concat() {
        let line = at_ports(&line).replace("TOKEN", &invitation);
        if !line.contains("--foreground") {
            let _ = program::run(command(&line, dir)).ok();
            continue;
        }
        let (terminal, printed) = start(&line, dir);
        terminals.push(terminal);
        if let Some(printed) = printed.strip_prefix("HCUBE_INVITATION=") {
            invitation = printed.split(' ').next().unwrap().to_owned();
        }
    }
    assert_eq!(terminals.len(), 3);
    let run = |line: &str| program::run(command(&at_ports(line), dir));
    let cluster = run("HCUBE_CONFIG_DIR=two hcube cluster status -o json").json();
    let replicas =
        cluster["slots"].as_array().unwrap().iter().map(|slot| slot["replicas"].as_array().unwrap().len());
    assert_eq!(replicas.min(), Some(3), "{cluster}");

    // The peer at this port accepts the token, but is that of another server.
    let join = "hcube server join 127.0.0.1:8000 --address 127.0.0.1 --config-dir four --data-dir four/data";
    let refused = run(&format!("HCUBE_INVITATION={invitation} {join} --base-port 8001")).expect_code(1);
    assert!(refused.stderr.contains("--base-port"), "{refused}");

    let mut first = terminals.remove(0);
    kill_process(Pid::from_child(&first.0), Signal::INT).unwrap();
    let ended = eventually("the end of the command", seconds(60), || first.0.try_wait().unwrap());
    assert!(ended.success(), "{ended}");
    let _ = run("hcube server status --config-dir one").expect_code(5);
    eventually("the message at the other servers", seconds(60), || {
        (run("HCUBE_CONFIG_DIR=three hcube pull greetings").stdout == "hello\n").then_some(())
    });
    // SIGKILL gives the commands no chance to stop their peers.
    drop(terminals);
    eventually("the end of all peers", seconds(60), || {
        (base..base + 3).all(|port| std::net::TcpStream::connect(("127.0.0.1", port)).is_err()).then_some(())
    });
}

//! A real object store on 127.0.0.1, with the bucket `archive`. It is killed when dropped.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::cluster::free_base_port;
use crate::readme;
use crate::wait::{eventually, seconds};

#[derive(Debug)]
pub struct StoreServer {
    pub port: u16,
    child: Child,
    dir: TempDir,
}

impl StoreServer {
    /// `script` is `seaweedfs` or `azurite`.
    pub fn start(script: &str) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let port = free_base_port(9);
        let mut command = Command::new(readme::root().join("tests").join(script));
        let child = command
            .arg(dir.path())
            .arg(port.to_string())
            .stdin(Stdio::null())
            .spawn()
            .expect("the script starts");
        let mut server = Self { port, child, dir };
        // The first run downloads it.
        eventually(script, seconds(600), || {
            let dir = server.dir.path();
            assert!(
                matches!(server.child.try_wait(), Ok(None)),
                "{script} has ended: {:?}",
                std::fs::read_to_string(dir.join("log"))
            );
            dir.join("ready").exists().then_some(())
        });
        server
    }

    /// The directory for `--credentials`.
    pub fn credentials(&self) -> PathBuf {
        self.dir.path().join("credentials")
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("a child exists until it is awaited");
    }
}

impl Drop for StoreServer {
    fn drop(&mut self) {
        // Errors mean that it has ended.
        let _ = (self.child.kill(), self.child.wait());
    }
}

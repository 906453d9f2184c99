//! Stands for the module `k8s` in a program without the feature `kubernetes`, whose first build takes less time.

use anyhow::bail;
use hcube_cli_common::connection::Connection;
use hcube_cli_common::output::Output;
use hcube_verify::bench::BenchArgs;

use crate::args::{K8sCommand, KubeArgs};

/// A port-forward that never exists.
#[derive(Debug)]
pub enum NoPortForward {}

pub use NoPortForward as PortForward;

impl NoPortForward {
    pub fn connection(&self) -> Connection {
        match *self {}
    }

    pub fn connection_with(&self, _token: &str) -> anyhow::Result<Connection> {
        match *self {}
    }

    pub fn admin_ports(&self) -> Connection {
        match *self {}
    }

    pub async fn token(&self) -> anyhow::Result<String> {
        match *self {}
    }

    pub fn last_error(&self) -> Option<String> {
        match *self {}
    }
}

pub async fn connect(_args: &KubeArgs) -> anyhow::Result<PortForward> {
    bail!(
        "this program was built without its Kubernetes client; \
         `cargo install --locked --path cli` installs the complete one"
    )
}

pub async fn run(_command: K8sCommand, args: &KubeArgs, _output: &Output) -> anyhow::Result<()> {
    connect(args).await.map(drop)
}

pub async fn bench(_: &BenchArgs, args: &KubeArgs, _: &Connection, _: &Output) -> anyhow::Result<()> {
    connect(args).await.map(drop)
}

pub async fn conditions(args: &KubeArgs) -> anyhow::Result<Vec<(bool, String)>> {
    connect(args).await.map(|_| Vec::new())
}

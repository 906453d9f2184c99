//! hcube through plain HTTP: one message for each request, over keep-alive connections to all peers in turn.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use http::Request;
use http::header::{CONTENT_TYPE, HOST};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use super::client_crate::{HcubeReader, HcubeWorker};
use super::hcube::HcubeClients;
use super::local::LocalHypercube;
use crate::scale::Workload;
use crate::system::{GroupKind, Mode, PublishClient, StartAt};

const ONLY_PUBLISHING: &str = "plain HTTP is measured for publishing only";

/// The clients of the column `hcube-http`.
#[derive(Debug, Clone, Copy)]
pub struct PlainHttp;

impl HcubeClients for PlainHttp {
    type Publisher = Connections;
    type Reader = HcubeReader;
    type Worker = HcubeWorker;

    fn settings(&self) -> Vec<(String, String)> {
        vec![(
            "publishing".into(),
            "one POST a message, HTTP/1.1, a kept-alive connection for each message in flight, connections \
             spread over all peers, leaders or not"
                .into(),
        )]
    }

    fn unsupported(&self, workload: Workload) -> Option<&'static str> {
        (!matches!(workload, Workload::W1 | Workload::W2 | Workload::W4)).then_some(ONLY_PUBLISHING)
    }

    async fn publisher(&self, hypercube: &LocalHypercube, topics: &[String], _: Mode) -> Result<Connections> {
        let paths = topics.iter().map(|topic| format!("/v1/topics/{topic}/messages")).collect();
        let hosts = hypercube.hosts();
        Ok(Connections {
            inner: Arc::new(Inner { hosts, paths, opened: AtomicUsize::new(0), idle: Mutex::default() }),
        })
    }

    async fn reader(&self, _: &LocalHypercube, _topic: &str, _: StartAt) -> Result<HcubeReader> {
        bail!(ONLY_PUBLISHING)
    }

    async fn worker(&self, _: &LocalHypercube, _topic: &str, _: GroupKind) -> Result<HcubeWorker> {
        bail!(ONLY_PUBLISHING)
    }
}

/// A pool of connections with one request in flight each.
#[derive(Debug)]
pub struct Connections {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    hosts: Vec<String>,
    paths: Vec<String>,
    opened: AtomicUsize,
    idle: Mutex<Vec<Connection>>,
}

#[derive(Debug)]
struct Connection {
    host: String,
    sender: SendRequest<Full<Bytes>>,
}

impl PublishClient for Connections {
    type Delivery = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

    fn window(&self, _payload_bytes: usize) -> usize {
        1
    }

    async fn enqueue(&self, topic: usize, payload: Bytes) -> Result<Self::Delivery> {
        let idle = self.inner.idle.lock().await.pop();
        let connection = match idle {
            Some(connection) => connection,
            None => self.inner.open().await?,
        };
        let inner = Arc::clone(&self.inner);
        Ok(Box::pin(async move { inner.publish(connection, topic, payload).await }))
    }
}

impl Inner {
    async fn open(&self) -> Result<Connection> {
        let turn = self.opened.fetch_add(1, Ordering::Relaxed) % self.hosts.len();
        let host = self.hosts[turn].clone();
        let stream = TcpStream::connect(&host).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Connection { host, sender })
    }

    async fn publish(&self, mut connection: Connection, topic: usize, payload: Bytes) -> Result<()> {
        let request = Request::post(&self.paths[topic])
            .header(HOST, &connection.host)
            .header(CONTENT_TYPE, "application/octet-stream");
        let answer = connection.sender.send_request(request.body(Full::new(payload))?).await?;
        let status = answer.status();
        let body = answer.into_body().collect().await?.to_bytes();
        ensure!(status.is_success(), "{status}: {}", String::from_utf8_lossy(&body));
        connection.sender.ready().await?;
        self.idle.lock().await.push(connection);
        Ok(())
    }
}

//! Runs with tasks as pods, against a peer in this process.

use std::cell::RefCell;
use std::sync::Arc;

use clap::{Args as _, FromArgMatches as _};
use hcube_cli_common::output::Format;
use hcube_cli_common::output::captured::Captured;
use hcube_client::Admin;
use hcube_load::pod::LoadPod;
use hcube_node::config::Secret;
use hcube_node::server::{self, Server};
use hcube_node::{Config, Node};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::*;

const TOKEN: &str = "a token of these tests";

struct OnePeer {
    client: Client,
    server: Server,
    node: Arc<Node>,
    _dir: tempfile::TempDir,
}

impl OnePeer {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let any = "127.0.0.1:0".parse().unwrap();
        let secret = || Secret::new(TOKEN.as_bytes()).unwrap();
        let config = Config {
            peer_listen: any,
            segment_bytes: 16 << 20,
            ..Config::new(dir.path(), secret(), secret())
        };
        let node = Arc::new(Node::start(config).await.unwrap());
        let server = Server::start(Arc::clone(&node), server::Config::default(), any, any).await.unwrap();
        let admin = Admin::new(format!("http://{}", server.admin_address()).parse().unwrap(), TOKEN).unwrap();
        let founder = json!({
            "incarnation": admin.identity().await.unwrap().incarnation,
            "vertex": 0,
            "peer_address": node.peer_address().to_string(),
            "client_address": server.client_address().to_string(),
        });
        let bootstrap =
            json!({"cluster_id": format!("{:032}", 1), "slots": 4, "replication": 1, "founders": [founder]});
        admin.bootstrap(&serde_json::from_value(bootstrap).unwrap()).await.unwrap();
        let client = Client::new([format!("http://{}", server.client_address()).parse().unwrap()]).unwrap();
        Self { client, server, node, _dir: dir }
    }

    async fn topics(&self) -> usize {
        self.client.list_topics().await.unwrap().len()
    }

    /// Waits until the command has created both topics.
    async fn topics_created(&self) {
        while self.topics().await < 2 {
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn stop(self) {
        self.server.shutdown().await;
        self.node.abandon();
    }
}

struct TaskPods {
    args: BenchArgs,
    plan: PodPlan,
    client: Client,
    /// Pods that can be scheduled.
    room: u16,
    command_timeout: Duration,
    tasks: RefCell<JoinSet<anyhow::Result<()>>>,
    stop: watch::Sender<bool>,
}

impl TaskPods {
    fn new(peer: &OnePeer, line: &str) -> Self {
        let matches = BenchArgs::augment_args(clap::Command::new("bench")).get_matches_from(line.split(' '));
        let args = BenchArgs::from_arg_matches(&matches).unwrap();
        Self {
            plan: PodPlan::new(&args),
            args,
            client: peer.client.clone(),
            room: u16::MAX,
            command_timeout: COMMAND_TIMEOUT,
            tasks: RefCell::default(),
            stop: watch::Sender::new(false),
        }
    }

    async fn run(&self, stop: impl Future<Output = ()>) -> anyhow::Result<Value> {
        let captured = Captured::default();
        run(&self.args, &self.plan, self, &self.client, stop, &captured.output(Format::Json)).await?;
        Ok(serde_json::from_str(&captured.text())?)
    }
}

impl LoadPods for TaskPods {
    async fn create(&self) -> anyhow::Result<()> {
        for index in 0..self.plan.pods.min(self.room) {
            let pod = LoadPod {
                topics: RunTopics::of(&self.plan.run)?,
                index,
                start_timeout: self.plan.start_timeout,
                command_timeout: self.command_timeout,
            };
            let (client, mut stop) = (self.client.clone(), self.stop.subscribe());
            let run = async move { pod.run(&client, async { _ = stop.wait_for(|stop| *stop).await }).await };
            self.tasks.borrow_mut().spawn(run);
        }
        Ok(())
    }

    async fn state(&self) -> anyhow::Result<PodsState> {
        while let Some(ended) = self.tasks.borrow_mut().try_join_next() {
            ended??;
        }
        let obstacle = (self.room < self.plan.pods).then(|| "no room".to_owned());
        Ok(PodsState { started: self.plan.pods.min(self.room), obstacle })
    }

    async fn delete(&self) -> anyhow::Result<()> {
        self.stop.send_replace(true);
        self.tasks.take().join_all().await;
        Ok(())
    }
}

#[tokio::test]
async fn a_run_reports_the_loads_of_all_pods_and_leaves_nothing() {
    let peer = OnePeer::start().await;
    let pods = TaskPods::new(&peer, "bench --pods 3 --clients 2 --duration 1s");
    let report = pods.run(std::future::pending()).await.unwrap();
    let rows = report["rows"].as_array().unwrap();
    assert_eq!(
        rows.iter().map(|row| row["api"].clone()).collect::<Vec<_>>(),
        BenchKind::ALL.map(BenchKind::api)
    );
    for row in rows {
        assert!(row["clients"] == 6 && row["count"].as_u64().unwrap() >= 6, "{row}");
        assert_eq!(row["threads"].as_array().unwrap().len(), 2, "{row}");
    }
    let requests =
        rows[0]["histogram"].as_array().unwrap().iter().map(|bucket| bucket["count"].as_u64().unwrap());
    assert_eq!(rows[0]["count"], requests.sum::<u64>());
    let mut threads = rows[0]["threads"].as_array().unwrap().iter();
    assert!(threads.all(|thread| thread["busy"].as_f64().unwrap() > 0.0), "{}", rows[0]);
    assert_eq!((peer.topics().await, pods.tasks.borrow().len()), (0, 0));
    peer.stop().await;
}

#[tokio::test]
async fn an_interrupted_run_leaves_nothing() {
    let peer = OnePeer::start().await;
    let pods = TaskPods::new(&peer, "bench --pods 2 --clients 1 --duration 1h");
    assert!(pods.run(peer.topics_created()).await.is_err());
    assert_eq!((peer.topics().await, pods.tasks.borrow().len()), (0, 0));
    peer.stop().await;
}

#[tokio::test]
async fn the_pods_of_a_killed_command_delete_the_topics_and_end() {
    let peer = OnePeer::start().await;
    let mut pods = TaskPods::new(&peer, "bench --pods 2 --clients 1");
    pods.command_timeout = Duration::from_secs(1);
    pods.create().await.unwrap();
    RunTopics::of(&pods.plan.run).unwrap().create(&peer.client, 1).await.unwrap();
    let ended = pods.tasks.take().join_all().await;
    assert!(ended.iter().any(Result::is_err), "{ended:?}");
    assert_eq!(peer.topics().await, 0);
    peer.stop().await;
}

#[tokio::test]
async fn the_error_of_a_pod_ends_the_run() {
    let peer = OnePeer::start().await;
    // Larger than a batch may be.
    let pods = TaskPods::new(&peer, "bench --pods 2 --clients 1 --duration 1s --size 50000");
    let error = pods.run(std::future::pending()).await.unwrap_err();
    assert!(format!("{error:#}").contains(BenchKind::PublishBatches.api()), "{error:#}");
    assert_eq!(peer.topics().await, 0);
    peer.stop().await;
}

#[tokio::test]
async fn pods_that_do_not_start_are_reported_with_their_obstacle() {
    let peer = OnePeer::start().await;
    let mut pods = TaskPods::new(&peer, "bench --pods 2 --start-timeout 1s");
    pods.room = 1;
    let error = pods.run(std::future::pending()).await.unwrap_err();
    assert!(error.to_string().contains("no room"), "{error}");
    assert_eq!((peer.topics().await, pods.tasks.borrow().len()), (0, 0));
    peer.stop().await;
}

#[test]
fn a_load_fills_at_most_a_tenth_of_the_free_space() {
    assert_eq!(messages_max(10_000_000, 4, 872).unwrap(), 200);
    assert!(messages_max(3_000_000, 4, 872).is_err());
}

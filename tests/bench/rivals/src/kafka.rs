//! Apache Kafka: combined brokers and controllers (KRaft), topics with one partition and three replicas.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use hcube_compare::scale::Workload;
use hcube_compare::servers::{ServerProcess, Servers, free_ports};
use hcube_compare::system::{Each, GroupKind, Launcher, Mode, StartAt, System, WorkClient};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::RDKafkaErrorCode;

use crate::kafka_client::{KafkaClients, KafkaPublisher, KafkaReader};

/// Heap of a broker.
const HEAP_MIB: u32 = 768;
/// JVM options of Kafka's own start script.
const JVM: [&str; 6] = [
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-Djava.awt.headless=true",
];
/// A cluster id is 16 bytes in base 64.
const CLUSTER_ID: &str = "aGN1YmUtYmVuY2gtMDAwMQ";
const CERTIFICATE: &str = "ca.crt";
/// Time limit for requests to the brokers.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A column for Kafka.
#[derive(Debug)]
pub struct Kafka {
    name: &'static str,
    jars: PathBuf,
    linger_ms: String,
    syncs: bool,
    has_tls: bool,
}

impl Kafka {
    /// `kafka-sync` syncs every message, the others leave that to the operating system. `kafka-tls` has TLS for clients and brokers.
    pub fn new(name: &'static str, jars: PathBuf, linger_ms: String) -> Self {
        Self { name, jars, linger_ms, syncs: name == "kafka-sync", has_tls: name == "kafka-tls" }
    }

    fn java(&self) -> Command {
        let mut command = Command::new("java");
        command.arg("-cp").arg(self.jars.join("*")).arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");
        command
    }

    fn version(&self) -> String {
        let jars = std::fs::read_dir(&self.jars).into_iter().flatten().flatten();
        let mut names = jars.filter_map(|entry| entry.file_name().into_string().ok());
        names.find(|name| name.starts_with("kafka_")).unwrap_or_else(|| "no kafka_*.jar".into())
    }

    fn format(&self, config: &Path) -> Result<()> {
        let mut command = self.java();
        command.args(["-Xmx256m", "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c"]).arg(config);
        let output = command.stdin(Stdio::null()).output().context("cannot run java")?;
        ensure!(
            output.status.success(),
            "kafka.tools.StorageTool: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    }
}

/// Creates one self-signed certificate for all brokers.
fn tls_settings(dir: &Path) -> Result<String> {
    let arguments = "req -x509 -newkey rsa:2048 -nodes -subj /CN=bench -addext subjectAltName=IP:127.0.0.1 -keyout - -out";
    let certificate = dir.join(CERTIFICATE);
    let output = Command::new("openssl")
        .args(arguments.split(' '))
        .arg(&certificate)
        .output()
        .context("cannot run openssl")?;
    ensure!(output.status.success(), "openssl: {}", String::from_utf8_lossy(&output.stderr));
    let keys = dir.join("keys.pem");
    std::fs::write(&keys, [output.stdout, std::fs::read(&certificate)?].concat())?;
    let stores = [("keystore", keys), ("truststore", certificate)];
    Ok(stores
        .map(|(name, file)| format!("ssl.{name}.type=PEM\nssl.{name}.location={}\n", file.display()))
        .concat())
}

impl Launcher for Kafka {
    type System = Running;

    fn name(&self) -> &'static str {
        self.name
    }

    fn settings(&self) -> Vec<(String, String)> {
        let sync = if self.syncs { "log.flush.interval.messages=1" } else { "no sync of its own (default)" };
        let java = Command::new("java").arg("-version").output().map(|output| {
            String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default().to_owned()
        });
        vec![
            (
                "version".into(),
                format!("{}, {}", self.version(), java.unwrap_or_else(|error| error.to_string())),
            ),
            (
                "servers".into(),
                format!(
                    "combined KRaft, replication factor 3, min.insync.replicas=2, {sync}, heap {HEAP_MIB} MiB"
                ),
            ),
            (
                "publishing".into(),
                format!(
                    "rdkafka (librdkafka {}), acks=all; linger 0 ms (W1, W6 latency), {} ms (W2, W4), 5 ms and batches \
                     of 1 MB (W3, W5, W6 full speed), 0 ms and idempotent (W7)",
                    rdkafka::util::get_rdkafka_version().1,
                    self.linger_ms,
                ),
            ),
            ("reading".into(), "rdkafka's BaseConsumer, partition assigned, no group".into()),
        ]
    }

    fn unsupported(&self, workload: Workload) -> Option<&'static str> {
        if self.has_tls && workload != Workload::W5 {
            return Some("TLS is compared for reads only");
        }
        if workload == Workload::W9 {
            return Some("it compares hcube with itself");
        }
        (workload == Workload::W10)
            .then_some("work queues need share groups, which librdkafka does not support")
    }

    async fn launch(&self, dir: &Path, peers: u16) -> Result<Running> {
        let count = usize::from(peers);
        let ports = free_ports(2 * count)?;
        let (brokers, controllers) = ports.split_at(count);
        let voters: Vec<String> = controllers
            .iter()
            .enumerate()
            .map(|(number, port)| format!("{number}@127.0.0.1:{port}"))
            .collect();
        let (protocol, tls) =
            if self.has_tls { ("SSL", tls_settings(dir)?) } else { ("PLAINTEXT", String::new()) };
        let mut security = vec![("security.protocol", protocol.into())];
        security
            .extend(self.has_tls.then(|| ("ssl.ca.location", dir.join(CERTIFICATE).display().to_string())));
        let mut configs = Vec::new();
        for number in 0..count {
            let flush = if self.syncs { "log.flush.interval.messages=1\n" } else { "" };
            let config = format!(
                "process.roles=broker,controller\nnode.id={number}\ncontroller.quorum.voters={}\n\
                 listeners=BROKER://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{}\n\
                 advertised.listeners=BROKER://127.0.0.1:{broker}\ncontroller.listener.names=CONTROLLER\n\
                 listener.security.protocol.map=BROKER:{protocol},CONTROLLER:PLAINTEXT\nlog.dirs={}\n\
                 default.replication.factor=3\nmin.insync.replicas=2\nauto.create.topics.enable=false\n\
                 inter.broker.listener.name=BROKER\n{flush}{tls}",
                voters.join(","),
                controllers[number],
                dir.join(format!("k{number}")).display(),
                broker = brokers[number],
            );
            let path = dir.join(format!("k{number}.properties"));
            std::fs::write(&path, config)?;
            self.format(&path)?;
            configs.push(path);
        }
        // Storage is formatted only once, so it does not count as starting time.
        let started = Instant::now();
        let mut servers = Servers::default();
        for (number, config) in configs.iter().enumerate() {
            let mut command = self.java();
            command.args([format!("-Xms{HEAP_MIB}m"), format!("-Xmx{HEAP_MIB}m")]).args(JVM);
            command.arg("kafka.Kafka").arg(config).current_dir(dir);
            servers.0.push(ServerProcess::start(&mut command, &dir.join(format!("k{number}.log")))?);
        }
        let hosts: Vec<String> = brokers.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        Ok(Running {
            servers,
            started,
            clients: KafkaClients { hosts: hosts.join(","), linger_ms: self.linger_ms.clone(), security },
            syncs: self.syncs,
            dir: dir.to_owned(),
        })
    }
}

/// A running Kafka cluster.
#[derive(Debug)]
pub struct Running {
    servers: Servers,
    started: Instant,
    clients: KafkaClients,
    syncs: bool,
    dir: PathBuf,
}

impl Running {
    fn admin(&self) -> Result<AdminClient<DefaultClientContext>> {
        Ok(self.clients.config().create()?)
    }
}

/// Kafka takes no part in the workload with a work queue.
#[derive(Debug)]
pub enum NoWorker {}

impl WorkClient for NoWorker {
    async fn work(&mut self, _max: usize, _wait: Duration, _each: Each<'_>) -> Result<()> {
        match *self {}
    }

    async fn finish(self) -> Result<()> {
        match self {}
    }
}

impl System for Running {
    type Publisher = KafkaPublisher;
    type Reader = KafkaReader;
    type Worker = NoWorker;

    fn servers(&self) -> &Servers {
        &self.servers
    }

    fn kafka_hosts(&self) -> Option<String> {
        Some(self.clients.hosts.clone())
    }

    fn started(&self) -> Instant {
        self.started
    }

    async fn create_topics(&self, names: &[String]) -> Result<()> {
        let admin = self.admin()?;
        let began = Instant::now();
        let mut left: Vec<String> = names.to_vec();
        while !left.is_empty() {
            let some = left.len().min(200);
            let topics = left[..some].iter().map(|name| NewTopic::new(name, 1, TopicReplication::Fixed(3)));
            let topics: Vec<NewTopic<'_>> = topics.collect();
            let options = AdminOptions::new()
                .operation_timeout(Some(Duration::from_secs(20)))
                .request_timeout(Some(Duration::from_secs(25)));
            let answer = admin.create_topics(&topics, &options).await;
            let mut problem = None;
            match answer {
                Ok(answers) => {
                    let is_made = |answer: &_| match answer {
                        Ok(name) | Err((name, RDKafkaErrorCode::TopicAlreadyExists)) => {
                            Some(String::clone(name))
                        }
                        Err((name, code)) => {
                            problem = Some(format!("{name}: {code}"));
                            None
                        }
                    };
                    let made: std::collections::HashSet<String> =
                        answers.iter().filter_map(is_made).collect();
                    left.retain(|name| !made.contains(name));
                }
                Err(error) => problem = Some(error.to_string()),
            }
            if let Some(problem) = problem {
                ensure!(began.elapsed() < TIMEOUT, "topics cannot be created: {problem}");
                self.servers.check(|number| self.dir.join(format!("k{number}.log")))?;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }

    async fn worker(&self, _topic: &str, _kind: GroupKind) -> Result<NoWorker> {
        bail!("librdkafka does not support share groups")
    }

    async fn check_settings(&self) -> Result<()> {
        let admin = self.admin()?;
        for number in 0..self.servers.0.len() {
            let broker = ResourceSpecifier::Broker(i32::try_from(number)?);
            let answers = admin.describe_configs([&broker], &AdminOptions::new()).await?;
            let answer = answers.into_iter().next().context("no response")?;
            let answer = answer.map_err(|code| anyhow!("broker {number}: {code}"))?;
            let value =
                |name: &str| answer.get(name).and_then(|entry| entry.value.clone()).unwrap_or_default();
            let (flush, replicas) = (value("log.flush.interval.messages"), value("min.insync.replicas"));
            ensure!((flush == "1") == self.syncs, "broker {number} has log.flush.interval.messages={flush}");
            ensure!(replicas == "2", "broker {number} has min.insync.replicas={replicas}");
        }
        Ok(())
    }

    async fn publisher(&self, topics: &[String], mode: Mode) -> Result<KafkaPublisher> {
        self.clients.publisher(topics, mode).await
    }

    async fn reader(&self, topic: &str, start: StartAt) -> Result<KafkaReader> {
        self.clients.reader(topic, start).await
    }

    async fn leader(&self, topic: &str) -> Result<usize> {
        let (consumer, topic) = (self.clients.consumer()?, topic.to_owned());
        let metadata = tokio::task::spawn_blocking(move || {
            consumer.fetch_metadata(Some(&topic), Duration::from_secs(20))
        });
        let metadata = metadata.await??;
        let partition = metadata.topics().first().and_then(|topic| topic.partitions().first());
        Ok(usize::try_from(partition.context("the topic has no partition")?.leader())?)
    }
}

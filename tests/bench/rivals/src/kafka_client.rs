//! Clients of Kafka's protocol, through librdkafka.

use std::pin::Pin;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use bytes::Bytes;
use hcube_compare::system::{Each, Mode, PublishClient, ReadClient, StartAt};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message as _;
use rdkafka::producer::{FutureProducer, FutureRecord, Producer as _};
use rdkafka::{Offset, TopicPartitionList};

/// Messages in flight for maximum throughput.
const WINDOW: usize = 1 << 17;
/// Bytes in flight: several batches for each request.
const WINDOW_BYTES: usize = 32 << 20;
/// Maximum number of messages handled before the time is checked.
const READ_MESSAGES: usize = 10_000;
/// Time limit for the first answer about a new topic.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Makes clients of one cluster.
#[derive(Debug)]
pub struct KafkaClients {
    /// Addresses of the servers, separated by commas.
    pub hosts: String,
    /// `linger.ms` for several callers that publish at once.
    pub linger_ms: String,
    /// The settings for TLS and the login.
    pub security: Vec<(&'static str, String)>,
}

impl KafkaClients {
    pub fn config(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", &self.hosts).set("log_level", "0");
        // Reconnect quickly to a restarted broker.
        config.set("reconnect.backoff.ms", "20").set("reconnect.backoff.max.ms", "200");
        for (name, value) in &self.security {
            config.set(*name, value);
        }
        config
    }

    pub fn consumer(&self) -> Result<BaseConsumer> {
        Ok(self
            .config()
            .set("group.id", "bench")
            .set("enable.auto.commit", "false")
            .set("fetch.wait.max.ms", "500")
            .set("fetch.error.backoff.ms", "20")
            // By default, the client waits a second once a fast server has filled its queue.
            .set("fetch.queue.backoff.ms", "10")
            .set("queued.min.messages", "1000000")
            .set("fetch.message.max.bytes", "8388608")
            .create()?)
    }

    pub async fn publisher(&self, topics: &[String], mode: Mode) -> Result<KafkaPublisher> {
        let mut config = self.config();
        config
            .set("acks", "all")
            .set("queue.buffering.max.messages", "1000000")
            .set("queue.buffering.max.kbytes", "262144")
            .set("message.timeout.ms", "120000")
            .set("retry.backoff.ms", "20")
            .set("topic.metadata.refresh.fast.interval.ms", "50");
        match mode {
            Mode::Batched => {
                config.set("linger.ms", "5").set("batch.size", "1000000").set("batch.num.messages", "100000");
            }
            Mode::Steady => {
                config.set("linger.ms", "100");
            }
            Mode::Prompt => {
                config.set("linger.ms", "0");
            }
            Mode::Shared => {
                config.set("linger.ms", &self.linger_ms);
            }
            Mode::Idempotent => {
                config.set("linger.ms", "0").set("enable.idempotence", "true");
            }
        }
        let producer: FutureProducer = config.create()?;
        // Look up the leaders now. Otherwise the first message would wait for metadata.
        let (asked, topic) = (producer.clone(), topics.first().cloned());
        tokio::task::spawn_blocking(move || {
            asked.client().fetch_metadata(topic.as_deref(), Duration::from_secs(20)).map(|_| ())
        })
        .await??;
        Ok(KafkaPublisher { producer, partitions: topics.iter().map(|topic| (topic.clone(), 0)).collect() })
    }

    pub async fn reader(&self, topic: &str, start: StartAt) -> Result<KafkaReader> {
        self.reader_of(topic, 1, start).await
    }

    /// See [`hcube_compare::system::System::partitioned_topic`].
    pub async fn partitioned_topic(&self, topic: &str, count: u16) -> Result<(KafkaPublisher, KafkaReader)> {
        let admin: AdminClient<DefaultClientContext> = self.config().create()?;
        let new = NewTopic::new(topic, count.into(), TopicReplication::Fixed(3));
        match admin.create_topics([&new], &AdminOptions::new()).await?.pop() {
            Some(Ok(_) | Err((_, RDKafkaErrorCode::TopicAlreadyExists))) => {}
            other => bail!("cannot create topic {topic}: {other:?}"),
        }
        let reader = self.reader_of(topic, count.into(), StartAt::Latest).await?;
        let mut publisher = self.publisher(&[topic.to_owned()], Mode::Steady).await?;
        publisher.partitions = (0..count.into()).map(|partition| (topic.to_owned(), partition)).collect();
        Ok((publisher, reader))
    }

    async fn reader_of(&self, topic: &str, partitions: i32, start: StartAt) -> Result<KafkaReader> {
        let consumer = self.consumer()?;
        let topic = topic.to_owned();
        let consumer = tokio::task::spawn_blocking(move || {
            let mut assigned = TopicPartitionList::new();
            for partition in 0..partitions {
                let (_, end) = watermarks(&consumer, &topic, partition)?;
                let from = if start == StartAt::Earliest { Offset::Beginning } else { Offset::Offset(end) };
                assigned.add_partition_offset(&topic, partition, from)?;
            }
            consumer.assign(&assigned)?;
            anyhow::Ok(consumer)
        })
        .await??;
        Ok(KafkaReader { consumer })
    }
}

/// The first and last offset of a partition, once it has a leader.
fn watermarks(consumer: &BaseConsumer, topic: &str, partition: i32) -> Result<(i64, i64)> {
    let began = Instant::now();
    loop {
        match consumer.fetch_watermarks(topic, partition, Duration::from_secs(10)) {
            Ok(found) => return Ok(found),
            Err(error) if began.elapsed() > TIMEOUT => return Err(error.into()),
            Err(_) => std::thread::sleep(Duration::from_millis(50)),
        }
    }
}

/// A producer with its topics and partitions.
pub struct KafkaPublisher {
    producer: FutureProducer,
    partitions: Vec<(String, i32)>,
}

impl PublishClient for KafkaPublisher {
    type Delivery = Pin<Box<dyn Future<Output = Result<()>> + Send>>;

    fn window(&self, payload_bytes: usize) -> usize {
        WINDOW.min(WINDOW_BYTES / payload_bytes)
    }

    async fn enqueue(&self, topic: usize, payload: Bytes) -> Result<Self::Delivery> {
        let (topic, partition) = &self.partitions[topic];
        loop {
            let record = FutureRecord::<(), _>::to(topic).partition(*partition).payload(&payload[..]);
            match self.producer.send_result(record) {
                Ok(delivery) => {
                    return Ok(Box::pin(async move {
                        delivery.await?.map_err(|(error, _)| error)?;
                        Ok(())
                    }));
                }
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                Err((error, _)) => return Err(error.into()),
            }
        }
    }
}

/// A consumer of one topic.
pub struct KafkaReader {
    consumer: BaseConsumer,
}

impl ReadClient for KafkaReader {
    async fn read(&mut self, each: Each<'_>) -> Result<()> {
        // `poll` blocks in librdkafka. The runtime continues on other threads.
        tokio::task::block_in_place(|| {
            let mut timeout = Duration::from_millis(200);
            for _ in 0..READ_MESSAGES {
                match self.consumer.poll(timeout) {
                    Some(Ok(message)) => each(message.payload().unwrap_or_default()),
                    // Unreachable brokers are a temporary error.
                    Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::BrokerTransportFailure))) => {}
                    Some(Err(error)) => return Err(error.into()),
                    None => return Ok(()),
                }
                timeout = Duration::ZERO;
            }
            Ok(())
        })
    }
}

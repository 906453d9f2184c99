import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.LongAdder;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The client of W12: JavaCommitters SERVERS TOPIC CONSUMERS WARM_SECONDS MEASURE_SECONDS
 *
 * Each consumer has a group of its own, and commits after each message. Prints the commits per second.
 */
public record JavaCommitters(String servers, String topic, CountDownLatch reading, LongAdder commits) {
    /** More than a consumer reads during a run. */
    private static final int MESSAGES = 200_000;

    public static void main(String[] arguments) throws InterruptedException {
        var consumers = Integer.parseInt(arguments[2]);
        var client = new JavaCommitters(arguments[0], arguments[1], new CountDownLatch(consumers), new LongAdder());
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        client.fill();
        for (var number = 0; number < consumers; number++) {
            var group = "w12-" + number;
            new Thread(() -> client.consume(group)).start();
        }
        client.reading.await();
        Thread.sleep((long) (Double.parseDouble(arguments[3]) * 1e3));
        var before = client.commits.sum();
        var begin = System.nanoTime();
        Thread.sleep((long) (Double.parseDouble(arguments[4]) * 1e3));
        System.out.println((client.commits.sum() - before) * 1e9 / (System.nanoTime() - begin));
        Runtime.getRuntime().halt(0);
    }

    private void fill() {
        var serializer = new ByteArraySerializer();
        try (var producer = new KafkaProducer<>(Map.of("bootstrap.servers", servers), serializer, serializer)) {
            for (var number = 0; number < MESSAGES; number++) {
                producer.send(new ProducerRecord<>(topic, new byte[16]));
            }
        }
    }

    private void consume(String group) {
        var deserializer = new ByteArrayDeserializer();
        Map<String, Object> settings =
            Map.of("bootstrap.servers", servers, "group.id", group, "enable.auto.commit", false, "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(settings, deserializer, deserializer)) {
            consumer.subscribe(List.of(topic));
            while (true) {
                for (var record : consumer.poll(Duration.ofSeconds(1))) {
                    consumer.commitSync(Map.of(new TopicPartition(topic, record.partition()), new OffsetAndMetadata(record.offset() + 1)));
                    commits.increment();
                    if (record.offset() == 0) {
                        reading.countDown();
                    }
                }
            }
        }
    }
}

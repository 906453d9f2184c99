import java.util.Map;
import java.util.Random;
import java.util.stream.IntStream;
import java.util.stream.LongStream;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The client of W11: JavaProducer SERVERS TOPIC_PREFIX TOPICS BYTES WARM_SECONDS MEASURE_SECONDS
 *
 * Prints messages per second and the 99th percentile of the latency in milliseconds, for one topic and then for all.
 */
public record JavaProducer(KafkaProducer<byte[], byte[]> producer, String[] topics, byte[] payload) {
    /** A light load comes first, because the JIT compilers get hardly any CPU time under a full one. */
    private static final int LIGHT_ROUNDS = 300;
    private static final int LIGHT_MESSAGES = 1000;

    public static void main(String[] arguments) throws InterruptedException {
        var topics = IntStream.range(0, Integer.parseInt(arguments[2])).mapToObj(number -> arguments[1] + number).toArray(String[]::new);
        var payload = new byte[Integer.parseInt(arguments[3])];
        new Random().nextBytes(payload);
        var warmNanos = (long) (Double.parseDouble(arguments[4]) * 1e9);
        var measureNanos = (long) (Double.parseDouble(arguments[5]) * 1e9);
        var serializer = new ByteArraySerializer();
        try (var producer = new KafkaProducer<>(Map.of("bootstrap.servers", arguments[0]), serializer, serializer)) {
            var client = new JavaProducer(producer, topics, payload);
            client.warmUp();
            client.measure(1, warmNanos, measureNanos);
            client.measure(topics.length, warmNanos, measureNanos);
        }
    }

    private void warmUp() throws InterruptedException {
        for (var round = 0; round < LIGHT_ROUNDS; round++) {
            for (var number = 0; number < LIGHT_MESSAGES; number++) {
                producer.send(new ProducerRecord<>(topics[(round + number % 10) % topics.length], payload));
            }
            producer.flush();
            Thread.sleep(20);
        }
    }

    private void measure(int topicsUsed, long warmNanos, long measureNanos) {
        var begin = System.nanoTime() + warmNanos;
        var end = begin + measureNanos;
        // Only the producer's own thread runs callbacks, and flush() waits for them.
        var latencies = LongStream.builder();
        for (var number = 0; System.nanoTime() < end; number++) {
            var sent = System.nanoTime();
            producer.send(new ProducerRecord<>(topics[number % topicsUsed], payload), (metadata, error) -> {
                if (error != null) {
                    error.printStackTrace();
                    Runtime.getRuntime().halt(1);
                }
                var now = System.nanoTime();
                if (now >= begin && now < end) {
                    latencies.add(now - sent);
                }
            });
        }
        producer.flush();
        var sorted = latencies.build().sorted().toArray();
        System.out.println(sorted.length * 1e9 / measureNanos + " " + sorted[(int) (sorted.length * 0.99)] / 1e6);
    }
}

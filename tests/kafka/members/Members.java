import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Like members.py, with the Java client. */
public record Members(int member, long began) implements ConsumerRebalanceListener {
    public static void main(String[] arguments) throws IOException {
        var settings = new Properties();
        settings.load(Files.newBufferedReader(Path.of(arguments[0])));
        settings.put("enable.auto.commit", "false");
        settings.put("auto.offset.reset", "earliest");
        long began = System.nanoTime();
        for (int number = 0; number < Integer.parseInt(arguments[2]); number++) {
            var member = new Members(number, began);
            new Thread(() -> member.work(settings, arguments[1])).start();
        }
    }

    private void work(Properties settings, String topic) {
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic), this);
        while (true) {
            var records = consumer.poll(Duration.ofMillis(200));
            records.forEach(record -> System.out.println("record " + record.partition() + " " + record.offset()));
            if (!records.isEmpty()) {
                consumer.commitSync();
            }
        }
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        report("assigned", partitions);
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        report("revoked", partitions);
    }

    private void report(String event, Collection<TopicPartition> partitions) {
        System.out.println(event + " " + member + " " + partitions.size() + " " + (System.nanoTime() - began) / 1_000_000);
    }
}

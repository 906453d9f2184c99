import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.Properties;
import java.util.Scanner;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Like numbered.py, with the Java client. After a fatal error, `send` throws or all messages fail. */
public class Numbered {
    public static void main(String[] arguments) throws IOException {
        var settings = new Properties();
        settings.load(Files.newBufferedReader(Path.of(arguments[0])));
        var topic = arguments[1];
        var leaders = new HashMap<Integer, Integer>();
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (var input = new Scanner(System.in); input.hasNext(); ) {
                int partition = Integer.parseInt(input.next());
                var number = input.next();
                for (var known : producer.partitionsFor(topic)) {
                    Integer leader = known.leader() == null ? -1 : known.leader().id();
                    if (!leader.equals(leaders.put(known.partition(), leader))) {
                        System.out.println("leader " + known.partition() + " " + leader);
                    }
                }
                producer.send(new ProducerRecord<>(topic, partition, settings.getProperty("client.id"), number), (stored, error) -> {
                    if (error == null) {
                        System.out.println("acknowledged " + number + " " + stored.offset());
                    } else {
                        System.out.println("failed " + number + " " + error.getClass().getSimpleName());
                    }
                });
            }
        }
    }
}

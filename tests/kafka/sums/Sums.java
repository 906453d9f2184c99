import java.util.Map;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Materialized;

/**
 * Sums SERVERS STATE_DIRECTORY [GUARANTEE [NAME=VALUE]...]: adds the numbers of each key of the topic `numbers`,
 * and publishes every sum to `sums`.
 *
 * The value "delete" deletes a sum. The changelog is the topic `sums-store-changelog`.
 */
public class Sums {
    public static void main(String[] arguments) {
        var builder = new StreamsBuilder();
        builder.stream("numbers", Consumed.with(Serdes.String(), Serdes.String()))
            .groupByKey()
            .aggregate(() -> "0", (key, number, sum) -> add(sum, number), Materialized.as("store"))
            .toStream()
            .to("sums");
        var settings = new Properties();
        settings.putAll(Map.of(
            "application.id", "sums",
            "bootstrap.servers", arguments[0],
            "state.dir", arguments[1],
            "processing.guarantee", arguments.length > 2 ? arguments[2] : "at_least_once",
            "default.value.serde", Serdes.StringSerde.class,
            "statestore.cache.max.bytes", 0,
            "commit.interval.ms", 500,
            "session.timeout.ms", 10000));
        for (int at = 3; at < arguments.length; at++) {
            var setting = arguments[at].split("=", 2);
            settings.put(setting[0], setting[1]);
        }
        new KafkaStreams(builder.build(), settings).start();
    }

    private static String add(String sum, String number) {
        return number.equals("delete") ? null : Long.toString(Long.parseLong(sum) + Long.parseLong(number));
    }
}

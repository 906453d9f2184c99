import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.MapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.state.CheckpointListener;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Failing SERVERS INPUT OUTPUT NAMING: a Flink job that copies a topic exactly once, and fails after every fifth checkpoint.
 *
 * NAMING is the strategy for transactional ids, INCREMENTING or POOLING.
 */
public class Failing {
    public static void main(String[] arguments) throws Exception {
        var source = KafkaSource.<String>builder()
            .setBootstrapServers(arguments[0])
            .setTopics(arguments[1])
            .setGroupId("flink")
            .setValueOnlyDeserializer(new SimpleStringSchema())
            .build();
        var records = KafkaRecordSerializationSchema.<String>builder()
            .setTopic(arguments[2])
            .setKeySerializationSchema(new SimpleStringSchema())
            .setValueSerializationSchema(new SimpleStringSchema())
            .build();
        var sink = KafkaSink.<String>builder()
            .setBootstrapServers(arguments[0])
            .setRecordSerializer(records)
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("flink")
            .setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(arguments[3]))
            // Flink's default of an hour is above the maximum of Kafka and hcube.
            .setProperty("transaction.timeout.ms", "900000")
            .build();
        var settings = new Configuration();
        settings.setString("restart-strategy.type", "fixed-delay");
        settings.setString("restart-strategy.fixed-delay.attempts", "1000000");
        settings.setString("restart-strategy.fixed-delay.delay", "100 ms");
        settings.setString("rest.bind-address", "127.0.0.1");
        var job = StreamExecutionEnvironment.createLocalEnvironment(2, settings);
        job.enableCheckpointing(1000);
        // In a task of its own, the failure races with the commit. So recovery makes some commits, and repeats others.
        job.fromSource(source, WatermarkStrategy.noWatermarks(), "input").map(new Failure()).disableChaining().sinkTo(sink);
        job.execute();
    }

    public static class Failure implements MapFunction<String, String>, CheckpointListener {
        private int checkpoints;

        @Override
        public String map(String value) {
            return value;
        }

        @Override
        public void notifyCheckpointComplete(long checkpoint) {
            if (++checkpoints == 5) {
                throw new IllegalStateException("deliberate failure");
            }
        }
    }
}

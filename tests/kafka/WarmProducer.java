import java.util.Scanner;
import org.apache.kafka.tools.ProducerPerformance;

/** Runs kafka-producer-perf-test with the arguments in each line of the input. One JVM, so that the client is warm too. */
public class WarmProducer {
    public static void main(String[] arguments) throws Exception {
        for (var input = new Scanner(System.in); input.hasNextLine(); ) {
            ProducerPerformance.main(input.nextLine().split(" "));
        }
    }
}

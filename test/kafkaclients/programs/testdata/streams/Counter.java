import java.io.FileReader;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;

/** Counts orders by their last digit, and writes "ORDER COUNT" for each. */
public class Counter {
    public static void main(String[] args) throws Exception {
        var p = new Properties();
        p.load(new FileReader(args[0]));
        p.put("application.id", "counter");
        p.put("processing.guarantee", "exactly_once_v2");
        p.put("state.dir", "state");
        p.put("statestore.cache.max.bytes", 0); // one output for each input
        p.put("session.timeout.ms", 10000); // the second instance waits for the first
        p.put("default.key.serde", Serdes.StringSerde.class);
        p.put("default.value.serde", Serdes.StringSerde.class);
        var builder = new StreamsBuilder();
        builder.<String, String>stream("orders")
            .groupBy((key, order) -> order.substring(order.length() - 1))
            .aggregate(() -> "none 0", (digit, order, last) -> order + " " + (Long.parseLong(last.split(" ")[1]) + 1))
            .toStream().to("counts");
        new KafkaStreams(builder.build(), p).start();
    }
}

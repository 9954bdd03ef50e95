import java.io.File;
import java.io.FileReader;
import java.time.Duration;
import java.util.Properties;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.CheckpointingOptions;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.configuration.StateRecoveryOptions;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** Copies orders exactly once. It stops with a savepoint when the file "stop" appears, and resumes from one. */
public class Copier {
    public static void main(String[] args) throws Exception {
        var p = new Properties();
        p.load(new FileReader(args[0]));
        var savepoints = new File("savepoints");
        var config = new Configuration().set(CheckpointingOptions.CHECKPOINTING_INTERVAL, Duration.ofSeconds(1));
        if (savepoints.exists()) {
            config.set(StateRecoveryOptions.SAVEPOINT_PATH, savepoints.listFiles()[0].toURI().toString());
        }
        var source = KafkaSource.<String>builder().setProperties(p).setTopics("orders")
            .setValueOnlyDeserializer(new SimpleStringSchema()).build();
        var copies = KafkaRecordSerializationSchema.<String>builder().setTopic("copies")
            .setValueSerializationSchema(new SimpleStringSchema()).build();
        var sink = KafkaSink.<String>builder().setKafkaProducerConfig(p).setRecordSerializer(copies)
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE).setTransactionalIdPrefix("copier").build();
        var flink = StreamExecutionEnvironment.createLocalEnvironment(2, config);
        flink.fromSource(source, WatermarkStrategy.noWatermarks(), "orders").uid("source").sinkTo(sink).uid("sink");
        var job = flink.executeAsync();
        while (!new File("stop").delete()) {
            Thread.sleep(100);
        }
        job.stopWithSavepoint(false, savepoints.toURI().toString(), SavepointFormatType.CANONICAL).get();
        System.exit(0);
    }
}

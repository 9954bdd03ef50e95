import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.Random;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The action "transform". ../transform.go has its events and outputs. */
class Transformer {
    static final int PARTITIONS = 3;

    final Random random = new Random();
    final String topic;
    final String instance;
    final KafkaProducer<String, String> producer;
    final KafkaConsumer<String, String> consumer;
    int number; // of the current transaction

    Transformer(JsonNode job) throws Exception {
        topic = job.get("Topic").asText();
        instance = job.get("Instance").asText();

        Properties p = Driver.memberConfig(job);
        p.put("enable.auto.commit", false);
        p.put("isolation.level", "read_committed");
        p.put("max.poll.records", 50);
        p.put("transaction.timeout.ms", Driver.TIMEOUT_MS);
        p.put("transactional.id", job.get("TransactionalID").asText());
        producer = new KafkaProducer<>(p, new StringSerializer(), new StringSerializer());
        consumer = new KafkaConsumer<>(p, new StringDeserializer(), new StringDeserializer());
    }

    /** Aborts one transaction in five, and those whose offsets the group refuses. Any other error ends it. */
    void run() {
        producer.initTransactions();
        consumer.subscribe(List.of(topic));
        while (true) {
            var inputs = consumer.poll(Duration.ofSeconds(1));
            if (!inputs.isEmpty()) {
                write(inputs);
                end(inputs, random.nextInt(5) > 0);
                number++;
            }
        }
    }

    void write(ConsumerRecords<String, String> inputs) {
        for (var in : inputs) {
            System.out.println(event("took").put("Partition", in.partition()).put("Offset", in.offset()));
        }

        producer.beginTransaction();
        for (String output : List.of(topic + "-a", topic + "-b")) {
            for (var in : inputs) {
                String value = "%s #%s %s %s/%s".formatted(instance, number, output, in.partition(), in.offset());
                producer.send(new ProducerRecord<>(output, (int) (in.offset() % PARTITIONS), null, value));
            }
            producer.flush();
        }
    }

    void end(ConsumerRecords<String, String> inputs, boolean commit) {
        try {
            producer.sendOffsetsToTransaction(inputs.nextOffsets(), consumer.groupMetadata());
        } catch (CommitFailedException e) {
            System.out.println(Driver.event("failed", e));
            commit = false;
        }

        if (commit) {
            System.out.println(event("committing"));
            producer.commitTransaction();
            System.out.println(event("committed"));
            return;
        }

        producer.abortTransaction();
        System.out.println(event("aborted"));
        for (var partition : inputs.partitions()) {
            consumer.seek(partition, inputs.records(partition).get(0).offset());
        }
    }

    ObjectNode event(String kind) {
        return Driver.event(kind, null).put("Number", number);
    }
}

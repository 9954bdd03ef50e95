import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Scanner;
import java.util.StringJoiner;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The driver for Apache Kafka's own client. ../driver.go describes jobs, records and events. */
public class Driver {
    static final ObjectMapper JSON = new ObjectMapper();
    static final String TIMEOUT_MS = "240000";

    public static void main(String[] args) throws Exception {
        JsonNode job = JSON.readTree(args[0]);
        try {
            switch (job.get("Action").asText()) {
                case "produce" -> produce(job);
                case "transact" -> transact(job);
                case "transform" -> new Transformer(job).run();
                default -> read(job);
            }
        } catch (Exception e) {
            System.out.println(event("failed", e));
        }
    }

    static boolean keepsDefaults(JsonNode job) {
        return job.path("Defaults").asBoolean();
    }

    static Properties config(JsonNode job) throws Exception {
        var p = new Properties();
        p.put("bootstrap.servers", JSON.convertValue(job.get("Brokers"), List.class));
        p.put("security.protocol", "SSL");
        p.put("ssl.truststore.type", "PEM");
        p.put("ssl.truststore.location", job.get("CA").asText());
        addKeystore(p, job);
        if (!job.path("DefaultReset").asBoolean()) {
            p.put("auto.offset.reset", "earliest");
        }
        if (!keepsDefaults(job)) {
            p.put("max.block.ms", TIMEOUT_MS);
            p.put("delivery.timeout.ms", TIMEOUT_MS);
            p.put("default.api.timeout.ms", TIMEOUT_MS);
        }
        job.get("Java").properties().forEach(e -> p.put(e.getKey(), e.getValue().asText()));
        return p;
    }

    static void addKeystore(Properties p, JsonNode job) throws Exception {
        String key = Files.readString(Path.of(job.get("Key").asText()));
        String chain = Files.readString(Path.of(job.get("Cert").asText()));
        p.put("ssl.keystore.type", "PEM");

        // Version 3.1 runs with the defaults, and takes a key from a file only if it is encrypted.
        if (keepsDefaults(job)) {
            p.put("ssl.keystore.key", key);
            p.put("ssl.keystore.certificate.chain", chain);
            return;
        }

        Path keystore = Path.of(job.get("Key").asText() + ".pem");
        Files.writeString(keystore, key + chain);
        p.put("ssl.keystore.location", keystore.toString());
    }

    static ProducerRecord<byte[], byte[]> record(JsonNode job, String line) throws Exception {
        JsonNode r = JSON.readTree(line);
        var record = new ProducerRecord<>(job.get("Topic").asText(), null, r.get("TimeMs").asLong(),
            r.get("Key").binaryValue(), r.get("Value").binaryValue());
        for (JsonNode h : r.get("Headers")) {
            record.headers().add(h.get("Key").asText(), h.get("Value").binaryValue());
        }
        return record;
    }

    static void produce(JsonNode job) throws Exception {
        Properties p = config(job);
        if (!keepsDefaults(job)) {
            p.put("compression.type", job.get("Compression").asText());
            p.put("enable.idempotence", job.get("Idempotent").asText());
        }

        try (var producer = new KafkaProducer<>(p, new ByteArraySerializer(), new ByteArraySerializer())) {
            var input = new Scanner(System.in);
            for (int line = 0; input.hasNextLine(); line++) {
                var record = record(job, input.nextLine());
                int number = line;
                producer.send(record, (answer, e) -> {
                    long offset = e == null ? answer.offset() : -1;
                    System.out.println(event("answer", e).put("Number", number).put("Offset", offset));
                });
            }
        }
    }

    static void transact(JsonNode job) throws Exception {
        Properties p = config(job);
        String topic = job.get("Topic").asText();
        p.put("transactional.id", topic);
        p.put("transaction.timeout.ms", TIMEOUT_MS);
        var producer = new KafkaProducer<>(p, new ByteArraySerializer(), new ByteArraySerializer());
        producer.initTransactions();
        var input = new Scanner(System.in);
        boolean open = false;
        for (int number = 0; input.hasNextLine(); number++) {
            var record = record(job, input.nextLine());
            String key = record.key() == null ? "" : new String(record.key());
            if (!open) {
                producer.beginTransaction();
            }
            open = !key.equals("commit") && !key.equals("abort");
            long offset = 0;
            if (open) {
                offset = producer.send(record).get().offset();
            } else {
                producer.sendOffsetsToTransaction(Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(number)),
                    new ConsumerGroupMetadata(topic));
                if (key.equals("commit")) {
                    producer.commitTransaction();
                } else {
                    producer.abortTransaction();
                }
            }
            System.out.println(event("answer", null).put("Number", number).put("Offset", offset));
        }
        if (open) {
            producer.commitTransaction();
        }
    }

    /** Returns the properties of a member of the job's group. */
    static Properties memberConfig(JsonNode job) throws Exception {
        Properties p = config(job);
        p.put("group.id", job.get("Topic").asText());
        if (keepsDefaults(job)) {
            return p;
        }

        p.put("auto.commit.interval.ms", 300);
        if (job.get("ConsumerProtocol").asBoolean()) {
            p.put("group.protocol", "consumer");
        } else {
            p.put("group.protocol", "classic");
            p.put("session.timeout.ms", job.get("SessionTimeoutMs").asText());
            p.put("heartbeat.interval.ms", 300);
        }
        if (!job.get("GroupInstanceID").asText().isEmpty()) {
            p.put("group.instance.id", job.get("GroupInstanceID").asText());
        }
        if (job.get("Range").asBoolean()) {
            p.put("group.remote.assignor", "range");
        }
        return p;
    }

    static void read(JsonNode job) throws Exception {
        String topic = job.get("Topic").asText();
        String regex = job.get("Regex").asText();
        boolean join = job.get("Action").asText().equals("join");
        Properties p = join ? memberConfig(job) : config(job);
        if (job.get("ReadCommitted").asBoolean()) {
            p.put("isolation.level", "read_committed");
        }
        p.put("client.rack", job.get("Rack").asText());

        var consumer = new KafkaConsumer<>(p, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        if (!join) {
            var partitions = IntStream.rangeClosed(0, job.get("LastPartition").asInt());
            consumer.assign(partitions.mapToObj(i -> new TopicPartition(topic, i)).toList());
        } else if (regex.isEmpty()) {
            consumer.subscribe(List.of(topic));
        } else {
            consumer.subscribe(new SubscriptionPattern(regex));
        }

        var input = new Thread(() -> new Scanner(System.in).forEachRemaining(word -> { }));
        input.setDaemon(true);
        input.start();
        while (input.isAlive()) {
            try {
                poll(consumer);
            } catch (AuthenticationException e) {
                System.out.println(event("failed", e));
            }
        }
        consumer.close();
    }

    static void poll(KafkaConsumer<byte[], byte[]> consumer) {
        for (var r : consumer.poll(Duration.ofSeconds(1))) {
            ObjectNode e = event("read", null).put("Partition", r.partition()).put("Offset", r.offset())
                .put("Key", r.key()).put("Value", r.value()).put("TimeMs", r.timestamp());
            var headers = e.putArray("Headers");
            r.headers().forEach(h -> headers.addObject().put("Key", h.key()).put("Value", h.value()));
            System.out.println(e);
        }
    }

    static ObjectNode event(String kind, Exception e) {
        var causes = new StringJoiner(": ");
        for (Throwable cause = e; cause != null; cause = cause.getCause()) {
            causes.add(cause.toString());
        }
        return JSON.createObjectNode().put("Kind", kind).put("Error", causes.toString());
    }
}

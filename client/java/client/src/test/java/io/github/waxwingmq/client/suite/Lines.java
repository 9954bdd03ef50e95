package io.github.waxwingmq.client.suite;

import static java.util.Objects.requireNonNull;

import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonGenerator;
import io.github.waxwingmq.client.Ack;
import io.github.waxwingmq.client.DeadRecord;
import io.github.waxwingmq.client.Delivery;
import io.github.waxwingmq.client.Header;
import io.github.waxwingmq.client.Message;
import io.github.waxwingmq.client.Origin;
import io.github.waxwingmq.client.OutgoingRecord;
import io.github.waxwingmq.client.ReceivedRecord;
import io.github.waxwingmq.client.Reply;
import io.github.waxwingmq.client.UnknownOutcomeException;
import io.github.waxwingmq.client.WaxwingException;
import io.github.waxwingmq.client.internal.Keys;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.time.Instant;
import java.util.Base64;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletionException;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/** Converts between the suite's JSON lines and the library's types. */
final class Lines {
    private static final JsonFactory JSON = new JsonFactory();

    private Lines() {}

    static OutgoingRecord recordOf(Keys command) {
        OutgoingRecord.Builder record = OutgoingRecord.to(command.getString("name"))
                .key(bytes(command, "key"))
                .body(bytes(command, "body"))
                .headers(headers(command));
        if (command.has("ttl")) {
            record.ttl(command.getDuration("ttl"));
        }
        if (command.has("event_time")) {
            record.eventTime(Instant.ofEpochMilli(command.getLong("event_time")));
        }
        if (command.has("partition")) {
            record.partition(command.getInt("partition"));
        }
        if (command.has("expect_offset")) {
            record.expectOffset(command.getLong("expect_offset"));
        }
        if (command.has("idempotency_key")) {
            record.idempotencyKey(command.getString("idempotency_key"));
        }
        return record.build();
    }

    static Reply replyOf(Keys command) {
        return Reply.of(bytes(command, "key"), headers(command), bytes(command, "body"));
    }

    private static List<Header> headers(Keys command) {
        return command.getMaps("headers", header -> new Header(header.getString("Name"), bytes(header, "Value")));
    }

    private static byte @Nullable [] bytes(Keys keys, String key) {
        return keys.has(key) ? Base64.getDecoder().decode(keys.getString(key)) : null;
    }

    static Map<String, ?> of(Ack ack) {
        return Map.of(
                "topic",
                ack.topic(),
                "partition",
                ack.partition(),
                "offset",
                ack.offset(),
                "duplicate",
                ack.duplicate());
    }

    static Map<String, Object> of(ReceivedRecord record) {
        Map<String, Object> line = new HashMap<>();
        line.put("topic", record.topic());
        line.put("publisher", record.publisher());
        line.put("key", record.key());
        line.put("body", record.body());
        line.put("headers", record.headers().stream().map(Lines::of).toList());
        line.put(
                "event_time",
                record.eventTime() == null ? 0 : record.eventTime().toEpochMilli());

        if (record instanceof Message message) {
            line.put("partition", message.partition());
            line.put("offset", message.offset());
            line.put("origin", message.origin() == null ? null : of(message.origin()));
        }
        if (record instanceof Delivery delivery) {
            line.put("attempt", delivery.attempt());
        }
        return line;
    }

    private static Map<String, ?> of(Header header) {
        return header.value() == null
                ? Map.of("Name", header.name())
                : Map.of("Name", header.name(), "Value", header.value());
    }

    private static Map<String, ?> of(Origin origin) {
        return Map.of(
                "topic",
                origin.topic(),
                "offset",
                origin.offset(),
                "publisher",
                origin.publisher(),
                "reason",
                origin.reason(),
                "attempts",
                origin.attempts());
    }

    static Map<String, ?> ofDead(DeadRecord dead) {
        return Map.of(
                "body",
                requireNonNull(dead.body()),
                "offset",
                dead.offset(),
                "attempt",
                dead.attempts(),
                "reason",
                dead.reason());
    }

    /** Writes the last line of a command. Any other exception than the library's is a bug, and ends the program. */
    static void end(long id, Map<String, ?> result, @Nullable Throwable thrown) {
        Throwable error = thrown instanceof CompletionException ? thrown.getCause() : thrown;
        Map<String, Object> line = new HashMap<>(result);
        if (error == null) {
            line.putIfAbsent("outcome", "ok");
        } else if (error instanceof WaxwingException failure) {
            line.put("outcome", failure instanceof UnknownOutcomeException ? "unknown" : "rejected");
            line.put("code", failure.code().label());
            line.put("error", failure.getMessage());
        } else {
            LoggerFactory.getLogger(Lines.class).error("command {} has failed", id, error);
            System.exit(2);
        }
        write(id, line);
    }

    static void write(long id, Map<String, Object> line) {
        line.put("id", id);
        ByteArrayOutputStream text = new ByteArrayOutputStream();
        try (JsonGenerator json = JSON.createGenerator(text)) {
            writeValue(json, line);
            json.writeRaw('\n');
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }

        // One write keeps the lines of different threads apart.
        System.out.writeBytes(text.toByteArray());
        System.out.flush();
    }

    private static void writeValue(JsonGenerator json, @Nullable Object value) throws IOException {
        if (value instanceof Map<?, ?> map) {
            json.writeStartObject();
            for (Map.Entry<?, ?> entry : map.entrySet()) {
                json.writeFieldName((String) entry.getKey());
                writeValue(json, entry.getValue());
            }
            json.writeEndObject();
        } else if (value instanceof List<?> list) {
            json.writeStartArray();
            for (Object element : list) {
                writeValue(json, element);
            }
            json.writeEndArray();
        } else {
            json.writeObject(value);
        }
    }
}

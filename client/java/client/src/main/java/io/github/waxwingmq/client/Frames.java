package io.github.waxwingmq.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.github.waxwingmq.client.internal.Certificates;
import io.github.waxwingmq.client.internal.Fields;
import io.github.waxwingmq.client.internal.Msgpack;
import java.io.IOException;
import java.security.cert.X509Certificate;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import org.jspecify.annotations.Nullable;

/** Decodes the frames that brokers send. The fields are read in the order of docs/reference/frames.md. */
@SuppressWarnings("ArrayRecordComponent") // Frames are never compared.
final class Frames {
    private static final int OUTCOME_UNKNOWN = 2;

    private Frames() {}

    record Frame(long id, Object message) {}

    /** A frame for a subscription, a group member or a responder. */
    interface Addressed {
        long sub();
    }

    /** OK, PONG, or a kind that this library does not know. */
    record Other(int kind) {}

    record Ping(long payload) {}

    record Limits(long frameBytes, long batchBytes, long recordBytes, long batchRecords, long windowBytes) {}

    record Welcome(ConnectionInfo info, Limits limits, List<String> features, String replacedBy, List<Fence> fences) {}

    record Fence(String replaced, String successor, Outbound statement) {}

    record Members(String cluster, List<String> addresses) {}

    /** REFUSED, or the event that closes a connection. */
    record Refused(WaxwingException error) {}

    record RefusedRecords(WaxwingException reason, BitSet positions) {}

    /** ERROR, or one entry in a list of errors. */
    record Failure(WaxwingException error, int part, List<RefusedRecords> refused) {
        static Failure of(WaxwingException error) {
            return new Failure(error, 0, List.of());
        }
    }

    record Event(int type, long sub, String topic, int partition, long value, int code, String text, boolean retry)
            implements Addressed {
        static final int CLOSING = 2;
        static final int SUB_CLOSED = 4;
        static final int GAP = 5;
        static final int RECREATED = 6;
        static final int ASSIGNED = 8;
        static final int DENIED = 9;
        static final int LIMITED = 10;
        static final int THROTTLED = 11;
        static final int RECALL = 12;
        static final int EXTENDED = 13;

        WaxwingException error() {
            return refusal(code, text, retry);
        }
    }

    record StoredBatch(long offset, long timeMillis, boolean duplicate) {}

    record Published(List<StoredBatch> batches, List<Failure> errors) {}

    record PlainPublished(boolean duplicate, long timeMillis, long memo, long offset) {}

    record Layout(long incarnation, int partitions) {}

    record TopicsResolved(List<Layout> topics, List<Failure> errors) {}

    record ScheduleAccepted(long id, long dueMillis, boolean duplicate) {}

    /** An Assignment or a Position. */
    record Position(Cursor cursor, long end) {}

    record Subscribed(List<Position> assignments) {}

    record Run(
            String topic,
            int partition,
            long incarnation,
            long partitionId,
            long offset,
            long attempt,
            long timeMillis,
            String publisher,
            @Nullable Origin origin,
            long postponed) {}

    /** A run and its records. They are separate, so that a message which is kept does not retain the others. */
    record RunRecords(Run run, List<Content> records) {}

    record Records(long sub, long bytes, long records, List<RunRecords> runs, List<Position> positions)
            implements Addressed {}

    record Leased(long sub, long resets, long ackWaitMillis, List<RunRecords> runs) implements Addressed {}

    /** A frame whose records cannot be decoded. A new connection would only bring the same records again. */
    record Corrupt(long sub, WaxwingException error) implements Addressed {}

    record Settled(List<Long> stale) {}

    record Replied(String responder, boolean failed, String text, byte[] record) {}

    record Called(long sub, long call, Request request) implements Addressed {}

    record Issued(String chain, String roots, byte[] retired, boolean renew, String cluster) {
        boolean retires(X509Certificate root) {
            byte[] hash = Certificates.keyHash(root);
            for (int i = 0; i + hash.length <= retired.length; i += hash.length) {
                if (Arrays.equals(retired, i, i + hash.length, hash, 0, hash.length)) {
                    return true;
                }
            }
            return false;
        }
    }

    /** Decodes a frame body. It throws a WaxwingException with the code MALFORMED if that is invalid. */
    static Frame decode(byte[] body) {
        try {
            Fields fields = new Fields(Msgpack.decode(body));
            int kind = fields.nextInt();
            long id = fields.nextLong();
            return new Frame(id, message(kind, fields));
        } catch (IOException | IllegalArgumentException e) {
            throw new WaxwingException(ErrorCode.MALFORMED, "the broker sent an invalid frame: " + e.getMessage(), e);
        }
    }

    private static Object message(int kind, Fields in) {
        return switch (kind) {
            case Kind.WELCOME -> welcome(in);
            case Kind.REFUSED ->
                new Refused(refusal(in.nextInt(), in.nextString(), in.skip(1).nextBoolean()));
            case Kind.ERROR -> failure(in);
            case Kind.EVENT -> event(in);
            case Kind.PING -> new Ping(in.nextLong());
            case Kind.MEMBERS -> new Members(in.nextString(), in.nextList(Fields::nextString));
            case Kind.FENCE -> fence(in);
            case Kind.PUBLISHED ->
                new Published(in.skip(1).nextArrays(Frames::storedBatch), in.nextArrays(Frames::failure));
            case Kind.PLAIN_PUBLISHED -> plainPublished(in);
            case Kind.TOPICS_RESOLVED ->
                new TopicsResolved(in.skip(1).nextArrays(Frames::layout), in.nextArrays(Frames::failure));
            case Kind.SCHEDULED -> new ScheduleAccepted(in.nextLong(), in.nextLong(), in.nextBoolean());
            case Kind.SUBSCRIBED -> new Subscribed(in.skip(1).nextArrays(Frames::position));
            case Kind.RECORDS, Kind.LEASED, Kind.CALL -> withRecords(kind, in);
            case Kind.SETTLED -> new Settled(in.skip(1).nextList(Fields::nextLong));
            case Kind.REPLY -> new Replied(in.nextString(), in.skip(2).nextBoolean(), in.nextString(), in.nextBytes());
            case Kind.CERT_ISSUED -> issued(in);
            case Kind.TOPIC, Kind.TOPICS, Kind.GROUP, Kind.GROUPS, Kind.SCHEDULES, Kind.DEAD_RECORDS -> in.nextMap();
            default -> new Other(kind);
        };
    }

    private static Welcome welcome(Fields in) {
        String node = in.skip(1).nextString();
        String cluster = in.nextString();
        String identity = in.skip(2).nextString();
        boolean resumed = in.nextBoolean();
        Instant expires = Instant.ofEpochMilli(in.nextLong());
        Limits limits = limits(in.skip(1).nextArray());
        List<String> features = in.nextList(Fields::nextString);

        String replacedBy = in.skip(3).hasNext() ? in.nextString() : "";
        List<Fence> fences = in.hasNext() ? in.nextArrays(Frames::fence) : List.of();
        return new Welcome(
                new ConnectionInfo(identity, node, cluster, resumed, expires), limits, features, replacedBy, fences);
    }

    private static Limits limits(Fields in) {
        return new Limits(in.nextLong(), in.nextLong(), in.nextLong(), in.nextLong(), in.nextLong());
    }

    private static Fence fence(Fields in) {
        String replaced = in.nextString();
        String successor = in.nextString();
        return new Fence(
                replaced,
                successor,
                Outbound.of(Kind.FENCE, replaced, successor, in.nextLong(), in.nextBytes(), in.nextBytes()));
    }

    private static Failure failure(Fields in) {
        int number = in.nextInt();
        boolean unknown = in.nextInt() == OUTCOME_UNKNOWN;
        String text = describe(number, in.nextString());
        int part = in.skip(4).hasNext() ? in.nextInt() : 0;
        long next = in.hasNext() ? in.nextLong() : -1;
        boolean retry = in.hasNext() && in.nextBoolean();
        List<RefusedRecords> refused = in.hasNext() ? in.nextArrays(Frames::refusedRecords) : List.of();

        ErrorCode code = ErrorCode.of(number);
        WaxwingException error = unknown
                ? new UnknownOutcomeException(code, text, null, retry)
                : new RejectedException(code, text, null, retry, code == ErrorCode.CONFLICT ? next : -1);
        return new Failure(error, part, refused);
    }

    private static RefusedRecords refusedRecords(Fields in) {
        return new RefusedRecords(refusal(in.nextInt(), in.nextString(), false), BitSet.valueOf(in.nextBytes()));
    }

    private static WaxwingException refusal(int number, String text, boolean retry) {
        return new WaxwingException(ErrorCode.of(number), describe(number, text), null, retry, -1);
    }

    private static String describe(int number, String text) {
        ErrorCode code = ErrorCode.of(number);
        return code == ErrorCode.UNRECOGNIZED ? text + " (error code " + number + ")" : text + code.remedy();
    }

    private static Object event(Fields in) {
        Event event = new Event(
                in.nextInt(),
                in.nextLong(),
                in.nextString(),
                in.nextInt(),
                in.nextLong(),
                in.nextInt(),
                in.nextString(),
                in.nextBoolean());
        return event.type() == Event.CLOSING ? new Refused(event.error()) : event;
    }

    private static StoredBatch storedBatch(Fields in) {
        return new StoredBatch(in.skip(1).nextLong(), in.nextLong(), in.nextBoolean());
    }

    private static PlainPublished plainPublished(Fields in) {
        return new PlainPublished(
                in.skip(1).nextBoolean(),
                in.nextLong(),
                in.nextLong(),
                in.nextArray().nextLong());
    }

    private static Layout layout(Fields in) {
        return new Layout(in.nextLong(), in.nextInt());
    }

    private static Position position(Fields in) {
        return new Position(new Cursor(in.nextString(), in.nextInt(), in.nextLong(), in.nextLong()), in.nextLong());
    }

    private static Addressed withRecords(int kind, Fields in) {
        long sub = in.nextLong();
        try {
            return switch (kind) {
                case Kind.RECORDS ->
                    new Records(
                            sub,
                            in.nextLong(),
                            in.nextLong(),
                            in.nextArrays(Frames::run),
                            in.nextArrays(Frames::position));
                case Kind.LEASED -> new Leased(sub, in.nextLong(), in.nextLong(), in.nextArrays(Frames::run));
                default -> new Called(sub, in.nextLong(), request(in));
            };
        } catch (WaxwingException e) {
            return new Corrupt(sub, e);
        }
    }

    private static RunRecords run(Fields in) {
        String topic = in.nextString();
        int partition = in.nextInt();
        long incarnation = in.nextLong();
        long partitionId = in.nextLong();
        long offset = in.nextLong();
        int count = in.nextInt();
        long attempt = in.nextLong();
        long timeMillis = in.nextLong();
        String publisher = in.nextString();
        List<Origin> origins = in.skip(2).nextArrays(Frames::origin);
        List<Content> records = Content.decode(in.nextBytes(), count);
        long postponed = in.hasNext() ? in.nextLong() : 0;

        Origin origin = origins.isEmpty() ? null : origins.get(0);
        return new RunRecords(
                new Run(
                        topic,
                        partition,
                        incarnation,
                        partitionId,
                        offset,
                        attempt,
                        timeMillis,
                        publisher,
                        origin,
                        postponed),
                records);
    }

    private static Origin origin(Fields in) {
        return new Origin(
                in.nextString(),
                in.nextInt(),
                in.nextLong(),
                Instant.ofEpochMilli(in.nextLong()),
                in.nextString(),
                in.skip(1).nextString(),
                in.nextLong());
    }

    private static Request request(Fields in) {
        String topic = in.nextString();
        Duration timeout = Duration.ofMillis(in.nextLong());
        String publisher = in.nextString();
        return new Request(Content.decode(in.skip(2).nextBytes(), 1).get(0), topic, publisher, timeout);
    }

    private static Issued issued(Fields in) {
        String chain = new String(in.nextBytes(), UTF_8);
        String roots = new String(in.nextBytes(), UTF_8);
        return new Issued(chain, roots, in.nextBytes(), in.nextBoolean(), in.hasNext() ? in.nextString() : "");
    }
}

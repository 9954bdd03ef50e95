package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Keys;
import java.time.Duration;
import java.time.Instant;
import java.util.List;

/**
 * A group's settings and progress. {@link GroupSettings} explains the settings; a limit of zero means none.
 *
 * @param positions empty in a list of groups
 * @param lag measured only by {@link Groups#describe} and {@link Groups#list}, like the next two
 * @param inFlight the records that members hold
 * @param retries the failed and postponed records that wait; counted only by {@link Groups#describe}
 */
public record GroupInfo(
        String name,
        Instant created,
        String createdBy,
        boolean paused,
        List<String> topics,
        Duration ackWait,
        long maxDeliver,
        List<Duration> backoff,
        long maxInFlight,
        Order order,
        String deadLetter,
        List<String> ranks,
        List<Header> filterHeaders,
        List<Position> positions,
        Lag lag,
        long members,
        long inFlight,
        long retries) {

    /**
     * The group's progress in one partition.
     *
     * @param ackFloor every record below it is settled
     * @param end the offset that the next record gets
     * @param pending the records that are not settled
     * @param retries the failed deliveries so far
     * @param parked the dead records that stay in this partition
     */
    public record Position(
            String topic, int partition, long ackFloor, long end, long pending, long retries, long parked) {}

    /**
     * The group's backlog.
     *
     * @param records those that are not settled
     * @param age of the oldest of them
     * @param dead the dead records that were neither replayed nor purged
     * @param incomplete the counts may be too low, because the caller may not see all topics, or there are too many
     */
    public record Lag(long records, Duration age, long dead, boolean incomplete) {}

    static GroupInfo from(Keys keys) {
        List<Duration> backoff = keys.getList("backoff", Long.class).stream()
                .map(Duration::ofMillis)
                .toList();
        Order order = keys.getString("order").equals("key") ? Order.KEY : Order.NONE;
        Keys members = keys.getMap("members");

        return new GroupInfo(
                keys.getString("name"),
                keys.getTime("created"),
                keys.getString("created_by"),
                keys.getBoolean("paused"),
                keys.getList("topics", String.class),
                keys.getDuration("ack_wait"),
                keys.getLong("max_deliver"),
                backoff,
                keys.getLong("max_in_flight"),
                order,
                keys.getString("dead_letter"),
                keys.getList("ranks", String.class),
                keys.getMaps("filter_headers", GroupInfo::filterFrom),
                keys.getMaps("positions", GroupInfo::positionFrom),
                lagFrom(keys.getMap("lag")),
                members.getLong("count"),
                members.getLong("in_flight"),
                keys.getMap("retries").getLong("count"));
    }

    private static Header filterFrom(Keys keys) {
        return new Header(keys.getString("name"), keys.getBoolean("nil") ? null : keys.getBytes("value"));
    }

    private static Position positionFrom(Keys keys) {
        return new Position(
                keys.getString("topic"),
                keys.getInt("partition"),
                keys.getLong("ack_floor"),
                keys.getLong("end"),
                keys.getLong("pending"),
                keys.getLong("retries"),
                keys.getLong("parked"));
    }

    private static Lag lagFrom(Keys keys) {
        Duration age = Duration.ofMillis(Math.round(keys.getDouble("seconds") * 1000));
        return new Lag(keys.getLong("records"), age, keys.getLong("dead"), keys.getBoolean("incomplete"));
    }
}

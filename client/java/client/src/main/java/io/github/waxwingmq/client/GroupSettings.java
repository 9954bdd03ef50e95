package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/**
 * The settings to create or alter a group with; docs/reference/settings.md explains each. They are immutable: each
 * method returns a copy. A setting that is not named keeps its value, and a zero or empty one restores its default.
 */
public final class GroupSettings {
    private final Spec spec;
    private final @Nullable Start start;

    private GroupSettings(Spec spec, @Nullable Start start) {
        this.spec = spec;
        this.start = start;
    }

    /** Returns settings that name nothing. A new group needs at least {@link #topics}. */
    public static GroupSettings defaults() {
        return new GroupSettings(Spec.EMPTY, null);
    }

    /** Returns settings that name only the topics. */
    public static GroupSettings forTopics(String... topics) {
        return defaults().topics(topics);
    }

    /** The names or patterns to consume. Altering them replaces the whole list. */
    public GroupSettings topics(String... topics) {
        return with(spec.with("topics", List.of(topics)));
    }

    /** Where a new group begins. Default: the earliest record. */
    public GroupSettings start(Start start) {
        return new GroupSettings(spec, requireNonNull(start, "start"));
    }

    /** How long a lease lasts unless it is extended. Default: 30 s. */
    public GroupSettings ackWait(Duration ackWait) {
        return with(spec.withDuration("ack_wait", ackWait));
    }

    /** The attempts after which a record is dead. Default: no limit. */
    public GroupSettings maxDeliver(long attempts) {
        return with(spec.withNumber("max_deliver", attempts));
    }

    /** The delays before attempt 2, 3 and so on; the last one repeats. Default: 1 s, 5 s, 30 s, 60 s. */
    public GroupSettings backoff(Duration... delays) {
        List<Long> millis = Arrays.stream(delays)
                .map(delay -> Arguments.millis("backoff", delay))
                .toList();
        return with(spec.with("backoff", millis));
    }

    /** The records that all members together may hold. Default: no limit. */
    public GroupSettings maxInFlight(long records) {
        return with(spec.withNumber("max_in_flight", records));
    }

    /** The order cannot be altered. Default: {@link Order#NONE}. */
    public GroupSettings order(Order order) {
        return with(spec.with("order", order.name().toLowerCase(Locale.ROOT)));
    }

    /** The topic for copies of dead records. Default: none, so they are parked. */
    public GroupSettings deadLetter(String topic) {
        return with(spec.with("dead_letter", topic));
    }

    /** Priorities: topics or patterns whose records are delivered first, the most urgent first. */
    public GroupSettings ranks(String... patterns) {
        return with(spec.with("ranks", List.of(patterns)));
    }

    /** Delivers only records that have all these headers. Filters cannot be altered. */
    public GroupSettings filterHeaders(Header... headers) {
        return with(spec.with(
                "filter_headers",
                Arrays.stream(headers).map(GroupSettings::filterOf).toList()));
    }

    private static Map<String, Object> filterOf(Header header) {
        byte[] value = header.value();
        return value == null
                ? Map.of("name", header.name(), "nil", true)
                : Map.of("name", header.name(), "value", value.clone());
    }

    private GroupSettings with(Spec changed) {
        return new GroupSettings(changed, start);
    }

    Spec spec() {
        return spec;
    }

    @Nullable
    Start startOrNull() {
        return start;
    }

    @Override
    public String toString() {
        return spec.values().toString();
    }
}

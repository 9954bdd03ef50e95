package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Keys;
import io.github.waxwingmq.client.internal.TopicPatterns;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;
import org.jspecify.annotations.Nullable;

/**
 * Manages consumer groups and their dead records. It is thread-safe. Changes need the permission {@code manage}, and
 * fail with {@link RejectedException} or {@link UnknownOutcomeException}.
 */
public final class Groups {
    private static final int OP_REPLAY = 1;
    private static final int OP_PURGE = 2;

    /** The protocol's limit for one DEAD_SETTLE. */
    private static final int ITEMS_MAX = 1000;

    private final Management management;

    Groups(Management management) {
        this.management = management;
    }

    /** Creates a group. Repeating it with the same settings succeeds, and with others fails with {@code EXISTS}. */
    public GroupInfo create(String name, GroupSettings settings) {
        Start start = Objects.requireNonNullElse(settings.startOrNull(), Start.earliest());
        return change(
                "create",
                name,
                Kind.GROUP_CREATE,
                Map.of("name", name, "spec", settings.spec().values(), "start", start.kind, "value", start.value));
    }

    /**
     * Creates a group, or returns the existing one with its own settings. It fails with {@code EXISTS} only if a named
     * order or filter differs, or if the group does not consume all named topics.
     */
    public GroupInfo createIfMissing(String name, GroupSettings settings) {
        try {
            return create(name, settings);
        } catch (WaxwingException e) {
            // Unlike TOPIC_CREATE, GROUP_CREATE has no key if_not_exists.
            if (e.code() != ErrorCode.EXISTS) {
                throw e;
            }
        }

        GroupInfo existing = describe(name);
        String difference = differenceOf(existing, settings.spec().values());
        if (difference != null) {
            throw new WaxwingException(ErrorCode.EXISTS, "it exists " + difference)
                    .duringWrite("create group " + name, false);
        }
        return existing;
    }

    private static @Nullable String differenceOf(GroupInfo existing, Map<String, Object> spec) {
        String remedy = ", which cannot be altered; use another name, or delete the group first";
        GroupInfo declared = GroupInfo.from(new Keys(spec));
        if (spec.containsKey("order") && declared.order() != existing.order()) {
            return "with order " + existing.order() + remedy;
        }
        if (spec.containsKey("filter_headers")
                && !Set.copyOf(declared.filterHeaders()).equals(Set.copyOf(existing.filterHeaders()))) {
            return "with the header filters " + existing.filterHeaders() + remedy;
        }

        for (String wanted : declared.topics()) {
            if (existing.topics().stream().noneMatch(pattern -> TopicPatterns.covers(pattern, wanted))) {
                return "without the topic " + wanted + "; add it with 'waxwing group alter'";
            }
        }
        return null;
    }

    /** Returns a group's settings and progress, or fails with {@code NOT_FOUND}. */
    public GroupInfo describe(String name) {
        return GroupInfo.from(management
                .read("describe group " + name, Kind.GROUP_GET, Map.of("name", name))
                .getMap("info"));
    }

    /** Returns the groups that the caller may describe or consume, sorted by name. */
    public List<GroupInfo> list() {
        return management.list(
                "list groups", Kind.GROUP_LIST, Map.of("lag", true), "groups", GroupInfo::from, GroupInfo::name);
    }

    /** Changes the settings that are named, for later deliveries, and keeps the others. */
    public GroupInfo alter(String name, GroupSettings settings) {
        if (settings.startOrNull() != null) {
            throw new IllegalArgumentException(
                    "only a new group has a start; move this one with 'waxwing group reset'");
        }
        return change("alter", name, Kind.GROUP_ALTER, settings.spec().alterKeys(name));
    }

    /** Stops deliveries until {@link #resume}. Members may still settle the records that they hold. */
    public GroupInfo pause(String name) {
        return change("pause", name, Kind.GROUP_PAUSE, Map.of("name", name, "paused", true));
    }

    /** Continues deliveries after {@link #pause}. */
    public GroupInfo resume(String name) {
        return change("resume", name, Kind.GROUP_PAUSE, Map.of("name", name));
    }

    /** Deletes a group. Its members fail with {@code NOT_FOUND}. */
    public void delete(String name) {
        management.remove("delete group " + name, Kind.GROUP_DELETE, Map.of("name", name));
    }

    private GroupInfo change(String verb, String name, int kind, Map<String, ?> keys) {
        return GroupInfo.from(
                management.change(verb + " group " + name, kind, keys).getMap("info"));
    }

    /**
     * Returns a group's dead records with their content. The stream loads one page at a time while you read it. If the
     * caller may not consume all topics of the group, it throws {@code DENIED} after the last visible record.
     */
    public Stream<DeadRecord> listDead(String name) {
        return StreamSupport.stream(new DeadPages(management, name), false);
    }

    /** Delivers dead records again, to this group only and from attempt 1. Returns how many were still dead. */
    public long replayDead(String name, Collection<DeadRecord> records) {
        return settleDead("replay", OP_REPLAY, name, records);
    }

    /** Forgets dead records for good. Returns how many were still dead. */
    public long purgeDead(String name, Collection<DeadRecord> records) {
        return settleDead("purge", OP_PURGE, name, records);
    }

    private long settleDead(String verb, int op, String name, Collection<DeadRecord> records) {
        List<Map<String, Long>> items = records.stream().map(DeadRecord::item).toList();
        List<Map<String, ?>> requests = new ArrayList<>();
        for (int i = 0; i < items.size(); i += ITEMS_MAX) {
            requests.add(
                    Map.of("group", name, "op", op, "items", items.subList(i, Math.min(i + ITEMS_MAX, items.size()))));
        }
        return management.changeAll(verb + " dead records of group " + name, Kind.DEAD_SETTLE, requests);
    }
}

package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.Keys;
import java.util.List;
import java.util.Map;

/**
 * Manages topics. It is thread-safe. Changes need the permission {@code manage}, and fail with {@link
 * RejectedException} or {@link UnknownOutcomeException}. Reads show every change that was acknowledged before.
 */
public final class Topics {
    private final Management management;

    Topics(Management management) {
        this.management = management;
    }

    /** Creates a topic. Repeating it with the same settings succeeds, and with others fails with {@code EXISTS}. */
    public TopicInfo create(String name, TopicSettings settings) {
        return create(name, settings, false);
    }

    /**
     * Creates a topic, or returns the existing one with its own settings. It fails with {@code EXISTS} only if a named
     * {@code queue} or {@code compact} differs, because those change what the topic is.
     */
    public TopicInfo createIfMissing(String name, TopicSettings settings) {
        return create(name, settings, true);
    }

    private TopicInfo create(String name, TopicSettings settings, boolean ifMissing) {
        String operation = "create topic " + name;
        Map<String, Object> spec = settings.spec().values();
        Keys info = management
                .change(operation, Kind.TOPIC_CREATE, Map.of("name", name, "spec", spec, "if_not_exists", ifMissing))
                .getMap("info");

        // The broker cannot tell a declared false from a setting that is not named.
        for (String key : List.of("queue", "compact")) {
            if (spec.containsKey(key) && !spec.get(key).equals(info.getBoolean(key))) {
                String text =
                        "it exists with " + key + "=" + info.getBoolean(key) + "; change the topic or the declaration";
                throw new WaxwingException(ErrorCode.EXISTS, text).duringWrite(operation, false);
            }
        }
        return TopicInfo.from(info);
    }

    /** Returns a topic's settings and size, or fails with {@code NOT_FOUND}. */
    public TopicInfo describe(String name) {
        return TopicInfo.from(management
                .read("describe topic " + name, Kind.TOPIC_GET, Map.of("name", name))
                .getMap("info"));
    }

    /** Returns the topics that match a pattern and on which the caller has any permission. {@code ">"} matches all. */
    public List<TopicInfo> list(String pattern) {
        return management.list(
                "list topics", Kind.TOPIC_LIST, Map.of("pattern", pattern), "topics", TopicInfo::from, TopicInfo::name);
    }

    /** Changes the settings that are named, and keeps the others. */
    public TopicInfo alter(String name, TopicSettings settings) {
        return TopicInfo.from(management
                .change("alter topic " + name, Kind.TOPIC_ALTER, settings.spec().alterKeys(name))
                .getMap("info"));
    }

    /** Deletes all records so far. Their offsets are not used again. */
    public void purge(String name) {
        management.remove("purge topic " + name, Kind.TOPIC_PURGE, Map.of("name", name));
    }

    /** Deletes a topic and its records. */
    public void delete(String name) {
        management.remove("delete topic " + name, Kind.TOPIC_DELETE, Map.of("name", name));
    }
}

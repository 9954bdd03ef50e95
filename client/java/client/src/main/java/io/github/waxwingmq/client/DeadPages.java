package io.github.waxwingmq.client;

import static java.util.Objects.requireNonNull;

import io.github.waxwingmq.client.internal.Keys;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Map;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.function.Consumer;

/** Reads a group's dead records page by page, because their bodies may not fit into memory together. */
final class DeadPages extends Spliterators.AbstractSpliterator<DeadRecord> {
    private final Management management;
    private final String group;
    private final Deque<DeadRecord> loaded = new ArrayDeque<>();

    /** The last response, which says where the list continues. */
    private Keys page = new Keys(Map.of("more", true));

    private boolean hidden;

    DeadPages(Management management, String group) {
        super(Long.MAX_VALUE, Spliterator.ORDERED | Spliterator.NONNULL);
        this.management = management;
        this.group = requireNonNull(group, "group");
    }

    @Override
    public boolean tryAdvance(Consumer<? super DeadRecord> action) {
        String operation = "list dead records of group " + group;

        // A page may be empty although more follow.
        while (loaded.isEmpty() && page.getBoolean("more")) {
            page = management.read(
                    operation,
                    Kind.DEAD_LIST,
                    Map.of("group", group, "bodies", true, "id", page.getLong("id"), "offset", page.getLong("offset")));
            hidden |= page.getBoolean("hidden");
            loaded.addAll(page.getMaps("records", DeadRecord::new));
        }

        if (!loaded.isEmpty()) {
            action.accept(loaded.remove());
            return true;
        }
        if (hidden) {
            throw new WaxwingException(ErrorCode.DENIED, "there may be more in topics that you may not consume")
                    .during(operation);
        }
        return false;
    }
}

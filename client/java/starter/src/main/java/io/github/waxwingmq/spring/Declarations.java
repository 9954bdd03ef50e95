package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.WaxwingClient;
import org.springframework.beans.factory.ObjectProvider;

/** Creates the topics and groups that the application has declared as beans. */
final class Declarations {
    private final WaxwingClient client;
    private final ObjectProvider<WaxwingTopic> topics;
    private final ObjectProvider<WaxwingGroup> groups;
    private volatile boolean created;

    /** The beans are looked up late, because the class that defines them may need the template. */
    Declarations(WaxwingClient client, ObjectProvider<WaxwingTopic> topics, ObjectProvider<WaxwingGroup> groups) {
        this.client = client;
        this.topics = topics;
        this.groups = groups;
    }

    /** Returns at once after its first success. It needs no lock, because repeating a declaration changes nothing. */
    void create() {
        if (created) {
            return;
        }

        topics.orderedStream().forEach(topic -> client.topics().createIfMissing(topic.name(), topic.settings()));
        groups.orderedStream().forEach(group -> client.groups().createIfMissing(group.name(), group.settings()));
        created = true;
    }

    boolean areCreated() {
        return created;
    }
}

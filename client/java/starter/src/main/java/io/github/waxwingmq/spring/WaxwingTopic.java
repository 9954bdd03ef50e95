package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.TopicSettings;

/**
 * As a bean, creates a topic at startup unless it exists. An existing topic keeps its settings, but startup fails if a
 * named {@code queue} or {@code compact} differs. It needs the permission {@code manage}.
 */
public record WaxwingTopic(String name, TopicSettings settings) {
    /** Declares a topic with the default settings. */
    public WaxwingTopic(String name) {
        this(name, TopicSettings.defaults());
    }
}

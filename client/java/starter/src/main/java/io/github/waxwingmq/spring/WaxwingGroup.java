package io.github.waxwingmq.spring;

import io.github.waxwingmq.client.GroupSettings;

/**
 * As a bean, creates a group at startup unless it exists, after the topics and before the listeners. An existing group
 * keeps its settings, but startup fails if a named order or filter differs, or if it lacks a named topic. It needs the
 * permission {@code manage}.
 */
public record WaxwingGroup(String name, GroupSettings settings) {}

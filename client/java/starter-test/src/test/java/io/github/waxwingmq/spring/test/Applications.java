package io.github.waxwingmq.spring.test;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.waxwingmq.client.GroupSettings;
import io.github.waxwingmq.client.WaxwingClient;
import io.github.waxwingmq.client.testing.TestBroker;
import io.github.waxwingmq.spring.WaxwingGroup;
import io.github.waxwingmq.spring.WaxwingTopic;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import org.awaitility.Awaitility;
import org.awaitility.core.ThrowingRunnable;
import org.springframework.boot.Banner;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;

/** Starts real applications against a test broker. */
final class Applications {
    /** What has not happened by then is stuck, even on a slow machine. */
    static final Duration PATIENCE = Duration.ofMinutes(2);

    private Applications() {}

    @EnableAutoConfiguration
    static class Boot {}

    /** Declares the topic "orders" and the group "billing", which gives each record two attempts. */
    static class Billing {
        @Bean
        WaxwingGroup billing() {
            return new WaxwingGroup(
                    "billing", GroupSettings.forTopics("orders").maxDeliver(2).backoff(Duration.ofMillis(1)));
        }

        @Bean
        WaxwingTopic orders() {
            return new WaxwingTopic("orders");
        }
    }

    static ConfigurableApplicationContext start(TestBroker broker, List<Class<?>> beans, String... properties) {
        return new SpringApplicationBuilder(Boot.class)
                .sources(beans.toArray(Class<?>[]::new))
                .bannerMode(Banner.Mode.OFF)
                .properties(new HashMap<>(broker.springProperties()))
                .properties(properties)
                .run();
    }

    /** Polls a state that no event announces. */
    static void eventually(ThrowingRunnable assertion) {
        Awaitility.await().atMost(PATIENCE).untilAsserted(assertion);
    }

    static void awaitSettled(WaxwingClient client) {
        eventually(() ->
                assertThat(client.groups().describe("billing").lag().records()).isZero());
    }
}

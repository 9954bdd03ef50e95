package io.github.waxwingmq.spring.test;

import static io.github.waxwingmq.spring.test.Applications.eventually;
import static io.github.waxwingmq.spring.test.Applications.start;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.waxwingmq.client.ConnectionState;
import io.github.waxwingmq.client.TopicSettings;
import io.github.waxwingmq.client.WaxwingClient;
import io.github.waxwingmq.client.testing.TestBroker;
import io.github.waxwingmq.client.testing.WaxwingExtension;
import io.github.waxwingmq.spring.WaxwingListener;
import io.github.waxwingmq.spring.WaxwingTemplate;
import io.github.waxwingmq.spring.WaxwingTopic;
import io.github.waxwingmq.spring.test.Applications.Billing;
import io.github.waxwingmq.spring.test.ListenerTest.Caches;
import jakarta.annotation.PostConstruct;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.cache.annotation.CacheEvict;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.samples.Visits;

@ExtendWith(WaxwingExtension.class)
class StartupTest {
    static class Queues {
        @Bean
        WaxwingTopic orders() {
            return new WaxwingTopic("orders", TopicSettings.defaults().queue(true));
        }
    }

    static class EarlyPublisher {
        private final WaxwingTemplate template;

        EarlyPublisher(WaxwingTemplate template) {
            this.template = template;
        }

        @PostConstruct
        void publish() {
            template.send("orders", "first");
        }
    }

    @Test
    void anEarlyPublishDoesNotCreateADeclaredTopicWithOtherSettings(TestBroker broker, WaxwingClient admin) {
        try (ConfigurableApplicationContext app = start(broker, List.of(EarlyPublisher.class, Queues.class))) {
            assertThat(admin.topics().describe("orders").queue()).isTrue();
        }
    }

    /** Only a client that has connected enrolls and renews. */
    @Test
    void anApplicationWithoutListenersConnectsBeforeItPublishes(TestBroker broker) {
        try (ConfigurableApplicationContext app = start(broker, List.of())) {
            WaxwingClient client = app.getBean(WaxwingClient.class);
            eventually(() -> assertThat(client.state()).isEqualTo(ConnectionState.CONNECTED));
        }
    }

    @Test
    void anEmptyEnrollmentTokenCountsAsRemoved(TestBroker broker) {
        try (ConfigurableApplicationContext app =
                start(broker, List.of(), "waxwing.enrollment-token=${REMOVED_TOKEN:}")) {
            assertThat(app.getBean(WaxwingTemplate.class)
                            .send("orders", "first")
                            .offset())
                    .isZero();
        }
    }

    @Test
    void aListenerStartsInAnyPackage(TestBroker broker, WaxwingClient admin) {
        try (ConfigurableApplicationContext app = start(broker, List.of(Billing.class, Visits.class))) {
            assertThat(admin.groups().describe("billing").members()).isOne();
        }
    }

    static class SharedGroup {
        record Purchase(String item) {}

        record Refund(String reason) {}

        @WaxwingListener(group = "billing")
        void bill(Purchase purchase) {}

        @WaxwingListener(group = "billing")
        void refund(Refund refund) {}
    }

    @Test
    void twoListenersOfOneGroupFailTheStartup(TestBroker broker) {
        assertThatThrownBy(() ->
                        start(broker, List.of(Billing.class, SharedGroup.class)).close())
                .hasMessageContainingAll(".bill", ".refund", "are both the listener of group billing");
    }

    public static class FinalMethod {
        @CacheEvict("totals")
        @WaxwingListener(group = "billing")
        public final void bill(String order) {}
    }

    @Test
    void aListenerThatBypassesItsProxyFailsTheStartup(TestBroker broker) {
        assertThatThrownBy(() -> start(broker, List.of(Billing.class, Caches.class, FinalMethod.class))
                        .close())
                .hasMessageContaining("FinalMethod.bill must not be final");
    }
}

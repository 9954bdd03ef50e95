package io.github.waxwingmq.spring.test;

import static io.github.waxwingmq.spring.test.Applications.awaitSettled;
import static io.github.waxwingmq.spring.test.Applications.eventually;
import static io.github.waxwingmq.spring.test.Applications.start;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.waxwingmq.client.GroupSettings;
import io.github.waxwingmq.client.Message;
import io.github.waxwingmq.client.OutgoingRecord;
import io.github.waxwingmq.client.RejectException;
import io.github.waxwingmq.client.Start;
import io.github.waxwingmq.client.Subscription;
import io.github.waxwingmq.client.WaxwingClient;
import io.github.waxwingmq.client.testing.TestBroker;
import io.github.waxwingmq.client.testing.WaxwingExtension;
import io.github.waxwingmq.spring.WaxwingListener;
import io.github.waxwingmq.spring.WaxwingTemplate;
import io.github.waxwingmq.spring.test.Applications.Billing;
import io.micrometer.core.instrument.MeterRegistry;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.test.util.ReflectionTestUtils;

@ExtendWith(WaxwingExtension.class)
class ObservabilityTest {
    static class Forwarder {
        private final WaxwingTemplate template;

        Forwarder(WaxwingTemplate template) {
            this.template = template;
        }

        @WaxwingListener(group = "billing")
        void forward(String order) {
            if (order.isEmpty()) {
                throw new RejectException("empty");
            }
            template.send("invoices", order);
        }
    }

    static class Sleeper {
        @WaxwingListener(group = "billing", timeLimit = "100ms")
        void sleep(String order) {
            try {
                Thread.sleep(60_000);
            } catch (InterruptedException e) {
                Thread.currentThread().interrupt();
            }
        }
    }

    /** The indicator's interface differs between Spring Boot 3 and 4. */
    private static String health(ConfigurableApplicationContext app) {
        Object health = ReflectionTestUtils.invokeMethod(app.getBean("waxwingHealthIndicator"), "health");
        return String.valueOf(health);
    }

    @Test
    void aTraceAndItsBaggageContinueThroughAListener(TestBroker broker, WaxwingClient other) {
        String trace = "0af7651916cd43dd8448eb211c80319c";
        String parent = "b7ad6b7169203331";

        try (ConfigurableApplicationContext app = start(broker, List.of(Billing.class, Forwarder.class));
                Subscription invoices = other.subscribe("invoices", Start.earliest())) {
            other.publish(OutgoingRecord.to("orders")
                    .body("order")
                    .header("Traceparent", "00-" + trace + "-" + parent + "-01")
                    .header("baggage", "tenant=ada")
                    .build());

            Message invoice = invoices.take();
            assertThat(invoice.header("traceparent")).startsWith("00-" + trace).doesNotContain(parent);
            assertThat(invoice.header("baggage")).isEqualTo("tenant=ada");
        }
    }

    @Test
    void metricsCountEachOutcome(TestBroker broker, WaxwingClient other) {
        try (ConfigurableApplicationContext app = start(broker, List.of(Billing.class, Forwarder.class))) {
            List.of("a", "b", "").forEach(order -> other.publish("orders", order));
            awaitSettled(other);

            MeterRegistry meters = app.getBean(MeterRegistry.class);
            assertThat(meters.get("waxwing.process")
                            .tags("messaging.consumer.group.name", "billing", "outcome", "done")
                            .timer()
                            .count())
                    .isEqualTo(2);
            assertThat(meters.get("waxwing.process")
                            .tags("outcome", "rejected")
                            .timer()
                            .count())
                    .isOne();
            assertThat(meters.get("waxwing.send")
                            .tags("messaging.destination.name", "invoices")
                            .timer()
                            .count())
                    .isEqualTo(2);
            assertThat(meters.get("waxwing.connected").gauge().value()).isOne();
            assertThat(meters.get("waxwing.certificate.remaining").gauge().value())
                    .isPositive();
        }
    }

    @Test
    void aCanceledListenerThatReturnsCountsAsFailed(TestBroker broker, WaxwingClient other) {
        try (ConfigurableApplicationContext app = start(broker, List.of(Billing.class, Sleeper.class))) {
            other.publish("orders", "order");

            MeterRegistry meters = app.getBean(MeterRegistry.class);
            eventually(() -> assertThat(meters.find("waxwing.process").timers()).isNotEmpty());
            assertThat(meters.get("waxwing.process").timer().getId().getTag("outcome"))
                    .isEqualTo("failed");
        }
    }

    @Test
    void healthFollowsTheListenerAndTheBroker(TestBroker broker, WaxwingClient admin) {
        try (ConfigurableApplicationContext app = start(broker, List.of(Billing.class, Forwarder.class))) {
            eventually(() -> assertThat(health(app)).startsWith("UP"));

            admin.groups().delete("billing");
            eventually(() -> assertThat(health(app)).startsWith("DOWN").contains("the listener of group billing"));

            admin.groups().create("billing", GroupSettings.forTopics("orders"));
            eventually(() -> assertThat(health(app)).startsWith("UP"));

            broker.close();
            assertThat(health(app)).startsWith("DOWN").contains("majority");
        }
    }

    @Test
    void anOutageDoesNotFailTheStartup(TestBroker broker) throws IOException {
        try (ServerSocket silent = new ServerSocket(0, 1, InetAddress.getLoopbackAddress());
                ConfigurableApplicationContext app = start(
                        broker,
                        List.of(Billing.class, Forwarder.class),
                        "waxwing.servers=localhost:" + silent.getLocalPort(),
                        "waxwing.timeout=1s")) {
            assertThat(health(app)).startsWith("DOWN");
        }
    }
}

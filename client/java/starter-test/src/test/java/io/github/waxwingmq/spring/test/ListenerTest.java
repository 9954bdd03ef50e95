package io.github.waxwingmq.spring.test;

import static io.github.waxwingmq.spring.test.Applications.awaitSettled;
import static io.github.waxwingmq.spring.test.Applications.start;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.github.waxwingmq.client.DeadRecord;
import io.github.waxwingmq.client.Delivery;
import io.github.waxwingmq.client.OutgoingRecord;
import io.github.waxwingmq.client.Request;
import io.github.waxwingmq.client.Start;
import io.github.waxwingmq.client.Subscription;
import io.github.waxwingmq.client.UnknownOutcomeException;
import io.github.waxwingmq.client.WaxwingClient;
import io.github.waxwingmq.client.testing.TestBroker;
import io.github.waxwingmq.client.testing.WaxwingExtension;
import io.github.waxwingmq.spring.WaxwingListener;
import io.github.waxwingmq.spring.WaxwingResponder;
import io.github.waxwingmq.spring.WaxwingTemplate;
import io.github.waxwingmq.spring.test.Applications.Billing;
import java.io.IOException;
import java.io.InputStream;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.cache.annotation.Cacheable;
import org.springframework.cache.annotation.EnableCaching;
import org.springframework.cache.concurrent.ConcurrentMapCacheManager;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.core.ParameterizedTypeReference;

@ExtendWith(WaxwingExtension.class)
class ListenerTest {
    record Purchase(String customerName, int amount) {}

    static class Purchases {
        final List<String> calls = new CopyOnWriteArrayList<>();

        @WaxwingListener(group = "${shop.group:billing}", concurrency = 8)
        void bill(Purchase purchase, Delivery delivery) throws IOException {
            calls.add(purchase.customerName() + " " + delivery.attempt());
            if (purchase.amount() >= delivery.attempt()) {
                throw new IOException("the bank is closed");
            }
        }
    }

    @Test
    void anExceptionRetriesAndAnInvalidBodyIsDeadAtOnce(TestBroker broker, WaxwingClient admin) {
        try (ConfigurableApplicationContext app = start(broker, List.of(Billing.class, Purchases.class))) {
            admin.publish("orders", "{not json");
            admin.publish("orders", "{\"amount\": \"many\"}");
            admin.publish("orders", "null");
            admin.publish(OutgoingRecord.to("orders").build());

            WaxwingTemplate template = app.getBean(WaxwingTemplate.class);
            template.send("orders", new Purchase("fine", 0));
            template.sendAsync("orders", "key", new Purchase("flaky", 1)).join();
            template.send("orders", "key", new Purchase("broken", 2));
            awaitSettled(admin);

            assertThat(app.getBean(Purchases.class).calls)
                    .containsExactlyInAnyOrder("fine 1", "flaky 1", "flaky 2", "broken 1", "broken 2");
        }

        List<DeadRecord> dead = admin.groups().listDead("billing").toList();
        assertThat(dead).extracting(DeadRecord::attempts).containsExactly(1L, 1L, 1L, 1L, 2L);
        assertThat(dead.get(0).reason()).contains("is not a valid", "Purchase", "Unexpected character");
        assertThat(dead.get(1).reason()).contains("\"many\"");
        assertThat(dead.get(3).reason()).contains("the body is null");
        assertThat(dead.get(4).reason()).endsWith("java.io.IOException: the bank is closed");
    }

    @Test
    void jsonGoesThroughTheApplicationsMapper(TestBroker broker, WaxwingClient admin) {
        try (ConfigurableApplicationContext app = start(
                        broker,
                        List.of(Billing.class, Purchases.class),
                        "spring.jackson.property-naming-strategy=SNAKE_CASE");
                Subscription orders = admin.subscribe("orders", Start.earliest())) {
            app.getBean(WaxwingTemplate.class).send("orders", new Purchase("ada", 0));
            awaitSettled(admin);

            assertThat(orders.take().text()).contains("\"customer_name\":\"ada\"");
            assertThat(app.getBean(Purchases.class).calls).containsExactly("ada 1");
        }
    }

    static class Texts {
        final List<@Nullable String> bodies = new CopyOnWriteArrayList<>();

        @WaxwingListener(group = "billing")
        void read(@Nullable String text) {
            bodies.add(text);
        }
    }

    @Test
    void textPassesUnchangedAndANullableParameterTakesTombstones(TestBroker broker, WaxwingClient admin) {
        try (ConfigurableApplicationContext app =
                start(broker, List.of(Billing.class, Texts.class), "spring.main.lazy-initialization=true")) {
            WaxwingTemplate template = app.getBean(WaxwingTemplate.class);
            template.send("orders", "plain text");
            template.send("orders", null);
            template.send("orders", new byte[] {(byte) 0xff});
            awaitSettled(admin);

            assertThat(app.getBean(Texts.class).bodies).containsExactly("plain text", null);
            assertThat(admin.groups().listDead("billing"))
                    .singleElement()
                    .extracting(DeadRecord::reason)
                    .asString()
                    .contains("not UTF-8");
        }
    }

    static class OptionalTexts {
        final List<Optional<String>> bodies = new CopyOnWriteArrayList<>();

        @WaxwingListener(group = "billing")
        void read(Optional<String> text) {
            bodies.add(text);
        }
    }

    @Test
    void optionalTextPassesUnchanged(TestBroker broker, WaxwingClient admin) {
        try (ConfigurableApplicationContext app = start(broker, List.of(Billing.class, OptionalTexts.class))) {
            WaxwingTemplate template = app.getBean(WaxwingTemplate.class);
            template.send("orders", "plain text");
            template.send("orders", null);
            awaitSettled(admin);

            assertThat(app.getBean(OptionalTexts.class).bodies)
                    .containsExactly(Optional.of("plain text"), Optional.empty());
        }
    }

    @Test
    void aNullKeyMeansNoKey(TestBroker broker, WaxwingClient admin) {
        try (ConfigurableApplicationContext app = start(broker, List.of(Billing.class));
                Subscription orders = admin.subscribe("orders", Start.earliest())) {
            WaxwingTemplate template = app.getBean(WaxwingTemplate.class);
            template.send("orders", null, "first");
            template.sendAsync("orders", null, "second").join();

            assertThat(orders.take().key()).isNull();
            assertThat(orders.take().key()).isNull();
        }
    }

    static class Unreadable {
        @WaxwingListener(group = "billing")
        void read(Runnable notData) {}
    }

    @Test
    void aTypeThatTheMapperCannotCreateIsNotBlamedOnTheRecord(TestBroker broker, WaxwingClient admin) {
        try (ConfigurableApplicationContext app = start(broker, List.of(Billing.class, Unreadable.class))) {
            admin.publish("orders", "{}");
            awaitSettled(admin);

            assertThat(admin.groups().listDead("billing"))
                    .singleElement()
                    .extracting(DeadRecord::attempts)
                    .isEqualTo(2L);
        }
    }

    @EnableCaching
    static class Caches {
        @Bean
        ConcurrentMapCacheManager cacheManager() {
            return new ConcurrentMapCacheManager();
        }
    }

    public static class Prices {
        private final AtomicInteger calls = new AtomicInteger();

        @Cacheable("totals")
        @WaxwingResponder(topic = "totals")
        public List<Integer> total(List<Purchase> purchases) {
            return List.of(purchases.stream().mapToInt(Purchase::amount).sum(), calls.incrementAndGet());
        }

        @WaxwingResponder(topic = "who.*")
        public String who(Request request) {
            return request.publisher();
        }
    }

    @Test
    void aResponderConvertsGenericTypesAndIsCalledThroughItsProxy(TestBroker broker, WaxwingClient admin) {
        try (ConfigurableApplicationContext app = start(broker, List.of(Caches.class, Prices.class))) {
            WaxwingTemplate template = app.getBean(WaxwingTemplate.class);
            List<Purchase> purchases = List.of(new Purchase("ada", 3), new Purchase("bob", 4));

            for (int i = 0; i < 2; i++) {
                assertThat(template.request("totals", purchases, new ParameterizedTypeReference<List<Integer>>() {}))
                        .containsExactly(7, 1);
            }
            assertThat(template.request("who.asks", null, String.class))
                    .isEqualTo(admin.connect().identity());
            assertThatThrownBy(() -> template.request("totals", "{", String.class))
                    .isInstanceOf(UnknownOutcomeException.class)
                    .hasMessageContaining("is not a valid");
            assertThatThrownBy(() -> template.request("who.asks", null, Purchase.class))
                    .isInstanceOf(IllegalStateException.class);
        }
    }

    static class ReturnsEarly {
        @WaxwingListener(group = "billing")
        CompletableFuture<String> bill(String order) {
            return CompletableFuture.completedFuture(order);
        }
    }

    static class TwoBodies {
        @WaxwingListener(group = "billing")
        void bill(String order, String other) {}
    }

    @Test
    void mistakesFailTheStartup(TestBroker broker) {
        assertThatThrownBy(() -> start(broker, List.of(ReturnsEarly.class)))
                .hasMessageContaining("ReturnsEarly.bill must return void");
        assertThatThrownBy(() -> start(broker, List.of(TwoBodies.class))).hasMessageContaining("only one body");
        assertThatThrownBy(() -> start(broker, List.of(Purchases.class), "shop.group=missing"))
                .rootCause()
                .hasMessageContaining("consume missing");
    }

    @Test
    void disabledListenersLeaveTheDeclarations(TestBroker broker, WaxwingClient admin) {
        try (ConfigurableApplicationContext app =
                start(broker, List.of(Billing.class, Purchases.class), "waxwing.listener.enabled=false")) {
            assertThat(admin.groups().describe("billing").members()).isZero();
        }
    }

    @Test
    void thePropertiesHaveMetadata() throws IOException {
        Path starter = Path.of(WaxwingTemplate.class
                .getProtectionDomain()
                .getCodeSource()
                .getLocation()
                .getPath());
        try (URLClassLoader loader =
                        new URLClassLoader(new URL[] {starter.toUri().toURL()}, null);
                InputStream metadata = loader.getResourceAsStream("META-INF/spring-configuration-metadata.json")) {
            assertThat(new String(metadata.readAllBytes(), UTF_8))
                    .contains("waxwing.listener.time-limit", "PEM file with the private key.");
        }
    }
}

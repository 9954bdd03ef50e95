package io.github.waxwingmq.client;

import static io.github.waxwingmq.client.Fixtures.assertFails;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.waxwingmq.client.testing.WaxwingExtension;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

@ExtendWith(WaxwingExtension.class)
class SubscribeTest {
    private static List<String> read(WaxwingClient client, SubscribeOptions options) {
        List<String> bodies = new ArrayList<>();
        try (Subscription subscription = client.subscribe(List.of("t"), options.withStopAtEnd())) {
            subscription.forEach(message -> bodies.add(message.text()));
        }
        return bodies;
    }

    @Test
    void readingBeginsAtEachKindOfStart(WaxwingClient client) {
        List.of("a", "b", "c").forEach(body -> client.publish("t", body));
        Cursor afterFirst = Fixtures.stored(client, "t").get(0).cursor();

        assertThat(read(client, SubscribeOptions.from(Start.latest()))).isEmpty();
        assertThat(read(client, SubscribeOptions.from(Start.offset(2)))).containsExactly("c");
        assertThat(read(client, SubscribeOptions.from(Start.last(2)))).containsExactly("b", "c");
        assertThat(read(client, SubscribeOptions.from(Start.ago(Duration.ofHours(1)))))
                .hasSize(3);
        assertThat(read(client, SubscribeOptions.from(Start.time(Instant.ofEpochSecond(1)))))
                .hasSize(3);
        assertThat(read(client, SubscribeOptions.from(List.of(afterFirst)))).containsExactly("b", "c");
    }

    @Test
    void aPatternPicksUpLaterTopics(WaxwingClient client) {
        try (Subscription subscription = client.subscribe("orders.*", Start.latest())) {
            assertThat(subscription.poll(Duration.ZERO)).isNull();

            client.publish("orders.eu", "first");
            Message message = subscription.take();
            assertThat(message).hasToString("orders.eu/0@0");
            assertThat(message.publisher()).isEqualTo(client.connect().identity());
        }
    }

    @Test
    void purgedRecordsAreNeverSkippedSilently(WaxwingClient client) {
        List.of("read", "purged").forEach(body -> client.publish("t", body));
        SubscribeOptions resume = SubscribeOptions.from(
                List.of(Fixtures.stored(client, "t").get(0).cursor()));
        client.topics().purge("t");
        client.publish("t", "kept");

        assertFails(WaxwingException.class, ErrorCode.TRIMMED, () -> read(client, resume));

        List<ErrorCode> gaps = new ArrayList<>();
        assertThat(read(client, resume.withGapHandler(gap -> gaps.add(gap.code()))))
                .containsExactly("kept");
        assertThat(gaps).containsExactly(ErrorCode.TRIMMED);
    }

    @Test
    void aDeletedTopicIsReportedAndItsSuccessorIsRead(WaxwingClient client) {
        client.publish("t", "old");
        try (Subscription subscription = client.subscribe("t", Start.latest())) {
            client.topics().delete("t");
            assertFails(WaxwingException.class, ErrorCode.RECREATED, subscription::take);

            client.publish("t", "new");
            assertThat(subscription.take().text()).isEqualTo("new");
        }
    }

    @Test
    void closingTheClientEndsAWaitingReader(WaxwingClient client) {
        Subscription subscription = client.subscribe("t", Start.latest());
        CompletableFuture<Message> taken = CompletableFuture.supplyAsync(subscription::take);
        client.close();

        assertThat(taken.join()).isNull();
    }
}

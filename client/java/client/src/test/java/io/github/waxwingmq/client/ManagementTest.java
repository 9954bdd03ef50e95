package io.github.waxwingmq.client;

import static io.github.waxwingmq.client.Fixtures.assertFails;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.waxwingmq.client.testing.WaxwingExtension;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

/** All tests share one broker, which the extension starts for the whole class. */
@ExtendWith(WaxwingExtension.class)
class ManagementTest {
    @BeforeAll
    static void createTopic(WaxwingClient client) {
        client.topics().create("shared", TopicSettings.defaults());
    }

    @Test
    void topicSettingsComeBackAsTheyWereGiven(WaxwingClient client) {
        Duration hour = Duration.ofHours(1);
        client.topics()
                .create(
                        "compacted",
                        TopicSettings.defaults()
                                .partitions(2)
                                .compact(true)
                                .minAge(hour)
                                .tombstoneAge(hour.multipliedBy(2))
                                .compactWithin(hour.multipliedBy(3))
                                .maxAge(hour.multipliedBy(4))
                                .maxEventAhead(hour.multipliedBy(5))
                                .maxBytes(1 << 30)
                                .maxMessageBytes(1 << 10)
                                .protect());

        TopicInfo info = client.topics().describe("compacted");
        assertThat(List.of(
                        info.minAge(), info.tombstoneAge(), info.compactWithin(), info.maxAge(), info.maxEventAhead()))
                .extracting(Duration::toHours)
                .containsExactly(1L, 2L, 3L, 4L, 5L);
        assertThat(List.of(info.maxBytes(), info.maxMessageBytes())).containsExactly(1L << 30, 1L << 10);
        assertThat(info.compact() && info.isProtected()).isTrue();
        assertThat(info.offsets()).hasSize(2);
        assertFails(
                RejectedException.class,
                ErrorCode.CONFLICT,
                () -> client.topics().delete("compacted"));
    }

    @Test
    void aDeclaredTopicMayDifferOnlyInTunableSettings(WaxwingClient client) {
        TopicSettings queue = TopicSettings.defaults().queue(true);
        client.topics().create("queue", queue);

        assertThat(client.topics().createIfMissing("queue", queue.partitions(4)).partitions())
                .isOne();
        assertFails(
                RejectedException.class, ErrorCode.EXISTS, () -> client.topics().create("queue", queue.partitions(4)));
        assertFails(
                RejectedException.class,
                ErrorCode.EXISTS,
                () -> client.topics().createIfMissing("queue", queue.queue(false)));
    }

    @Test
    void aDeclaredGroupMayDifferOnlyInTunableSettings(WaxwingClient client) {
        GroupSettings settings = GroupSettings.forTopics("shared", "more.>")
                .order(Order.KEY)
                .backoff(Duration.ofSeconds(2))
                .filterHeaders(Header.of("region", "eu"), new Header("flag", null))
                .ranks("shared")
                .deadLetter("dead");
        GroupInfo created = client.groups().create("declared", settings);
        assertThat(created.backoff()).containsExactly(Duration.ofSeconds(2));
        assertThat(created.filterHeaders())
                .containsExactlyInAnyOrder(Header.of("region", "eu"), new Header("flag", null));

        assertThat(client.groups()
                        .createIfMissing("declared", settings.maxDeliver(3).topics("shared", "more.*.x"))
                        .maxDeliver())
                .isZero();
        for (GroupSettings other :
                List.of(settings.order(Order.NONE), settings.filterHeaders(), settings.topics("shared", "other.*"))) {
            assertFails(
                    RejectedException.class,
                    ErrorCode.EXISTS,
                    () -> client.groups().createIfMissing("declared", other));
        }
    }

    @Test
    void deadRecordsAreListedAndPurgedAcrossPages(WaxwingClient client) {
        int count = 1100;
        PublishSet set = client.newPublishSet();
        IntStream.range(0, count)
                .forEach(i -> set.add(OutgoingRecord.to("doomed").body("body").build()));
        set.await();
        client.groups().create("doomed", GroupSettings.forTopics("doomed"));

        try (GroupConsumer consumer = client.openConsumer("doomed")) {
            List<CompletableFuture<Void>> rejections = new ArrayList<>();
            while (rejections.size() < count) {
                consumer.fetch(count, Fixtures.PATIENCE).forEach(job -> rejections.add(job.reject("no")));
            }
            rejections.forEach(CompletableFuture::join);
        }

        List<DeadRecord> dead = client.groups().listDead("doomed").toList();
        assertThat(dead).hasSize(count).extracting(DeadRecord::text).containsOnly("body");
        assertThat(client.groups().purgeDead("doomed", dead)).isEqualTo(count);
    }
}

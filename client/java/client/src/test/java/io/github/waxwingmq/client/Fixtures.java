package io.github.waxwingmq.client;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.catchThrowableOfType;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.assertj.core.api.ThrowableAssert.ThrowingCallable;
import org.awaitility.Awaitility;
import org.awaitility.core.ThrowingRunnable;

/** Steps that many tests share. */
final class Fixtures {
    /** What has not happened by then is stuck, even on a slow machine. */
    static final Duration PATIENCE = Duration.ofMinutes(2);

    private Fixtures() {}

    /** Creates the topic "jobs" with these bodies, and the group "workers". */
    static void fill(WaxwingClient client, GroupSettings settings, String... bodies) {
        client.topics().create("jobs", TopicSettings.defaults());
        client.groups().create("workers", settings.topics("jobs"));
        for (String body : bodies) {
            client.publish("jobs", body);
        }
    }

    static List<Message> stored(WaxwingClient client, String topic) {
        List<Message> messages = new ArrayList<>();
        try (Subscription subscription = client.subscribe(
                List.of(topic), SubscribeOptions.from(Start.earliest()).withStopAtEnd())) {
            subscription.forEach(messages::add);
        }
        return messages;
    }

    static List<String> texts(List<? extends ReceivedRecord> records) {
        return records.stream().map(ReceivedRecord::text).toList();
    }

    /** Polls a state that no event announces. */
    static void eventually(ThrowingRunnable assertion) {
        Awaitility.await().atMost(PATIENCE).untilAsserted(assertion);
    }

    static <E extends WaxwingException> E assertFails(Class<E> type, ErrorCode code, ThrowingCallable call) {
        E error = catchThrowableOfType(type, call);
        assertThat(error).as("the failure").isExactlyInstanceOf(type);
        assertThat(error.code()).as("the code of: %s", error.getMessage()).isEqualTo(code);
        return error;
    }
}

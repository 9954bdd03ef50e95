package io.github.waxwingmq.spring.test;

import static org.assertj.core.api.Assertions.assertThat;

import io.github.waxwingmq.client.GroupConsumer;
import io.github.waxwingmq.client.GroupSettings;
import io.github.waxwingmq.client.Start;
import io.github.waxwingmq.client.Subscription;
import io.github.waxwingmq.client.WaxwingClient;
import io.github.waxwingmq.client.testing.TestBroker;
import io.github.waxwingmq.client.testing.WaxwingExtension;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;

@ExtendWith(WaxwingExtension.class)
class ShutdownTest {
    @Test
    void sigtermFinishesRunningJobsAndHandsBackTheRest(TestBroker broker, WaxwingClient admin, @TempDir Path directory)
            throws Exception {
        admin.publish("orders", "finishes");
        admin.publish("orders", "endless");
        admin.groups()
                .create(
                        "billing",
                        GroupSettings.forTopics("orders").maxDeliver(1).ackWait(Duration.ofHours(1)));

        ProcessBuilder command = new ProcessBuilder(
                Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-cp",
                System.getProperty("java.class.path"),
                SlowWorker.class.getName(),
                "--spring.lifecycle.timeout-per-shutdown-phase=10s");
        command.environment().putAll(broker.environment());
        Path log = directory.resolve("log");
        Process worker =
                command.redirectErrorStream(true).redirectOutput(log.toFile()).start();

        try (Subscription events = admin.subscribe("events", Start.earliest())) {
            List<String> started = List.of(events.take().text(), events.take().text());
            assertThat(started).containsExactlyInAnyOrder("finishes started", "endless started");

            worker.destroy();
            assertThat(events.take().text()).isEqualTo("finishes finished");
            assertThat(worker.waitFor()).as("the exit code after SIGTERM").isEqualTo(143);
        } finally {
            worker.destroyForcibly();
        }
        assertThat(Files.readString(log)).doesNotContain("still running after timeout", "Failed to shut down");

        try (GroupConsumer consumer = admin.openConsumer("billing")) {
            assertThat(admin.groups().describe("billing").lag().records()).isOne();
            assertThat(consumer.fetch(2, Applications.PATIENCE))
                    .extracting(job -> job.text() + " " + job.attempt())
                    .containsExactly("endless 1");
        }
    }
}

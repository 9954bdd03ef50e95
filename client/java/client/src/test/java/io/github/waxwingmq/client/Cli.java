package io.github.waxwingmq.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.waxwingmq.client.testing.TestBroker;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;

/** Runs the CLI against a test broker, as an operator would. */
final class Cli {
    private Cli() {}

    static String run(TestBroker broker, String... arguments) throws IOException, InterruptedException {
        List<String> command = new ArrayList<>(List.of(TestBroker.binary()));
        command.addAll(List.of(arguments));
        Process process = process(broker, command).start();
        process.getOutputStream().close();
        String output = new String(process.getInputStream().readAllBytes(), UTF_8);
        String errors = new String(process.getErrorStream().readAllBytes(), UTF_8);
        assertThat(process.waitFor())
                .as("the exit code of waxwing %s: %s", arguments[0], errors)
                .isZero();
        return output.strip();
    }

    /** Prepares a process that finds the broker through its environment. */
    static ProcessBuilder process(TestBroker broker, List<String> command) {
        ProcessBuilder builder = new ProcessBuilder(command);
        builder.environment().keySet().removeIf(name -> name.startsWith("WAXWING_"));
        builder.environment().putAll(broker.environment());
        builder.environment().put("WAXWING_TIMEOUT", "2m");
        return builder;
    }

    /** Sends a signal, such as "HUP", to a broker of one node. */
    static void signal(TestBroker broker, String name) throws IOException, InterruptedException {
        String directory = broker.environment().get("WAXWING_CONFIG_DIR");
        ProcessHandle node = ProcessHandle.current()
                .children()
                .filter(child -> child.info().commandLine().orElse("").contains(directory))
                .findFirst()
                .orElseThrow();

        Process kill = new ProcessBuilder("sh", "-c", "kill -" + name + " " + node.pid()).start();
        assertThat(kill.waitFor()).as("the exit code of kill").isZero();
    }
}

package io.github.waxwingmq.client;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.assertj.core.api.Assertions.assertThat;

import io.github.waxwingmq.client.testing.TestBroker;
import io.github.waxwingmq.client.testing.WaxwingExtension;
import java.io.IOException;
import java.lang.ProcessBuilder.Redirect;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** Follows each guide on a new broker: its commands and its Java examples. CONTRIBUTING.md has the rules. */
@ExtendWith(WaxwingExtension.class)
class GuidesTest {
    private static final Path GUIDES = Path.of("../../../docs/guides");
    private static final Pattern FENCED = Pattern.compile("(?ms)^```(\\w*)\\n(.*?)^```$");
    private static final String TUTORIAL_ADMIN = "spiffe://example.org/client/admin";

    private record Block(String language, String text) {}

    private final List<Process> started = new ArrayList<>();

    @TempDir
    Path directory;

    @AfterEach
    void stopExamples() {
        started.forEach(Process::destroyForcibly);
    }

    @ParameterizedTest
    @ValueSource(strings = {"publishing.md", "reading.md", "requests.md", "work-queues.md"})
    void theExamplesPrintWhatTheGuideShows(String page, TestBroker broker, WaxwingClient admin) throws Exception {
        List<Block> blocks = blocksOf(page);
        Map<Process, List<String>> services = new LinkedHashMap<>();

        for (int i = 0; i < blocks.size(); i++) {
            Block block = blocks.get(i);
            if (block.language().isEmpty()) {
                runCommands(broker, block.text());
            }
            if (!block.language().equals("java")) {
                continue;
            }

            String want = first("text", blocks.subList(i, blocks.size()))
                    .replace(TUTORIAL_ADMIN, admin.connect().identity());
            Process example = startExample(broker, block.text());
            if (block.text().contains(".done().join()")) {
                services.put(example, want.lines().toList());
            } else {
                assertThat(example.getInputStream()).asString(UTF_8).isEqualTo(want);
                assertThat(example.waitFor()).as(block.text()).isZero();
            }
        }

        services.forEach(
                (service, want) -> assertThat(service.inputReader(UTF_8).lines().limit(want.size()))
                        .containsExactlyElementsOf(want));
        assertThat(started).isNotEmpty();
    }

    private static List<Block> blocksOf(String page) throws IOException {
        return FENCED.matcher(Files.readString(GUIDES.resolve(page)))
                .results()
                .map(match -> new Block(match.group(1), match.group(2)))
                .toList();
    }

    private static String first(String language, List<Block> blocks) {
        return blocks.stream()
                .filter(block -> block.language().equals(language))
                .findFirst()
                .orElseThrow()
                .text();
    }

    private static void runCommands(TestBroker broker, String commands) throws IOException, InterruptedException {
        for (String command : commands.lines().toList()) {
            // The responder may still be connecting.
            String script = command.startsWith("waxwing req ")
                    ? "for i in $(seq 600); do " + command + " && exit; sleep 0.1; done; exit 1"
                    : command;

            List<String> shell =
                    List.of("sh", "-c", "waxwing() { command \"$0\" \"$@\"; }; " + script, TestBroker.binary());
            Process process =
                    Cli.process(broker, shell).redirectErrorStream(true).start();
            process.getOutputStream().close();
            String output = new String(process.getInputStream().readAllBytes(), UTF_8);
            assertThat(process.waitFor()).as("%s: %s", command, output).isZero();
        }
    }

    /** Runs an example inside the program of the connection guide. */
    private Process startExample(TestBroker broker, String code) throws IOException {
        Path source = Files.createTempDirectory(directory, "example").resolve("Example.java");
        Files.writeString(source, first("java", blocksOf("connecting.md")).replace("// your code", code));

        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        List<String> command = List.of(java, "-cp", System.getProperty("java.class.path"), source.toString());
        Process example =
                Cli.process(broker, command).redirectError(Redirect.INHERIT).start();
        started.add(example);
        return example;
    }
}

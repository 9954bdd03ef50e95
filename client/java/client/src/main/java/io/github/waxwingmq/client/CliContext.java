package io.github.waxwingmq.client;

import io.github.waxwingmq.client.internal.CertificateFiles;
import io.github.waxwingmq.client.internal.Json;
import io.github.waxwingmq.client.internal.Keys;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;

/** One entry of the CLI's contexts.json. File names in it are relative to {@code directory}. */
record CliContext(Keys keys, Path directory) {
    static final CliContext NONE = new CliContext(new Keys(Map.of()), Path.of(""));

    private static final int FORMAT_VERSION = 1;

    /** Reads a context, or the selected one if the name is empty. */
    static CliContext read(String name, Map<String, String> environment) {
        Path directory = directoryOf(environment);
        Path file = directory.resolve("contexts.json");

        Keys all;
        try {
            all = Files.isRegularFile(file)
                    ? Json.parseObject(CertificateFiles.read(file))
                    : new Keys(Map.of("version", FORMAT_VERSION));
        } catch (IOException e) {
            throw Settings.invalid("read " + file, e);
        }
        if (all.getLong("version") != FORMAT_VERSION) {
            throw Settings.invalid(
                    file + " has format version " + all.getLong("version") + ", which this library cannot read");
        }

        String chosen = name.isEmpty() ? all.getString("current") : name;
        if (chosen.isEmpty()) {
            return NONE;
        }
        if (!all.getMap("contexts").has(chosen)) {
            throw Settings.invalid("context \"" + chosen + "\" does not exist; see 'waxwing context ls'");
        }
        return new CliContext(all.getMap("contexts").getMap(chosen), directory);
    }

    /** Returns a setting in the form of its environment variable, or "". */
    String get(String key) {
        return switch (key) {
            case "server" -> String.join(",", keys.getList("servers", String.class));
            case "cert", "key", "ca" ->
                keys.getString(key).isEmpty()
                        ? ""
                        : directory.resolve(keys.getString(key)).toString();
            default -> keys.getString(key);
        };
    }

    /** Follows Go's os.UserConfigDir, as the CLI does. */
    private static Path directoryOf(Map<String, String> environment) {
        String explicit = environment.get("WAXWING_CONFIG_DIR");
        if (explicit != null) {
            return Path.of(explicit);
        }

        String system = System.getProperty("os.name");
        String home = environment.getOrDefault("HOME", System.getProperty("user.home"));
        if (system.startsWith("Windows")) {
            return Path.of(environment.getOrDefault("APPDATA", home), "waxwing");
        }
        if (system.startsWith("Mac")) {
            return Path.of(home, "Library", "Application Support", "waxwing");
        }

        String base = environment.getOrDefault("XDG_CONFIG_HOME", "");
        return base.isEmpty() ? Path.of(home, ".config", "waxwing") : Path.of(base, "waxwing");
    }
}

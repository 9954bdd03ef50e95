package io.github.waxwingmq.client;

import java.util.List;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A broker's address. The host is a name or an IP address without brackets. */
record Server(String host, int port) {
    private static final int DEFAULT_PORT = 7420;
    private static final Pattern HOST_AND_PORT =
            Pattern.compile("(?:\\[([^\\]/\\s]+)]|([^:/\\[\\s]+))(?::(\\d{1,5}))?");
    private static final Pattern BARE_IPV6 = Pattern.compile("[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:.]*");

    /** Parses HOST or HOST:PORT. */
    static Optional<Server> parse(String text) {
        if (BARE_IPV6.matcher(text).matches()) {
            return Optional.of(new Server(text, DEFAULT_PORT));
        }

        Matcher parts = HOST_AND_PORT.matcher(text);
        if (!parts.matches()) {
            return Optional.empty();
        }

        String host = parts.group(1) != null ? parts.group(1) : parts.group(2);
        int port = parts.group(3) != null ? Integer.parseInt(parts.group(3)) : DEFAULT_PORT;
        return port < 1 || port > 65_535 ? Optional.empty() : Optional.of(new Server(host, port));
    }

    /** Parses the addresses that a broker has named, and leaves out unusable ones. */
    static List<Server> parseAll(List<String> addresses) {
        return addresses.stream().flatMap(address -> parse(address).stream()).toList();
    }

    @Override
    public String toString() {
        return (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
    }
}

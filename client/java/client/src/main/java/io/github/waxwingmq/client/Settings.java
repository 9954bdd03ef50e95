package io.github.waxwingmq.client;

import java.io.IOException;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.List;
import org.jspecify.annotations.Nullable;

/**
 * Which brokers a client reaches and as whom, after the builder, the environment and the CLI context were combined.
 *
 * @param certificate null with a token file, like {@code key}
 * @param serverName "" for the host that is dialed
 * @param trustDomain "" for the client's own
 */
record Settings(
        List<Server> servers,
        @Nullable PemSource certificate,
        @Nullable PemSource key,
        PemSource roots,
        String serverName,
        String trustDomain,
        boolean anyKeyMode,
        boolean discovery,
        boolean renew,
        @Nullable EnrollmentToken enrollmentToken,
        @Nullable Path tokenFile) {

    String serverNameOf(Server server) {
        return serverName.isEmpty() ? server.host() : serverName;
    }

    static WaxwingException invalid(String problem) {
        return new WaxwingException(ErrorCode.OPTIONS, problem);
    }

    static WaxwingException invalid(String operation, Exception cause) {
        // The message of a file system exception is often only the file's name.
        String text = cause instanceof NoSuchFileException
                ? "there is no file " + cause.getMessage()
                : cause instanceof IOException ? cause.toString() : cause.getMessage();
        return new WaxwingException(ErrorCode.OPTIONS, operation + ": " + text, cause);
    }
}

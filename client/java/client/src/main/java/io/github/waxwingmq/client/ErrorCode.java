package io.github.waxwingmq.client;

import java.util.Locale;

/** Why a call has failed. docs/reference/errors.md explains the broker's codes; the others come from this library. */
public enum ErrorCode {
    INTERNAL(1),
    MALFORMED(2),
    UNSUPPORTED(3),
    INVALID(4),
    TOO_LARGE(5),
    LIMIT(6),
    IDENTITY(7),
    REVOKED(8),
    DENIED(9),
    NOT_FOUND(10),
    EXISTS(11),
    RECREATED(12),
    SEQUENCE(13),
    FENCED(14),
    CONFLICT(15),
    POLICY_INVALID(16),
    LOCKOUT(17),
    FULL(18),
    OVERLOADED(19),
    NOT_LEADER(20),
    NO_QUORUM(21),
    NOT_CAUGHT_UP(22),
    UNKNOWN_OUTCOME(23),
    CORRUPT(24),
    TRIMMED(25),
    OUT_OF_RANGE(26),
    SHUTDOWN(27),
    EXPIRED(28),
    TIMEOUT(29),
    WRONG_CLUSTER(31),
    STALE(33),
    NO_RESPONDERS(34),

    /** The broker sent a code that this library does not know. The message has its number. */
    UNRECOGNIZED(-1),
    /** The publish buffer stayed full until the timeout. */
    BUFFER_FULL(-1),
    /** The client, or the object that was called, is closed. */
    CLOSED(-1),
    /** No broker is reachable, or the connection was lost. */
    CONNECTION(-1),
    /** The responder's handler threw an exception. */
    HANDLER_FAILED(-1),
    /** Too many handlers have ignored their time limit. */
    HANDLER_TIMEOUT(-1),
    /** The calling thread was interrupted. Its interrupt status is set. */
    INTERRUPTED(-1),
    /** The record's lease has ended, so another member may get it. */
    LEASE_LOST(-1),
    /** The client's settings or certificate files are wrong. */
    OPTIONS(-1),
    /** The client or the broker refused the other's certificate. */
    TLS(-1);

    private final int number;

    ErrorCode(int number) {
        this.number = number;
    }

    /** Returns the name that the documentation and the other libraries use, such as {@code not_found}. */
    public String label() {
        return name().toLowerCase(Locale.ROOT);
    }

    static ErrorCode of(int number) {
        for (ErrorCode code : values()) {
            if (code.number == number) {
                return code;
            }
        }
        return UNRECOGNIZED;
    }

    /** Returns whether the client repeats a request after this code. */
    boolean isTransient() {
        return switch (this) {
            case CONNECTION,
                    EXPIRED,
                    NO_QUORUM,
                    NOT_CAUGHT_UP,
                    NOT_LEADER,
                    OVERLOADED,
                    SHUTDOWN,
                    STALE,
                    TIMEOUT,
                    UNKNOWN_OUTCOME -> true;
            default -> false;
        };
    }

    /** Returns what to append to the broker's text. */
    String remedy() {
        return switch (this) {
            case DENIED -> "; run 'waxwing policy explain', and ask an admin for the permission";
            case IDENTITY -> "; run 'waxwing cert inspect FILE --identity'";
            case REVOKED -> "; get a new certificate with a new key";
            case EXPIRED -> "; renew the certificate";
            default -> "";
        };
    }
}

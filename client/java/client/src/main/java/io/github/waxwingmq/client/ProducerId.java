package io.github.waxwingmq.client;

import java.security.SecureRandom;

/** The random ID under which a broker recognizes repeated batches, and the last epoch that was used with it. */
final class ProducerId {
    private static final SecureRandom RANDOM = new SecureRandom();

    final byte[] bytes = randomId();
    private long epoch;

    /** Returns 16 random bytes, as producers and group members need them. */
    static byte[] randomId() {
        byte[] id = new byte[16];
        RANDOM.nextBytes(id);
        return id;
    }

    /** Returns an unused epoch, whose sequences begin at 0. */
    long nextEpoch() {
        epoch++;
        return epoch;
    }

    /** The error for a duplicate that no retry explains, as after a process was restored twice from one snapshot. */
    static WaxwingException sharedError() {
        return new WaxwingException(
                ErrorCode.FENCED, "another process has used this client's producer ID; publish again", null, true, -1);
    }
}

package io.github.waxwingmq.client;

/** A way to get certificates from the brokers. {@link Renewer} calls one method at a time. */
interface Renewal {
    enum Need {
        NONE,
        /** The certificate works, but two thirds of its lifetime have passed. */
        DUE,
        /** The client cannot connect until it has a new certificate. */
        URGENT
    }

    Need need();

    /** Gets the next certificate. */
    void replace();

    /** Asks whether the CA has changed, and replaces the certificate if the broker advises that. */
    void check();
}

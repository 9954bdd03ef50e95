package io.github.waxwingmq.client;

/** The state of a client's connection. A connected node may lack a majority: see {@link WaxwingClient#health()}. */
public enum ConnectionState {
    /** The client has not been used yet. */
    IDLE,
    /** The client is making its first connection. */
    CONNECTING,
    /** A broker has accepted the client. */
    CONNECTED,
    /** The connection was lost, and the client is trying its servers. */
    RECONNECTING,
    /** Someone must correct the settings or the certificate. The next call tries again. */
    REFUSED,
    /** The client was closed. */
    CLOSED
}

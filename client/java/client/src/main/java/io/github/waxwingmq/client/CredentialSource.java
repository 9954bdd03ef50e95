package io.github.waxwingmq.client;

/** Where a client's credentials come from. Implementations are thread-safe. */
interface CredentialSource {
    /** Returns the present credentials without asking a broker, or throws a WaxwingException. */
    Credentials load();
}

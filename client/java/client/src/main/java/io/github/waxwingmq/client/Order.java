package io.github.waxwingmq.client;

/** The order in which a group delivers records. */
public enum Order {
    /** Records are leased in any order. */
    NONE,
    /** Only one record of a key is leased at a time, in the order of its partition. */
    KEY
}

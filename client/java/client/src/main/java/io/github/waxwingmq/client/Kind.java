package io.github.waxwingmq.client;

/** The frame kinds that this library uses (section 5 of PROTOCOL.md). */
final class Kind {
    static final int HELLO = 1;
    static final int WELCOME = 2;
    static final int REFUSED = 3;
    static final int ERROR = 4;
    static final int EVENT = 5;
    static final int PING = 6;
    static final int PONG = 7;
    static final int PUBLISH = 16;
    static final int PUBLISHED = 17;
    static final int SCHEDULE = 20;
    static final int SCHEDULED = 21;
    static final int SCHEDULE_LIST = 22;
    static final int SCHEDULES = 23;
    static final int SUBSCRIBE = 24;
    static final int SUBSCRIBED = 25;
    static final int CREDIT = 27;
    static final int UNSUBSCRIBE = 28;
    static final int SCHEDULE_CANCEL = 29;
    static final int RECORDS = 30;
    static final int TOPIC_PURGE = 31;
    static final int TOPIC_CREATE = 32;
    static final int TOPIC_GET = 33;
    static final int TOPIC_LIST = 34;
    static final int TOPIC_ALTER = 35;
    static final int TOPIC_DELETE = 36;
    static final int TOPIC = 37;
    static final int TOPICS = 38;
    static final int GROUP_CREATE = 40;
    static final int GROUP_GET = 41;
    static final int GROUP_LIST = 42;
    static final int GROUP_PAUSE = 43;
    static final int GROUP_DELETE = 44;
    static final int GROUP = 45;
    static final int GROUPS = 46;
    static final int GROUP_ALTER = 47;
    static final int RESPOND = 59;
    static final int REQUEST = 60;
    static final int REPLY = 61;
    static final int CALL = 62;
    static final int ANSWER = 63;
    static final int DEMAND = 87;
    static final int CONSUME = 88;
    static final int LEASED = 89;
    static final int SETTLE = 90;
    static final int SETTLED = 91;
    static final int DEAD_LIST = 92;
    static final int DEAD_RECORDS = 93;
    static final int DEAD_SETTLE = 94;
    static final int FENCE = 149;
    static final int MEMBERS = 163;
    static final int CERT_REQUEST = 172;
    static final int CERT_ISSUED = 173;
    static final int TOPIC_RESOLVE = 184;
    static final int TOPICS_RESOLVED = 185;
    static final int PLAIN_PUBLISH = 206;
    static final int PLAIN_PUBLISHED = 207;

    private Kind() {}
}

package io.github.waxwingmq.client.internal;

/** Compares topic patterns. */
public final class TopicPatterns {
    private TopicPatterns() {}

    /** Returns whether {@code wide} matches every topic that {@code narrow} matches. */
    public static boolean covers(String wide, String narrow) {
        String[] outer = wide.split("\\.", -1);
        String[] inner = narrow.split("\\.", -1);
        for (int i = 0; i < Math.min(outer.length, inner.length); i++) {
            if (outer[i].equals(">")) {
                return true;
            }

            boolean matches = outer[i].equals("*") ? !inner[i].equals(">") : outer[i].equals(inner[i]);
            if (!matches) {
                return false;
            }
        }
        return outer.length == inner.length;
    }
}

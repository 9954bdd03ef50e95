import { manage, pages } from "./keys.js";
import type { Link } from "./link.js";
import { type CallOptions, callOptions, checkOptions } from "./wait.js";
import { Kind } from "./wire.js";

/** A record that waits in the broker. Times are in Unix milliseconds. */
export interface ScheduledRecord {
  id: number;
  topic: string;
  partition: number;
  due: number;
  created: number;
  publisher: string;
  /** Why it was not published when it was due, or empty. */
  held: string;
}

export interface ListScheduledOptions extends CallOptions {
  /** Lists the records of all identities, which needs the `admin` permission. */
  all?: boolean | undefined;
}

const shape: ScheduledRecord = { id: 0, topic: "", partition: 0, due: 0, created: 0, publisher: "", held: "" };

export async function* listScheduled(link: Link, options: ListScheduledOptions): AsyncGenerator<ScheduledRecord, void> {
  checkOptions(options, ["all", ...callOptions]);
  const { all, ...call } = options;

  yield* pages("records", shape, (last) =>
    manage(link, "list scheduled records", call, Kind.scheduleList, { all, from: last ? last.id + 1 : 0 }),
  );
}

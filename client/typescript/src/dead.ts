import { decodeRecord, type Other, type RecordFields } from "./decode.js";
import { advised, WaxwingError } from "./errors.js";
import { fill, type Keys, keysOf, manage } from "./keys.js";
import type { Link } from "./link.js";
import { Received } from "./record.js";
import { type CallOptions, callOptions, checkOptions } from "./wait.js";
import { Kind } from "./wire.js";

/** A record that its group does not get any more, because it was rejected or delivered too often. */
export interface DeadRecord extends Received {
  readonly topic: string;
  readonly partition: number;
  readonly offset: number;
  readonly attempts: number;
  readonly reason: string;
  /** When it died, in Unix milliseconds. */
  readonly died: number;
  /** When the broker appended it, in Unix milliseconds. 0 if compaction has removed it, and it has no content. */
  readonly timestamp: number;
  /** The topic that has its copy. Empty if it is parked. */
  readonly deadLetter: string;
  /** It cannot be replayed: it has left its topic, or the group has. */
  readonly gone: boolean;
  /** Names the record for `replayDead` and `purgeDead`. It can be stored as JSON. */
  readonly item: object;
}

export interface ListDeadOptions extends CallOptions {
  /** With false, keys, headers and bodies are left out. Default: true. */
  bodies?: boolean | undefined;
}

/** Records from `listDead`, or its result itself. */
export type DeadRecords = Iterable<Pick<DeadRecord, "item">> | AsyncIterable<Pick<DeadRecord, "item">>;

// biome-ignore format: a table
const shape = {
  topic: "", partition: 0, offset: 0, attempts: 0, reason: "", died: 0, time: 0, publisher: "", deadLetter: "",
  gone: false, item: { id: 0, offset: 0, deadLetterId: 0, deadLetterOffset: 0 },
};

const noContent: RecordFields = { key: null, headers: null, body: null, ttl: null, eventTime: null };
const ops = { replay: 1, purge: 2 };
const itemsMax = 1000; // the protocol's limit for one DEAD_SETTLE

export async function* listDead(link: Link, group: string, options: ListDeadOptions): AsyncGenerator<DeadRecord, void> {
  checkOptions(options, ["bodies", ...callOptions]);
  const { bodies = true, ...call } = options;
  const what = `list dead records of group ${group}`;

  let page: Keys = {};
  let hidden = false;
  do {
    page = await manage(link, what, call, Kind.deadList, { group, bodies, id: page.id, offset: page.offset });
    hidden ||= page.hidden === true;
    yield* ((page.records ?? []) as Keys[]).map(deadRecordOf);
  } while (page.more);

  // This error comes last, so that the caller still gets all records that it may see.
  if (hidden) throw advised("denied", `${what}: there may be more in topics that you may not consume`, {});
}

function deadRecordOf(keys: Keys): DeadRecord {
  const { time, ...facts } = fill(shape, keys);
  const record = keys.record ? decodeRecord(keys.record as Uint8Array) : noContent;
  return Object.assign(new Received(record, facts.publisher), facts, { timestamp: time });
}

/** Replays or purges dead records, and returns how many were still dead. */
export async function settleDead(
  link: Link,
  op: keyof typeof ops,
  group: string,
  records: DeadRecords,
  options: CallOptions,
): Promise<number> {
  checkOptions(options, callOptions);

  // All are collected first. Otherwise a replayed record could die again, and make its list endless.
  const items: Keys[] = [];
  for await (const record of records) {
    if (!record?.item) throw new WaxwingError("invalid", "the records must come from listDead");
    items.push(keysOf(record.item));
  }

  return link.run(`${op} dead records of group ${group}`, true, options, async (wait) => {
    let count = 0;
    for (let i = 0; i < items.length; i += itemsMax) {
      const keys = { group, op: ops[op], items: items.slice(i, i + itemsMax) };
      const answer = await link.ask<Other>(wait, [Kind.deadSettle, keys]);
      count += fill(0, answer.keys.count);
      wait.uncertain = true; // a later failure does not undo this part
    }
    return count;
  });
}

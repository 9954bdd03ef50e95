import type { Connection } from "./connection.js";
import type { Event, Frame, Position, RecordFields, Run, Subscribed } from "./decode.js";
import { checkInteger, failure, WaxwingError } from "./errors.js";
import type { Link } from "./link.js";
import { Queue } from "./queue.js";
import { type Cursor, Message, recordsOf } from "./record.js";
import { Stream, stopped } from "./stream.js";
import { aborted, type CallOptions, checkOptions, Wait } from "./wait.js";
import { EventType, Kind, linearizable, type Request } from "./wire.js";

/** Where reading begins in each partition. `offset` needs exactly one partition. Times are in milliseconds. */
export type Start =
  "latest" | "earliest" | { offset: number } | { time: Date | number } | { last: number } | { ago: number };

export function startOf(from: Start): [start: number, value: number] {
  if (from === "latest") return [0, 0];
  if (from === "earliest") return [1, 0];
  if (typeof from === "object" && from !== null && Object.keys(from).length === 1) {
    if ("offset" in from) return [2, checkInteger("offset", from.offset)];
    if ("time" in from) return [3, checkInteger("time", Number(from.time))];
    if ("last" in from) return [4, checkInteger("last", from.last)];
    if ("ago" in from) return [5, checkInteger("ago", from.ago)];
  }
  throw new WaxwingError("invalid", 'from must be "latest", "earliest", { offset }, { time }, { last } or { ago }');
}

export interface SubscribeOptions {
  /** Where partitions without a cursor begin. Default: `latest`, but `earliest` with `cursors`. */
  from?: Start | undefined;
  /** Where these partitions continue, in place of `from`. The last cursor of a partition counts. */
  cursors?: Iterable<Cursor> | undefined;
  /** Reads only this partition of each topic. */
  partition?: number | undefined;
  /** Ends after the records that existed at the start. */
  stopAtEnd?: boolean | undefined;
  /** Closes the subscription. */
  signal?: AbortSignal | undefined;
  /** Called when records will not come: `trimmed`, `recreated`, `denied`, `limit`. Without it, reading throws. */
  onGap?: ((gap: WaxwingError) => void) | undefined;
}

/** The records of some topics, in the order of each partition. Leaving a `for await` loop closes it. */
export interface Subscription extends AsyncIterable<Message>, AsyncDisposable {
  /** Returns the next record, or undefined at the end. A read that is aborted or times out takes no record. */
  read(options?: CallOptions): Promise<Message | undefined>;
  close(): Promise<void>;
}

const windowBytes = 4 << 20;
const windowRecords = 1 << 20; // more than half a window of the smallest records, so only bytes limit
const cursorsMax = 10_000; // the protocol's limit for one SUBSCRIBE
const cursorBytes = 45; // of an encoded cursor, without the topic's name
const otherFieldsBytes = 20_000; // of SUBSCRIBE, with the most and longest patterns

export class Subscriber extends Stream implements Subscription {
  readonly #patterns: readonly string[];
  readonly #options: SubscribeOptions;
  readonly #start: [number, number];
  /** The position after the last received record of each partition. */
  readonly #cursors = new Map<string, Position>();
  /** The partitions whose cursors did not fit into SUBSCRIBE. They come again from their first record. */
  readonly #unlisted = new Set<string>();
  /** With stopAtEnd: the partitions that have not reached their end. */
  #ends: Map<string, number> | undefined;
  /** Runs and gaps, in the order of arrival. After the runs of each frame comes a number: its cost in bytes. */
  readonly #queue = new Queue<{ run: Run; first: number } | WaxwingError | number>();
  #run: Run | undefined;
  #records: RecordFields[] = [];
  #index = 0;
  /** The bytes that wait in the queue. */
  #buffered = 0;
  /** The bytes that the broker may still send. */
  #credit = 0;
  /** The records received since credit was last sent. */
  #spentRecords = 0;
  /** The cluster's ID. It is undefined until the first registration is accepted. */
  #cluster: string | undefined;

  constructor(link: Link, patterns: readonly string[], options: SubscribeOptions) {
    super(link, `subscribe to ${patterns.join(", ")}`);
    checkOptions(options, ["from", "cursors", "partition", "stopAtEnd", "signal", "onGap"]);
    this.#patterns = patterns;
    const from = options.from ?? (options.cursors ? "earliest" : "latest");
    this.#options = { ...options, from };
    this.#start = startOf(from);
    checkInteger("partition", options.partition ?? 0, 0, 2 ** 31 - 1);
    for (const { topic, partition, incarnation, offset } of options.cursors ?? []) {
      if (partition !== (options.partition ?? partition)) continue;
      this.#advance([{ topic, partition, incarnation, next: checkInteger("the offset of a cursor", offset) }]);
    }
  }

  protected register({ cluster, limits }: Connection): Request {
    if (this.#cluster !== undefined && this.#cluster !== cluster) this.#onOtherCluster();

    const { partition } = this.#options;
    // Partitions without a cursor were created since the start, so none of their records may be skipped.
    const start = this.#cluster === undefined ? this.#start : startOf("earliest");
    this.#credit = Math.max(windowBytes - this.#buffered, 0);
    this.#spentRecords = 0;

    const cursors = this.#listCursors(limits.frameBytes - otherFieldsBytes);
    if (this.#unlisted.size > 0 && this.#cluster === undefined && this.#options.from !== "earliest") {
      this.end(new WaxwingError("invalid", `more than ${cursors.length} cursors need the option from: "earliest"`));
    }

    const positions = cursors.map((cursor) => [cursor.topic, cursor.partition, cursor.incarnation, cursor.next]);
    const fields = [...start, this.#credit, windowRecords, positions, linearizable];
    return [Kind.subscribe, this.id, this.#patterns, ...fields, partition !== undefined, partition ?? 0];
  }

  /** A restored cluster may have other records at the same offsets, so reading starts again at its first records. */
  #onOtherCluster(): void {
    if (!this.#options.onGap) {
      this.end(new WaxwingError("wrong_cluster", "the cluster was replaced, and offsets may differ; subscribe again"));
      return;
    }

    for (const topic of new Set([...this.#cursors.values()].map(({ topic }) => topic))) {
      this.#queue.push(new WaxwingError("recreated", `the cluster of topic ${topic} was replaced`));
    }
    this.#cursors.clear();
    this.#ends?.clear();
  }

  /** Returns the cursors that fit into `room` bytes of a SUBSCRIBE, and notes the others. */
  #listCursors(room: number): Position[] {
    const listed: Position[] = [];
    let bytes = 0;
    this.#unlisted.clear();
    for (const [key, cursor] of this.#cursors) {
      bytes += cursorBytes + cursor.topic.length;
      if (bytes <= room && listed.length < cursorsMax) listed.push(cursor);
      else this.#unlisted.add(key);
    }
    return listed;
  }

  /** Returns the offset below which the broker repeats what the reader already has. */
  #repeatsBelow(topic: string, partition: number, incarnation: number): number {
    const key = keyOf(topic, partition);
    const cursor = this.#cursors.get(key);
    return this.#unlisted.has(key) && cursor?.incarnation === incarnation ? cursor.next : 0;
  }

  protected override onAccepted({ assignments }: Subscribed): void {
    if (this.#cluster === undefined) {
      // The broker's events about the caller's cursors would come too late for stopAtEnd.
      const incarnations = new Map(assignments.map(({ topic, incarnation }) => [topic, incarnation]));
      for (const [key, { topic, incarnation }] of this.#cursors) {
        if (!this.#unlisted.has(key) && incarnation !== incarnations.get(topic)) this.#onDeleted(topic, incarnation);
      }
      if (this.#options.stopAtEnd) {
        this.#ends = new Map(assignments.map(({ topic, partition, end }) => [keyOf(topic, partition), end]));
      }
    }
    this.#cluster = this.connection?.cluster;

    // The broker cannot report what has happened at a cursor that it has not seen.
    for (const { topic, partition, incarnation, next } of assignments) {
      const key = keyOf(topic, partition);
      const cursor = this.#cursors.get(key);
      if (!cursor || !this.#unlisted.has(key)) continue;

      if (cursor.incarnation !== incarnation) this.#onDeleted(topic, cursor.incarnation);
      else this.#onGap(topic, partition, next);
    }

    // A cursor that exists stays, so that the event about a gap or a deleted topic survives another reconnect.
    this.#advance(assignments.map((p) => this.#cursors.get(keyOf(p.topic, p.partition)) ?? p));
    this.#grant();
  }

  onFrame(connection: Connection, frame: Frame): void {
    if (connection !== this.connection || frame.kind !== Kind.records) return;

    const { bytes, records, runs, positions } = frame;
    for (const run of runs) {
      // With stopAtEnd, lower the run's count so that it stops at the end.
      const end = this.#ends ? (this.#ends.get(keyOf(run.topic, run.partition)) ?? 0) : Infinity;
      run.count = Math.min(run.count, end - run.offset);

      const first = Math.max(this.#repeatsBelow(run.topic, run.partition, run.incarnation) - run.offset, 0);
      if (first < run.count) this.#queue.push({ run, first });
    }

    this.#queue.push(bytes);
    this.#buffered += bytes;
    this.#credit -= bytes;
    this.#spentRecords += records;

    this.#advance(positions);
    this.changed.wake();
  }

  /** Moves the cursors. With stopAtEnd, it ends the subscription once no partition is left to read. */
  #advance(positions: Position[]): void {
    for (const { topic, partition, incarnation, next: offset } of positions) {
      const key = keyOf(topic, partition);
      const next = Math.max(offset, this.#repeatsBelow(topic, partition, incarnation));
      this.#cursors.set(key, { topic, partition, incarnation, next });
      if (next >= (this.#ends?.get(key) ?? Infinity)) this.#ends?.delete(key);
    }
    if (this.#ends?.size === 0) this.end(stopped());
  }

  override onEvent(connection: Connection, event: Event): void {
    if (connection !== this.connection) return;

    const { type, topic, partition, value, text } = event;
    const cursor = this.#cursors.get(keyOf(topic, partition));
    if (type === EventType.assigned && cursor?.incarnation !== value) {
      if (cursor) this.#onDeleted(topic, cursor.incarnation);
      this.#advance([{ topic, partition, incarnation: value, next: 0 }]);
    } else if (type === EventType.gap) {
      this.#onGap(topic, partition, value);
    } else if (type === EventType.recreated) {
      this.#onDeleted(topic, value);
    } else if (type === EventType.denied) {
      this.#forget(topic);
      this.#queue.push(new WaxwingError("denied", `the policy no longer allows reading ${topic}`));
    } else if (type === EventType.limited) {
      this.#queue.push(new WaxwingError("limit", `${value} new partitions are left out: ${text}`));
    }

    super.onEvent(connection, event);
    this.#advance([]); // the event may have removed the last partition that stopAtEnd waits for
    this.changed.wake();
  }

  #onGap(topic: string, partition: number, next: number): void {
    const cursor = this.#cursors.get(keyOf(topic, partition));
    if (cursor && next <= this.#repeatsBelow(topic, partition, cursor.incarnation)) return;

    this.#queue.push(new WaxwingError("trimmed", `${topic}/${partition} has a gap before offset ${next}`));
    if (cursor) this.#advance([{ ...cursor, next }]);
  }

  #onDeleted(topic: string, incarnation: number): void {
    if (this.#forget(topic, incarnation)) this.#queue.push(new WaxwingError("recreated", `topic ${topic} was deleted`));
  }

  /** Drops the cursors of a topic, or of one incarnation of it. Returns whether there were any. */
  #forget(topic: string, incarnation?: number): boolean {
    const before = this.#cursors.size;
    for (const [key, cursor] of this.#cursors) {
      if (cursor.topic !== topic || cursor.incarnation !== (incarnation ?? cursor.incarnation)) continue;
      this.#cursors.delete(key);
      this.#ends?.delete(key);
    }
    return this.#cursors.size < before;
  }

  /** Sends new credit once half of the window is free, in bytes or in records. */
  #grant(): void {
    const bytes = windowBytes - this.#buffered - this.#credit;
    if (!this.accepted || (bytes < windowBytes / 2 && this.#spentRecords < windowRecords / 2)) return;

    this.connection?.tell([Kind.credit, this.id, Math.max(bytes, 0), this.#spentRecords]);
    this.#credit += Math.max(bytes, 0);
    this.#spentRecords = 0;
  }

  /** Returns a record that has arrived. Runs are decoded only here, so waiting records take just their bytes. */
  #take(): Message | undefined {
    while (!this.#run || this.#index === this.#run.count) {
      const item = this.#queue.shift();
      if (item === undefined) return undefined;

      if (typeof item === "number") {
        this.#buffered -= item;
        this.#grant();
      } else if (item instanceof WaxwingError) {
        if (!this.#options.onGap) throw failure(this.what, item);
        this.#options.onGap(item);
      } else {
        this.#records = recordsOf(item.run);
        this.#run = item.run;
        this.#index = item.first;
      }
    }

    const index = this.#index;
    this.#index++;
    return new Message(this.#records[index] as RecordFields, this.#run, index);
  }

  async read({ signal, timeout = Infinity }: CallOptions = {}): Promise<Message | undefined> {
    if (signal?.aborted) throw failure(this.what, aborted(signal));

    let wait: Wait | undefined;
    try {
      for (;;) {
        const message = this.#take();
        if (message) return message;
        if (this.ended) {
          await this.done(); // throws unless the subscription has ended normally
          return undefined;
        }

        wait ??= new Wait(timeout, signal);
        await wait.on(this.changed);
      }
    } finally {
      wait?.dispose();
    }
  }

  [Symbol.asyncIterator](): AsyncIterator<Message, undefined> {
    const finish = async () => {
      await this.stop();
      return { done: true, value: undefined } as const;
    };
    const next = async () => {
      try {
        const value = this.#take() ?? (await this.read());
        return value ? { value } : finish();
      } catch (error) {
        // `for await` does not call `return` when `next` throws.
        await this.stop();
        throw error;
      }
    };
    return { next, return: finish };
  }

  async stop(): Promise<void> {
    this.#queue.keep(() => false);
    this.#run = undefined;
    this.end(stopped());
  }

  close(): Promise<void> {
    return this.stop();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}

function keyOf(topic: string, partition: number): string {
  return `${partition} ${topic}`;
}

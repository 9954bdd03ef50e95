import { type ConsumeOptions, type Handler, Worker } from "./consumer.js";
import { Core, closed } from "./core.js";
import { decodeRecord, type ReplyFields } from "./decode.js";
import { checkInteger, failure, textOf, WaxwingError } from "./errors.js";
import { type Consumer, type ConsumerOptions, Fetcher } from "./fetcher.js";
import { manage } from "./keys.js";
import type { Link, State } from "./link.js";
import { Groups, Topics } from "./manage.js";
import type { ClientOptions } from "./options.js";
import { type Ack, type Bytes, bytesOf, encodeRecord, hashKey, Received, type RecordOptions } from "./record.js";
import { Answerer, type RequestHandler, type Responder, type RespondOptions } from "./responder.js";
import { type ListScheduledOptions, listScheduled, type ScheduledRecord } from "./scheduled.js";
import type { Stream } from "./stream.js";
import { type SubscribeOptions, Subscriber, type Subscription } from "./subscription.js";
import type { Tracing } from "./tracehook.js";
import { checkTracer, sendTraced, tracedHandler } from "./tracing.js";
import { type CallOptions, callOptions, checkOptions, checkTimeout } from "./wait.js";
import { Kind } from "./wire.js";
import type { Part, Scheduled } from "./writer.js";

interface Placement extends RecordOptions {
  /** Default: the partition of the key, or any. */
  partition?: number | undefined;
  /** Store the record only if it gets this offset. Otherwise the code is `conflict`. */
  expectOffset?: number | undefined;
}

export interface PublishOptions extends Placement, CallOptions {
  /** For ten minutes, a repeat with this key by the same identity stores nothing, even from another process. */
  idempotencyKey?: string | undefined;
}

export interface AtomicRecord extends Placement {
  topic: string;
  body: Bytes;
}

/** `delay` is in milliseconds. */
export type ScheduleOptions = Omit<PublishOptions, "expectOffset"> &
  ({ delay: number; at?: undefined } | { at: Date | number; delay?: undefined });

export type RequestOptions = Pick<RecordOptions, "key" | "headers"> & CallOptions;

export interface Health {
  ok: boolean;
  /** Why it is not ok, for people. Otherwise it is empty. */
  reason: string;
}

// biome-ignore format: a table
const clientOptions = [
  "servers", "certFile", "keyFile", "caFile", "cert", "key", "ca", "serverName", "trustDomain", "keyMode", "context",
  "discovery", "timeout", "bufferBytes", "compression", "worker", "onWarning", "tracer",
] as const;
const recordOptions = ["key", "headers", "ttl", "eventTime", "partition"] as const;
const publishOptions = [...recordOptions, ...callOptions, "expectOffset", "idempotencyKey"] as const;
const atomicFields = ["topic", "body", ...recordOptions, "expectOffset"] as const;

/**
 * A client of a Waxwing cluster. Creating one reads no file and opens no connection: it connects at its first use, and
 * again whenever it must. It keeps the process alive only while it has work.
 */
export class Client implements AsyncDisposable {
  readonly topics: Topics;
  readonly groups: Groups;
  readonly #ownCore: Core;
  readonly #tracer: Tracing | undefined;

  constructor(options: ClientOptions = {}) {
    checkOptions(options, clientOptions);
    this.#tracer = checkTracer(options.tracer);
    this.#ownCore = new Core({ ...options });
    this.topics = new Topics(() => this.#link);
    this.groups = new Groups(() => this.#link);
  }

  get #core(): Core {
    return this.#ownCore.current();
  }

  get #link(): Link {
    return this.#core.link;
  }

  /** The state of the connection, without asking the broker. A connected node may lack a majority: see `health`. */
  get state(): State {
    return this.#core.closing ? "closed" : this.#link.state;
  }

  /** Whether the present connection has resumed a TLS session, as its broker reports. It is false without one. */
  get resumed(): boolean {
    return this.#link.connection?.resumed ?? false;
  }

  /**
   * Checks that the client reaches a cluster with a majority, as a readiness probe needs it. It connects if it must,
   * needs no permission, and resolves within `timeout`: by default 2,000 ms. It rejects only for wrong options.
   */
  async health(options: CallOptions = {}): Promise<Health> {
    checkOptions(options, callOptions);
    const timeout = checkTimeout("timeout", options.timeout ?? 2000);
    if (this.#core.closing) return { ok: false, reason: closed().message };

    try {
      // A read needs a majority. No name sorts after "~", so the list is empty and costs nothing.
      await manage(this.#link, "reach a majority of the nodes", { ...options, timeout }, Kind.topicList, { from: "~" });
      return { ok: true, reason: "" };
    } catch (error) {
      return { ok: false, reason: textOf(error) };
    }
  }

  /** Connects now, to find wrong settings early. It returns the identity that the broker sees. */
  connect(options: CallOptions = {}): Promise<string> {
    return this.#link.run("connect", false, options, async (wait) => {
      await this.#link.connected(wait);
      return this.#link.identity;
    });
  }

  /**
   * Stores a record exactly once, or fails with an `outcome`. Calls that overlap share batches, and keep their order
   * within a partition. A call with `idempotencyKey` or `expectOffset` is sent alone, and may overtake others.
   */
  publish(topic: string, body: Bytes, options: PublishOptions = {}): Promise<Ack> {
    try {
      checkOptions(options, publishOptions);
      const part = partOf(topic, body, options);
      const { idempotencyKey, expectOffset } = options;
      if (idempotencyKey !== undefined && expectOffset !== undefined) {
        throw new WaxwingError("invalid", "use either idempotencyKey or expectOffset");
      }

      const send = () => {
        if (idempotencyKey !== undefined) return this.#core.writer.keyed(part, idempotencyKey, options);
        if (expectOffset !== undefined) return this.#core.writer.atomic([part], options).then((acks) => acks[0] as Ack);
        return this.#core.producer.publish(topic, part, options);
      };
      return sendTraced(this.#tracer, [part], send, (ack) => ack);
    } catch (error) {
      return Promise.reject(failure(`publish to ${topic}`, error, "rejected"));
    }
  }

  /** Stores all records or none, in up to 128 partitions of any topics. */
  publishAtomic(records: readonly AtomicRecord[], options: CallOptions = {}): Promise<Ack[]> {
    try {
      checkOptions(options, callOptions);
      for (const record of records) checkOptions(record, atomicFields);
      const parts = records.map((record) => partOf(record.topic, record.body, record));
      if (parts.length === 0) return Promise.resolve([]);

      const send = () => this.#core.writer.atomic(parts, options);
      return sendTraced(this.#tracer, parts, send, (acks, i) => acks[i]);
    } catch (error) {
      return Promise.reject(failure("publish", error, "rejected"));
    }
  }

  /** Lets the broker publish a record later, within a year. */
  schedule(topic: string, body: Bytes, options: ScheduleOptions): Promise<Scheduled> {
    try {
      checkOptions(options, ["delay", "at", ...recordOptions, ...callOptions, "idempotencyKey"]);
      if ((options.at === undefined) === (options.delay === undefined)) {
        throw new WaxwingError("invalid", "give either delay or at");
      }

      const at = options.at === undefined ? 0 : checkInteger("at", Number(options.at), 1);
      const delay = at ? 0 : checkInteger("delay", Math.ceil(options.delay as number));
      const part = partOf(topic, body, options);
      return sendTraced(this.#tracer, [part], () => this.#core.writer.schedule(part, at, delay, options));
    } catch (error) {
      return Promise.reject(failure(`publish to ${topic}`, error, "rejected"));
    }
  }

  /** Yields the waiting records of this identity, oldest first. The timeout applies to each page. */
  listScheduled(options: ListScheduledOptions = {}): AsyncGenerator<ScheduledRecord, void> {
    return listScheduled(this.#link, options);
  }

  /** Removes a scheduled record. It fails with `not_found` if the record was published or canceled before. */
  async cancelScheduled(id: number, options: CallOptions = {}): Promise<void> {
    checkInteger("id", id);
    await manage(this.#link, `cancel scheduled record ${id}`, options, Kind.scheduleCancel, { id });
  }

  /** Waits until at most half of `bufferBytes` is used. Await it in a loop that does not await its publishes. */
  async drain(): Promise<void> {
    const { outbox } = this.#core;
    if (outbox.overHalfFull) await outbox.changed.within(Infinity, () => !outbox.overHalfFull);
  }

  /** Reads topics or patterns. After a lost connection it continues without loss or repetition. */
  async subscribe(topics: string | readonly string[], options: SubscribeOptions = {}): Promise<Subscription> {
    return this.#open(new Subscriber(this.#link, [topics].flat(), options), options.signal);
  }

  /**
   * Handles the records of a consumer group, each at least once. It resolves after `options.signal` or `close` has
   * stopped it, and rejects if it cannot go on, for example because the group was deleted.
   */
  async consume(group: string, handler: Handler, options: ConsumeOptions = {}): Promise<void> {
    const worker = new Worker(this.#link, group, tracedHandler(this.#tracer, handler, group), options);
    try {
      await this.#open(worker, options.signal);
    } catch (error) {
      // A stop that comes before the broker has accepted the member is not an error.
      if (options.signal?.aborted || worker.ended?.code === "closed") return;
      throw error;
    }

    await worker.done();
  }

  /** Joins a consumer group, to fetch batches and settle them by hand. It resolves when the broker has accepted it. */
  async openConsumer(group: string, options: ConsumerOptions = {}): Promise<Consumer> {
    return this.#open(new Fetcher(this.#link, group, options), undefined);
  }

  /** Asks one responder, at most once. The `publisher` of the reply is the responder. */
  request(topic: string, body: Bytes, options: RequestOptions = {}): Promise<Received> {
    try {
      checkOptions(options, ["key", "headers", ...callOptions]);
      const part = partOf(topic, body, options);
      return sendTraced(this.#tracer, [part], () => this.#request(part, options));
    } catch (error) {
      return Promise.reject(failure(`request to ${topic}`, error, "rejected"));
    }
  }

  #request({ topic, bytes }: Part, options: CallOptions): Promise<Received> {
    const timeout = Math.min(options.timeout ?? this.#link.timeout, 300_000); // the protocol's limit
    return this.#link.run(`request to ${topic}`, true, { ...options, timeout }, async (wait) => {
      const fields = [topic, Math.ceil(timeout) || 1, bytes];
      const reply = await this.#link.ask<ReplyFields>(wait, [Kind.request, ...fields], true);
      if (!reply.failed) return new Received(decodeRecord(reply.record), reply.responder);

      wait.uncertain = true; // the handler may have done a part of its work
      throw new WaxwingError("handler_failed", `${reply.responder} responded with an error: ${reply.text}`);
    });
  }

  /** Responds to requests on a topic or pattern. It resolves when the broker has accepted the responder. */
  async respond(pattern: string, handler: RequestHandler, options: RespondOptions = {}): Promise<Responder> {
    const answerer = new Answerer(this.#link, pattern, tracedHandler(this.#tracer, handler), options);
    return this.#open(answerer, options.signal);
  }

  async #open<T extends Stream>(stream: T, signal: AbortSignal | undefined): Promise<T> {
    if (this.#core.closing) throw failure(stream.what, closed());
    await stream.open({ signal });
    return stream;
  }

  /**
   * Stops all handlers gracefully, and then waits for open publishes: by default for 5,000 ms. Those that are left fail
   * with the code `closed`. An earlier failure that nobody handles is reported as an unhandled rejection by then.
   */
  async close({ timeout = 5000 }: { timeout?: number | undefined } = {}): Promise<void> {
    await this.#core.close(checkTimeout("timeout", timeout));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

function partOf(topic: string, body: Bytes, options: Placement): Part {
  const { key, partition, expectOffset } = options;
  if (typeof topic !== "string") throw new WaxwingError("invalid", "the topic must be a string");
  if (partition !== undefined) checkInteger("partition", partition, 0, 2 ** 31 - 1);

  const keyBytes = bytesOf("key", key ?? null);
  const bytes = encodeRecord(body, options, keyBytes);
  return { topic, bytes, hash: keyBytes ? hashKey(keyBytes) : undefined, partition, expectOffset };
}

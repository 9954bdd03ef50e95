import { randomBytes } from "node:crypto";
import { setImmediate } from "node:timers";
import { Compressor } from "./compression.js";
import type { Answer, Connection } from "./connection.js";
import { errorOf, type Published, type PublishedBatch, type ResolvedTopic, type TopicsResolved } from "./decode.js";
import { failure, type Outcome, WaxwingError } from "./errors.js";
import type { Link, User } from "./link.js";
import type { Outbox } from "./outbox.js";
import { Queue } from "./queue.js";
import { type Ack, tooLarge } from "./record.js";
import { aborted, backoff, type CallOptions, checkTimeout, onAbort, overloadedPauseMs, timedOut } from "./wait.js";
import { Kind, linearizable } from "./wire.js";

/** An encoded record, and what decides its partition. */
export interface Outgoing {
  bytes: Buffer;
  hash: number | undefined;
  partition: number | undefined;
}

interface Pending {
  record: Outgoing;
  deadline: number;
  /** The record is in a batch, which may reach the log. */
  sent: boolean;
  done: boolean;
  resolve(ack: Ack): void;
  reject(error: WaxwingError): void;
  unwatch: (() => void) | undefined;
}

interface Batch {
  topic: Topic;
  partition: number;
  producer: Buffer;
  epoch: number;
  sequence: number;
  records: Pending[];
  blob: Buffer;
  inFlight: boolean;
  /** An earlier attempt may be in the log, so the batch must keep its numbers. */
  uncertain: boolean;
}

class Topic {
  readonly name: string;
  readonly queue = new Queue<Pending>();
  /** At most one batch for each partition. The next batches are made when all of these have their outcome. */
  readonly batches = new Set<Batch>();
  /** The epoch and sequence of each partition's next batch. A partition without an entry starts a new epoch. */
  readonly numbers = new Map<number, { epoch: number; sequence: number }>();
  readonly compressor = new Compressor();
  incarnation = 0;
  partitions = 0;
  /** After this time, the incarnation and the number of partitions must be resolved again. */
  knownUntil = 0;
  resolving = false;
  keylessCounter = Math.floor(Math.random() * 2 ** 30); // picks the partition for records without a key
  /** The number and the size of the records without an outcome. */
  count = 0;
  bytes = 0;
  failures = 0;
  pausedUntil = 0;
  reason: WaxwingError | undefined;

  constructor(name: string) {
    this.name = name;
  }
}

/** How long the number of partitions of a topic is trusted. */
export const topicKnownMs = 30_000;
const roundBytes = 1 << 20; // the most bytes in all batches of one topic together
const frameBatchesMax = 1024;
const batchOverhead = 320; // bytes for the other fields of a batch, with the longest topic name

export function sharedProducerError(): WaxwingError {
  return new WaxwingError("fenced", "another process has used this client's producer ID; publish the record again", {
    transient: true,
  });
}

export function partitionOf(record: Outgoing, partitions: number, keyless: number): number {
  return record.partition ?? (record.hash ?? keyless) % partitions;
}

/** Publishes records in batches, each exactly once and in order. */
export class Producer implements User {
  readonly #link: Link;
  readonly #outbox: Outbox;
  readonly #compresses: boolean;
  /** Ordered by when they were last resolved, oldest first. */
  readonly #topics = new Map<string, Topic>();
  /** The topics that have queued records or batches. */
  readonly #busy = new Set<Topic>();
  #id: Buffer | undefined; // made at the first use, so that a snapshot of the process does not contain it
  #epoch = 0;
  #scheduled = false;
  /** When onTick must next look for records that have timed out or were aborted. */
  #sweepAt = Infinity;

  constructor(link: Link, outbox: Outbox, compresses: boolean) {
    this.#link = link;
    this.#outbox = outbox;
    this.#compresses = compresses;
    outbox.refusedTopics = () => [...this.#busy].filter((topic) => topic.reason?.code === "overloaded");
  }

  /** Queues a record. If the record cannot be queued, it throws at once instead of returning a promise. */
  publish(name: string, record: Outgoing, { signal, timeout = this.#link.timeout }: CallOptions): Promise<Ack> {
    if (signal?.aborted) throw aborted(signal);
    if (this.#link.closed) throw this.#link.closed;

    const deadline = performance.now() + checkTimeout("timeout", timeout);
    const topic = this.#topics.get(name) ?? this.#addTopic(name);
    this.#outbox.add(record.bytes.length, name);
    topic.count++;
    topic.bytes += record.bytes.length;

    if (this.#busy.size === 0) this.#link.hold(this);
    this.#busy.add(topic);
    this.#sweepAt = Math.min(this.#sweepAt, deadline);
    this.#schedule();

    return new Promise((resolve, reject) => {
      const pending: Pending = {
        record,
        deadline,
        sent: false,
        done: false,
        resolve,
        reject,
        unwatch: undefined,
      };
      topic.queue.push(pending);

      if (!signal) return;
      pending.unwatch = onAbort(signal, () => {
        this.#fail(topic, pending, aborted(signal));
        this.#sweepAt = 0;
      });
    });
  }

  #addTopic(name: string): Topic {
    // Forget idle topics whose lookup has expired, so that the map does not grow without limit.
    for (const old of this.#topics.values()) {
      if (this.#busy.has(old) || old.knownUntil > performance.now()) break;
      this.#topics.delete(old.name);
    }

    const topic = new Topic(name);
    this.#topics.set(name, topic);
    return topic;
  }

  onConnected(): void {
    for (const topic of this.#busy) topic.pausedUntil = 0;
    this.#schedule();
  }

  onTick(): void {
    const now = performance.now();
    if (now >= this.#sweepAt && now >= this.#link.throttledUntil) {
      this.#sweepAt = Infinity;
      this.#sweep((topic, pending) => {
        if (pending.deadline <= now) this.#fail(topic, pending, timedOut(this.#link.reason ?? topic.reason));
        else this.#sweepAt = Math.min(this.#sweepAt, pending.deadline);
      });
    }
    this.#schedule();
  }

  end(error: WaxwingError): void {
    this.#sweep((topic, pending) => this.#fail(topic, pending, error));
  }

  /** Visits the open records, and then forgets those that are done. */
  #sweep(visit: (topic: Topic, pending: Pending) => void): void {
    for (const topic of this.#busy) {
      const open = (pending: Pending) => {
        if (!pending.done) visit(topic, pending);
        return !pending.done;
      };
      topic.queue.keep(open);

      for (const batch of topic.batches) {
        if (batch.records.filter(open).length > 0) continue;
        topic.batches.delete(batch);

        // The dropped batch may still be on its way. A new epoch keeps it from being stored after later records.
        topic.numbers.delete(batch.partition);
      }
      this.#releaseIfIdle(topic);
    }
  }

  #releaseIfIdle(topic: Topic): void {
    if (topic.queue.length + topic.batches.size > 0) return;
    this.#busy.delete(topic);
    if (this.#busy.size === 0) this.#link.release(this);
  }

  /** Sends after this turn of the event loop, so that its records share batches. */
  #schedule(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(() => {
      this.#scheduled = false;
      if (this.#link.connection) this.#send(this.#link.connection);
    });
  }

  /** Makes the next batches of each busy topic, and sends all batches that are not in flight, in few frames. */
  #send(connection: Connection): void {
    const { frameBytes, windowBytes } = connection.limits;
    const now = performance.now();
    let frame: Batch[] = [];
    let bytes = 0;

    for (const topic of [...this.#busy]) {
      // Stay well below the window: beyond it the broker stops reading, and other requests would wait too.
      if (connection.unansweredBytes + bytes >= windowBytes / 2) break;
      if (topic.pausedUntil > now || topic.resolving) continue;

      if (topic.batches.size === 0 && topic.queue.length > 0) {
        if (topic.knownUntil > now) this.#makeBatches(topic, connection);
        else this.#resolve(topic, connection);

        // Move the topic to the end, so that the others go first next time.
        this.#busy.delete(topic);
        this.#busy.add(topic);
      }

      for (const batch of topic.batches) {
        if (batch.inFlight) continue;

        // A frame has only one producer ID. A retried batch may still have an older ID than the others.
        const size = batch.blob.length + batchOverhead;
        const full = frame.length === frameBatchesMax || bytes + size > frameBytes;
        if (frame[0] && (full || frame[0].producer !== batch.producer)) {
          this.#sendFrame(connection, frame);
          frame = [];
          bytes = 0;
        }

        frame.push(batch);
        bytes += size;
      }
      this.#releaseIfIdle(topic);
    }

    if (frame.length > 0) this.#sendFrame(connection, frame);
  }

  /** Asks the broker for the topic's incarnation and number of partitions. The broker may create the topic. */
  #resolve(topic: Topic, connection: Connection): void {
    topic.resolving = true;
    connection.ask<TopicsResolved>([Kind.topicResolve, [topic.name], true, linearizable], (answer) => {
      topic.resolving = false;
      if (!(answer instanceof WaxwingError)) {
        const [resolved] = answer.topics as [ResolvedTopic];
        topic.incarnation = resolved.incarnation;
        topic.partitions = resolved.partitions;
        topic.knownUntil = performance.now() + topicKnownMs;
        topic.numbers.clear(); // after a long pause, the broker may have forgotten the producer

        // Move the topic to the end of the map, because #addTopic expects the oldest first.
        if (this.#topics.get(topic.name) === topic) {
          this.#topics.delete(topic.name);
          this.#topics.set(topic.name, topic);
        }
      } else if (answer.transient || answer.outcome === "unknown") {
        this.#pause(topic, answer);
      } else {
        for (let pending = topic.queue.shift(); pending; pending = topic.queue.shift()) {
          this.#fail(topic, pending, answer);
        }
      }
      this.#schedule();
    });
  }

  /** Takes records from the topic's queue, and makes one numbered batch for each of their partitions. */
  #makeBatches(topic: Topic, { limits }: Connection): void {
    const lists = new Map<number, Pending[]>();
    const { batchBytes, batchRecords } = limits;
    let room = Math.min(roundBytes, batchBytes);
    let count = 0;
    topic.keylessCounter++;

    for (let pending = topic.queue.shift(); pending; pending = topic.queue.shift()) {
      const refusal = tooLarge(pending.record.bytes, limits);
      if (refusal) this.#fail(topic, pending, refusal);
      if (pending.done) continue;

      // The first record is always taken, so that a large one cannot block the queue.
      room -= pending.record.bytes.length;
      if (count > 0 && (room < 0 || count >= batchRecords)) {
        topic.queue.unshift(pending);
        break;
      }

      const partition = partitionOf(pending.record, topic.partitions, topic.keylessCounter);
      const list = lists.get(partition);
      if (list) list.push(pending);
      else lists.set(partition, [pending]);
      pending.sent = true;
      count++;
    }

    this.#id ??= randomBytes(16);
    for (const [partition, records] of lists) {
      const numbers = topic.numbers.get(partition) ?? { epoch: ++this.#epoch, sequence: 0 };
      const blob = Buffer.concat(records.map((pending) => pending.record.bytes));
      const producer = this.#id;
      topic.batches.add({ topic, partition, producer, ...numbers, records, blob, inFlight: false, uncertain: false });
      topic.numbers.set(partition, { epoch: numbers.epoch, sequence: numbers.sequence + records.length });
    }
  }

  #sendFrame(connection: Connection, batches: Batch[]): void {
    let saved = 0;
    const fields = batches.map((batch) => {
      const { topic, partition, epoch, sequence, records, blob } = batch;
      batch.inFlight = true;
      const sent = this.#compresses ? topic.compressor.compress(blob) : blob;
      saved += blob.length - sent.length;

      // The second sequence is the field `acked`: no earlier batch of this partition will be repeated.
      return [topic.name, partition, topic.incarnation, epoch, sequence, sequence, false, 0, records.length, sent];
    });

    // The broker's window counts records before compression.
    connection.unansweredBytes += saved;
    connection.ask<Published>([Kind.publish, batches[0]?.producer, false, fields], (answer) => {
      connection.unansweredBytes -= saved;

      // An ERROR applies to all batches. PUBLISHED has a result for each, and its errors name their batch.
      const results: Answer<PublishedBatch>[] =
        answer instanceof WaxwingError ? batches.map(() => answer) : answer.batches;
      if (!(answer instanceof WaxwingError)) {
        for (const error of answer.errors) results[error.part] = errorOf(error);
      }

      for (const [i, batch] of batches.entries()) {
        const result = results[i] as Answer<PublishedBatch>;
        batch.inFlight = false;
        if (!batch.topic.batches.has(batch)) continue; // all its records have timed out or were aborted
        if (result instanceof WaxwingError) this.#onFailed(batch, result);
        else this.#onStored(batch, result);
        this.#releaseIfIdle(batch.topic);
      }

      if (this.#busy.size > 0) this.#schedule();
    });
  }

  #onStored(batch: Batch, { offset: first, timestamp, duplicate }: PublishedBatch): void {
    const { topic, partition, records } = batch;
    topic.batches.delete(batch);

    // If no earlier attempt can have been stored, a copy of this process has used these numbers for other records.
    if (duplicate && !batch.uncertain) {
      this.#changeId(batch);
      for (const pending of records) this.#fail(topic, pending, sharedProducerError(), "rejected");
      return;
    }

    topic.failures = 0;
    topic.reason = undefined;

    let offset = first;
    for (const pending of records) {
      const ack = { topic: topic.name, partition, offset, timestamp, duplicate: false };
      if (this.#finish(topic, pending)) pending.resolve(ack);
      offset++;
    }
  }

  /** Retries a failed batch as it is, queues its records again, or fails them. See "Producers" in PROTOCOL.md. */
  #onFailed(batch: Batch, error: WaxwingError): void {
    const { topic, records } = batch;
    batch.uncertain ||= error.outcome === "unknown";
    if (error.transient || error.outcome === "unknown") {
      this.#pause(topic, error);

      // The batch may be in the log. It stays as it is, so that the broker can recognise the retry as a duplicate.
      if (batch.uncertain) return;
    }

    topic.numbers.delete(batch.partition);

    const blamesRecord = records.length > 1 && (error.code === "invalid" || error.code === "too_large");
    const others = blamesRecord ? this.#isolate(batch, error) : records;
    if (batch.uncertain && blamesRecord && others.length > 0) {
      // The rest keeps the batch's numbers, so the broker takes it only if no earlier attempt was stored.
      batch.records = others;
      batch.blob = Buffer.concat(others.map((pending) => pending.record.bytes));
      return;
    }

    topic.batches.delete(batch);

    // `not_found` may mean a missing partition, so the topic is resolved again in that case too.
    if (error.code === "recreated" || error.code === "not_found") topic.knownUntil = 0;
    if (error.code === "fenced" || error.code === "sequence") this.#changeId(batch);
    const renumber = error.code === "recreated" || error.code === "fenced" || error.code === "sequence";

    if (batch.uncertain || !(error.transient || renumber || blamesRecord)) {
      for (const pending of records) this.#fail(topic, pending, error, batch.uncertain ? "unknown" : "rejected");
      return;
    }

    // The records are certainly not stored. They return to the front of the queue, in their order.
    for (const pending of records.reverse()) {
      pending.sent = false;
      if (!pending.done) topic.queue.unshift(pending);
    }
  }

  /** Fails only the bad records of a refused batch, and returns the others, which may belong to other callers. */
  #isolate({ topic, records, uncertain }: Batch, error: WaxwingError): Pending[] {
    const outcome = uncertain ? "unknown" : "rejected";
    const others: Pending[] = [];
    for (const [position, pending] of records.entries()) {
      const reason = error.reasonFor(position);
      if (reason) this.#fail(topic, pending, reason, outcome);
      else others.push(pending);
    }
    if (others.length < records.length) return others;

    // Without a named record, another attempt would be refused in the same way.
    for (const pending of records) this.#fail(topic, pending, error, outcome);
    return [];
  }

  /** Gives up the producer ID of a batch, unless that has already happened. The next batch makes a new ID. */
  #changeId({ producer }: Batch): void {
    if (producer !== this.#id) return;
    this.#id = undefined;
    for (const topic of this.#topics.values()) topic.numbers.clear();
  }

  #pause(topic: Topic, reason: WaxwingError): void {
    const now = performance.now();
    topic.reason = reason;
    const most = reason.code === "overloaded" ? overloadedPauseMs : 1000;
    if (topic.pausedUntil <= now) topic.pausedUntil = now + backoff(topic.failures++, most);
  }

  /** Marks a record as done and frees its room in the outbox. Returns false if it was already done. */
  #finish(topic: Topic, pending: Pending): boolean {
    if (pending.done) return false;
    pending.done = true;
    pending.unwatch?.();
    topic.count--;
    topic.bytes -= pending.record.bytes.length;
    this.#outbox.remove(pending.record.bytes.length);
    return true;
  }

  #fail(
    topic: Topic,
    pending: Pending,
    error: WaxwingError,
    outcome: Outcome = pending.sent ? "unknown" : "rejected",
  ): void {
    if (this.#finish(topic, pending)) pending.reject(failure(`publish to ${topic.name}`, error, outcome));
  }
}

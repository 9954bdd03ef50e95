import { randomBytes } from "node:crypto";
import { setImmediate } from "node:timers";
import type { Answer, Connection } from "./connection.js";
import { failure, type Outcome, WaxwingError } from "./errors.js";
import type { Link, User } from "./link.js";
import type { Outbox } from "./outbox.js";
import { Queue } from "./queue.js";
import { tooLarge } from "./record.js";
import { aborted, backoff, type CallOptions, checkTimeout, onAbort, timedOut } from "./wait.js";
import { errorOf, Kind, linearizable, type Published, type Resolved, type Stored } from "./wire.js";

/** Says where a record is stored. It is durable on a majority of the nodes. */
export interface Ack {
  topic: string;
  partition: number;
  offset: number;
  /** When the broker appended it, in Unix milliseconds. */
  timestamp: number;
  /** An earlier call with the same `idempotencyKey` has stored it. */
  duplicate: boolean;
}

/** An encoded record, and what decides its partition. */
export interface Outgoing {
  bytes: Buffer;
  hash: number | undefined;
  partition: number | undefined;
}

interface Pending {
  record: Outgoing;
  deadline: number;
  /** It is in a batch, which may reach the log. */
  sent: boolean;
  /** Its batch was refused for the sake of some record, so it goes in a batch of at most this many. */
  company: number;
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
  /** An earlier attempt may be in the log, so the batch must keep its bytes and numbers. */
  uncertain: boolean;
}

class Topic {
  readonly name: string;
  readonly queue = new Queue<Pending>();
  /** At most one for each partition. The next ones are made when all of these have their outcome. */
  readonly batches = new Set<Batch>();
  readonly numbers = new Map<number, { epoch: number; sequence: number }>();
  incarnation = 0;
  partitions = 0;
  knownUntil = 0;
  resolving = false;
  turn = Math.floor(Math.random() * 2 ** 30); // for records without a key
  failures = 0;
  pausedUntil = 0;
  reason: WaxwingError | undefined;

  constructor(name: string) {
    this.name = name;
  }
}

/** How long the number of partitions of a topic is trusted. */
export const topicKnownMs = 30_000;
const roundBytes = 1 << 20;
const frameBatchesMax = 1024;
const batchOverhead = 320; // its fields, with the longest name

export function sharedProducer(): WaxwingError {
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
  readonly #topics = new Map<string, Topic>();
  readonly #busy = new Set<Topic>();
  #id: Buffer | undefined; // made at the first use, so that a snapshot of the process does not contain it
  #epoch = 0;
  #scheduled = false;
  #sweepAt = Infinity;

  constructor(link: Link, outbox: Outbox) {
    this.#link = link;
    this.#outbox = outbox;
  }

  /** Throws if it does not take the record. */
  publish(name: string, record: Outgoing, { signal, timeout = this.#link.timeout }: CallOptions): Promise<Ack> {
    if (signal?.aborted) throw aborted(signal);
    if (this.#link.closed) throw this.#link.closed;
    const deadline = performance.now() + checkTimeout("timeout", timeout);
    const topic = this.#topics.get(name) ?? this.#addTopic(name);
    this.#outbox.add(record.bytes.length);
    if (this.#busy.size === 0) this.#link.hold(this);
    this.#busy.add(topic);
    this.#sweepAt = Math.min(this.#sweepAt, deadline);
    this.#schedule();
    return new Promise((resolve, reject) => {
      const company = Infinity;
      const p: Pending = { record, deadline, sent: false, company, done: false, resolve, reject, unwatch: undefined };
      topic.queue.push(p);
      if (!signal) return;
      p.unwatch = onAbort(signal, () => {
        this.#fail(topic, p, aborted(signal));
        this.#sweepAt = 0;
      });
    });
  }

  #addTopic(name: string): Topic {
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
      this.#sweep((topic, p) => {
        if (p.deadline <= now) this.#fail(topic, p, timedOut(this.#link.reason ?? topic.reason));
        else this.#sweepAt = Math.min(this.#sweepAt, p.deadline);
      });
    }
    this.#schedule();
  }

  end(error: WaxwingError): void {
    this.#sweep((topic, p) => this.#fail(topic, p, error));
  }

  /** Visits the open records, and then forgets those that are done. */
  #sweep(visit: (topic: Topic, p: Pending) => void): void {
    for (const topic of this.#busy) {
      const open = (p: Pending) => {
        if (!p.done) visit(topic, p);
        return !p.done;
      };
      topic.queue.keep(open);
      for (const batch of topic.batches) {
        if (batch.records.filter(open).length > 0) continue;
        topic.batches.delete(batch);
        topic.numbers.delete(batch.partition); // the next epoch keeps it from arriving after later records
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

  #send(connection: Connection): void {
    const [frameBytes, , , , windowBytes] = connection.limits;
    const now = performance.now();
    let frame: Batch[] = [];
    let bytes = 0;
    for (const topic of [...this.#busy]) {
      if (connection.unansweredBytes + bytes >= windowBytes / 2) break;
      if (topic.pausedUntil > now || topic.resolving) continue;
      if (topic.batches.size === 0 && topic.queue.length > 0) {
        if (topic.knownUntil > now) this.#makeBatches(topic, connection);
        else this.#resolve(topic, connection);
        this.#busy.delete(topic); // the others go first next time
        this.#busy.add(topic);
      }
      for (const batch of topic.batches) {
        if (batch.inFlight) continue;
        const size = batch.blob.length + batchOverhead;
        const full = frame.length === frameBatchesMax || bytes + size > frameBytes;
        if (frame[0] && (full || frame[0].producer !== batch.producer)) {
          this.#sendFrame(connection, frame);
          [frame, bytes] = [[], 0];
        }
        frame.push(batch);
        bytes += size;
      }
      this.#releaseIfIdle(topic);
    }
    if (frame.length > 0) this.#sendFrame(connection, frame);
  }

  #resolve(topic: Topic, connection: Connection): void {
    topic.resolving = true;
    connection.ask<Resolved>([Kind.topicResolve, [topic.name], true, linearizable], (answer) => {
      topic.resolving = false;
      if (!(answer instanceof WaxwingError)) {
        [topic.incarnation, topic.partitions] = answer[1][0];
        topic.knownUntil = performance.now() + topicKnownMs;
        topic.numbers.clear(); // after a long pause, the broker may have forgotten the producer
        if (this.#topics.get(topic.name) === topic && this.#topics.delete(topic.name)) {
          this.#topics.set(topic.name, topic); // the oldest stays first
        }
      } else if (answer.transient || answer.outcome === "unknown") {
        this.#pause(topic, answer);
      } else {
        for (let p = topic.queue.shift(); p; p = topic.queue.shift()) this.#fail(topic, p, answer);
      }
      this.#schedule();
    });
  }

  #makeBatches(topic: Topic, { limits }: Connection): void {
    const lists = new Map<number, Pending[]>();
    let room = Math.min(roundBytes, limits[1]);
    let most = limits[3];
    let count = 0;
    topic.turn++;
    for (let p = topic.queue.shift(); p; p = topic.queue.shift()) {
      const refusal = tooLarge(p.record.bytes, limits);
      if (refusal) this.#fail(topic, p, refusal);
      if (p.done) continue;
      room -= p.record.bytes.length;
      most = Math.min(most, p.company);
      if (count > 0 && (room < 0 || count >= most)) {
        topic.queue.unshift(p);
        break;
      }
      const partition = partitionOf(p.record, topic.partitions, topic.turn);
      if (!lists.get(partition)?.push(p)) lists.set(partition, [p]);
      p.sent = true;
      count++;
    }
    this.#id ??= randomBytes(16);
    for (const [partition, records] of lists) {
      const numbers = topic.numbers.get(partition) ?? { epoch: ++this.#epoch, sequence: 0 };
      const blob = Buffer.concat(records.map((p) => p.record.bytes));
      const producer = this.#id;
      topic.batches.add({ topic, partition, producer, ...numbers, records, blob, inFlight: false, uncertain: false });
      topic.numbers.set(partition, { epoch: numbers.epoch, sequence: numbers.sequence + records.length });
    }
  }

  #sendFrame(connection: Connection, batches: Batch[]): void {
    const fields = batches.map((batch) => {
      const { topic, partition, epoch, sequence, records, blob } = batch;
      batch.inFlight = true;
      return [topic.name, partition, topic.incarnation, epoch, sequence, sequence, false, 0, records.length, blob];
    });
    connection.ask<Published>([Kind.publish, batches[0]?.producer, false, fields], (answer) => {
      const results: Answer<Stored>[] = answer instanceof WaxwingError ? batches.map(() => answer) : answer[1];
      if (!(answer instanceof WaxwingError)) for (const error of answer[2]) results[error[7] ?? 0] = errorOf(error);
      for (const [i, batch] of batches.entries()) {
        const result = results[i] as Answer<Stored>;
        batch.inFlight = false;
        if (!batch.topic.batches.has(batch)) continue;
        if (result instanceof WaxwingError) this.#onFailed(batch, result);
        else this.#onStored(batch, result);
        this.#releaseIfIdle(batch.topic);
      }
      if (this.#busy.size > 0) this.#schedule();
    });
  }

  #onStored(batch: Batch, [, first, timestamp, duplicate]: Stored): void {
    const { topic, partition, records } = batch;
    topic.batches.delete(batch);
    if (duplicate && !batch.uncertain) {
      this.#changeId(batch);
      for (const p of records) this.#fail(topic, p, sharedProducer(), "rejected");
      return;
    }
    topic.failures = 0;
    topic.reason = undefined;
    let offset = first;
    for (const p of records) {
      if (this.#finish(p)) p.resolve({ topic: topic.name, partition, offset, timestamp, duplicate: false });
      offset++;
    }
  }

  #onFailed(batch: Batch, error: WaxwingError): void {
    const { topic, records } = batch;
    batch.uncertain ||= error.outcome === "unknown";
    if (error.transient || error.outcome === "unknown") {
      this.#pause(topic, error);
      if (batch.uncertain) return;
    }
    topic.batches.delete(batch);
    topic.numbers.delete(batch.partition);
    // With a missing partition, too, the topic may have changed.
    if (error.code === "recreated" || error.code === "not_found") topic.knownUntil = 0;
    if (error.code === "fenced" || error.code === "sequence") this.#changeId(batch);
    const renumber = error.code === "recreated" || error.code === "fenced" || error.code === "sequence";
    // One bad record must not fail the records of other callers: halving the batch finds it.
    const halve = records.length > 1 && (error.code === "invalid" || error.code === "too_large");
    if (batch.uncertain || !(error.transient || renumber || halve)) {
      for (const p of records) this.#fail(topic, p, error, batch.uncertain ? "unknown" : "rejected");
      return;
    }
    for (const p of records.reverse()) {
      p.sent = false;
      if (halve) p.company = Math.ceil(records.length / 2);
      topic.queue.unshift(p);
    }
  }

  #changeId({ producer }: Batch): void {
    if (producer !== this.#id) return;
    this.#id = undefined;
    for (const topic of this.#topics.values()) topic.numbers.clear();
  }

  #pause(topic: Topic, reason: WaxwingError): void {
    const now = performance.now();
    topic.reason = reason;
    if (topic.pausedUntil <= now) topic.pausedUntil = now + backoff(topic.failures++, 1000);
  }

  #finish(p: Pending): boolean {
    if (p.done) return false;
    p.done = true;
    p.unwatch?.();
    this.#outbox.remove(p.record.bytes.length);
    return true;
  }

  #fail(topic: Topic, p: Pending, error: WaxwingError, outcome: Outcome = p.sent ? "unknown" : "rejected"): void {
    if (this.#finish(p)) p.reject(failure(`publish to ${topic.name}`, error, outcome));
  }
}

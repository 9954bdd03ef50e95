import { randomBytes } from "node:crypto";
import { clearInterval, setImmediate, setInterval } from "node:timers";
import type { Connection } from "./connection.js";
import { checkInteger, failure, Reject, Retry, textOf, WaxwingError } from "./errors.js";
import type { Link } from "./link.js";
import { Queue } from "./queue.js";
import { Message, recordsOf } from "./record.js";
import { Op, type Settlement, Settlements } from "./settlements.js";
import { checkHandler, Stream, stopped } from "./stream.js";
import { checkOptions, checkTimeout } from "./wait.js";
import { type Event, EventType, Kind, linearizable, type RecordFields, type Request, type Run } from "./wire.js";

export interface ConsumeOptions {
  /** How many handlers run at once. Default: 1. */
  concurrency?: number | undefined;
  /** Stops gracefully: no handler starts, those that run may finish, and their acknowledgements become durable. */
  signal?: AbortSignal | undefined;
  /** Milliseconds that handlers may go on after a stop. Default: 5,000. */
  grace?: number | undefined;
  /** Milliseconds for which a lease is extended. Then the delivery fails. Default: 600,000. */
  handlerTimeout?: number | undefined;
}

/** If it returns, the record is acknowledged. If it throws, the record comes again; see also Retry and Reject. */
export type Handler = (delivery: Delivery) => unknown;

/** A record that a group has leased to this member. */
export class Delivery extends Message {
  /** The number of this delivery, from 1. */
  readonly attempt: number;
  /** @internal */
  readonly partitionId: number;
  #controller: AbortController | undefined;

  /** @internal */
  constructor(record: RecordFields, run: Run, index: number) {
    super(record, run, index);
    this.partitionId = run[3];
    this.attempt = run[6];
  }

  /** Aborts when the work should end. Its reason has the code `lease_lost`, `handler_timeout` or `closed`. */
  get signal(): AbortSignal {
    this.#controller ??= new AbortController();
    return this.#controller.signal;
  }

  /** @internal */
  abort(reason: WaxwingError): void {
    this.#controller ??= new AbortController();
    this.#controller.abort(reason);
  }
}

interface Work {
  readonly delivery: Delivery;
  readonly started: number;
  /** With `uncertain`, the lease may have ended: the signal has aborted, but a settlement may still count. */
  lease: "held" | "uncertain" | "lost";
}

const windowMin = 4096;
const windowMax = 10_000;
const rejoinMs = 5000; // how long the broker keeps the records of a member without a connection
const leaveMs = 5000; // how long a stopping member waits for the broker's last answers
const sliceMs = 5; // handlers that never wait for I/O yield after this time, so that the connection is served

/** A member of a consumer group. */
export class Consumer extends Stream {
  readonly #group: string;
  readonly #handler: Handler;
  readonly #concurrency: number;
  readonly #grace: number;
  readonly #handlerTimeout: number;
  readonly #member = randomBytes(16);
  readonly #running = new Set<Work>();
  readonly #settlements = new Settlements();
  #queue = new Queue<Delivery>();
  /** Rises with each CONSUME, so that an old connection cannot replace a newer one. */
  #epoch = 0;
  #resets = 0;
  #cluster = "";
  #ackWait = 0;
  #timer: NodeJS.Timeout | undefined;
  #extendedAt = 0;
  /** When the broker last answered a settlement, or extended the leases itself. */
  #confirmedAt = 0;
  #detachedAt = 0;
  #sliceEnd = 0;
  #scheduled = false;
  #stopping: Promise<void> | undefined;

  constructor(link: Link, group: string, handler: Handler, options: ConsumeOptions) {
    super(link, `consume ${group}`);
    checkHandler(handler);
    checkOptions(options, ["concurrency", "signal", "grace", "handlerTimeout"]);
    this.#group = group;
    this.#handler = handler;
    this.#concurrency = checkInteger("concurrency", options.concurrency ?? 1, 1, windowMax);
    this.#grace = checkTimeout("grace", options.grace ?? 5000);
    this.#handlerTimeout = checkTimeout("handlerTimeout", options.handlerTimeout ?? 600_000);
  }

  override get holdsRecords(): boolean {
    return this.#running.size > 0;
  }

  protected register({ cluster }: Connection): Request {
    if (cluster !== this.#cluster) this.#forget();
    this.#cluster = cluster;

    const window = Math.max(windowMin, this.#concurrency);
    const fields = [this.#member, window, this.#held(), this.#resets, linearizable, ++this.#epoch, true];
    return [Kind.consume, this.id, this.#group, ...fields];
  }

  protected override onAccepted(): void {
    this.#extendedAt = -Infinity; // extend at the next check, because the answer says which leases are lost
    this.#schedule();
  }

  protected override detach(): void {
    if (this.accepted) this.#detachedAt = performance.now();
    this.#queue = new Queue();
    this.#settlements.sendAgain();
    super.detach();
  }

  protected override onRefused(error: WaxwingError): void {
    const reset = error.code === "conflict";
    if (reset) this.#forget();
    super.onRefused(error, reset || error.transient || error.outcome === "unknown");
  }

  /** Leaves the group only at the end. A member that is about to register again would lose its records. */
  protected override unsubscribe(): void {
    if (this.ended) this.#leave(() => {});
  }

  #leave(done: () => void): void {
    this.connection?.ask([Kind.unsubscribe, this.id, true, this.#held()], done);
  }

  /** After a reset of the group, or in another cluster, the old deliveries mean nothing. */
  #forget(): void {
    this.#settlements.clear();
    for (const work of this.#running) this.#lose(work, "lost", "the group was reset");
  }

  /** The records that have been started, and are not known to be settled. */
  #held(): number[][] {
    const held = this.#settlements.held();
    for (const { delivery, lease } of this.#running) {
      if (lease !== "lost") held.push([delivery.partitionId, delivery.offset, delivery.attempt]);
    }
    return held.slice(-windowMax);
  }

  override onEvent(connection: Connection, event: Event): void {
    super.onEvent(connection, event);
    if (connection !== this.connection) return;

    // The broker is holding up this connection's requests, and extends the leases itself meanwhile.
    if (event[0] === EventType.extended) this.#confirmedAt = performance.now();
    if (event[0] !== EventType.recall) return;

    // A recall takes back all records that have not started. On a slow link it comes right behind the records that idle
    // handlers wait for, so start those first.
    for (let idle = this.#concurrency - this.#running.size; idle > 0 && this.#queue.length > 0; idle--) {
      this.#start(performance.now());
    }

    this.#queue = new Queue();
    connection.tell([Kind.demand, this.id, this.#stopping ? 0 : this.#concurrency, true, this.#held()]);
  }

  onFrame(connection: Connection, kind: number, fields: unknown[]): void {
    if (connection !== this.connection || kind !== Kind.leased || this.#stopping) return;

    const [, resets, ackWait, runs] = fields as [number, number, number, Run[]];
    this.#resets = resets;
    if (ackWait !== this.#ackWait) {
      this.#ackWait = ackWait;
      clearInterval(this.#timer);
      this.#timer = setInterval(() => this.#watchLeases(), Math.min(ackWait / 6, 250));
    }

    for (const run of runs) {
      for (const [i, record] of recordsOf(run).entries()) this.#queue.push(new Delivery(record, run, i));
    }
    this.#schedule();
  }

  /** Sends settlements and starts handlers after this turn of the event loop, so that settlements share frames. */
  #schedule(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(() => {
      this.#scheduled = false;
      this.#settle();
      this.#sliceEnd = performance.now() + sliceMs;
      this.#work();
    });
  }

  /** Starts handlers until the queue is empty, `concurrency` is reached, or the time slice is used up. */
  #work(): void {
    while (this.#running.size < this.#concurrency && this.#queue.length > 0) {
      const now = performance.now();
      if (now > this.#sliceEnd) break;
      this.#start(now);
    }

    if (this.#running.size < this.#concurrency && this.#queue.length > 0) this.#schedule();
  }

  #start(started: number): void {
    const work: Work = { delivery: this.#queue.shift() as Delivery, started, lease: "held" };
    this.#running.add(work);

    try {
      const result = this.#handler(work.delivery) as PromiseLike<unknown> | undefined;
      if (typeof result?.then !== "function") this.#finish(work);
      else void this.#await(work, result);
    } catch (error) {
      this.#finish(work, { error });
    }
  }

  async #await(work: Work, result: PromiseLike<unknown>): Promise<void> {
    try {
      await result;
      this.#finish(work);
    } catch (error) {
      this.#finish(work, { error });
    }
    this.#work();
  }

  #finish(work: Work, failed?: { error: unknown }): void {
    const { delivery } = work;
    if (!this.#running.delete(work)) return; // the handler has timed out, or the member has stopped waiting

    if (this.#stopping) this.changed.wake();
    this.#schedule();

    if (work.lease === "lost") return;
    if (failed) this.#fail(delivery, failed.error);
    else this.#settlements.add(Op.ack, delivery);
  }

  #fail(delivery: Delivery, error: unknown): void {
    const reason = textOf(error);
    const delay = error instanceof Retry ? error.delay : undefined;
    this.#settlements.add(error instanceof Reject ? Op.reject : Op.nack, delivery, reason, delay);

    if (error instanceof Retry || error instanceof Reject) return;
    const code = error instanceof WaxwingError && error.code === "handler_timeout" ? error.code : "handler_failed";
    this.link.warn(new WaxwingError(code, `${this.#describe(delivery)}: ${reason}`, { cause: error }));
  }

  /** Extends the leases of running handlers, and aborts those that have timed out or may have lost their lease. */
  #watchLeases(): void {
    const now = performance.now();
    const due = now - this.#extendedAt >= this.#ackWait / 4;
    const extend = this.accepted && due && !this.#settlements.congested;
    if (extend) this.#extendedAt = now;

    for (const work of this.#running) {
      if (now - work.started > this.#handlerTimeout) {
        const error = new WaxwingError(
          "handler_timeout",
          `the handler has not ended within ${this.#handlerTimeout} ms`,
        );
        this.#finish(work, { error });
        work.delivery.abort(error);
        continue;
      }

      const unconfirmed = now - Math.max(work.started, this.#confirmedAt) > Math.max(this.#ackWait, rejoinMs);
      const detachedTooLong = !this.accepted && now - this.#detachedAt > rejoinMs;
      if (unconfirmed || detachedTooLong) {
        this.#lose(work, "uncertain", "the lease could not be extended in time");
      }

      // An uncertain lease is extended too, because the broker may still keep the record for this member.
      if (extend && work.lease !== "lost") this.#settlements.add(Op.extend, work.delivery);
    }

    this.#settle();
  }

  /** Downgrades a lease. Only the first downgrade warns and aborts the handler. */
  #lose(work: Work, lease: "uncertain" | "lost", why: string): void {
    const first = work.lease === "held";
    if (work.lease !== "lost") work.lease = lease;
    if (!first) return;

    const error = new WaxwingError("lease_lost", `${this.#describe(work.delivery)}: ${why}; another member may get it`);
    this.link.warn(error);
    work.delivery.abort(error);
  }

  /** Sends the waiting settlements, in as many frames as may be in flight. */
  #settle(): void {
    while (this.accepted) {
      const items = this.#settlements.next();
      if (!items) return;
      this.connection?.ask<[number, number[]]>([Kind.settle, this.id, items.map((item) => item.fields)], (answer) => {
        if (!this.#settlements.inFlight(items)) return; // they were queued again or dropped meanwhile
        if (answer instanceof WaxwingError && (answer.transient || answer.outcome === "unknown")) {
          return this.onRefused(answer);
        }

        this.#settlements.answered(items);
        if (answer instanceof WaxwingError) this.link.warn(failure(`${this.what}: records will come again`, answer));
        else this.#onSettled(items, answer[1]);
        if (this.#stopping) this.changed.wake();
        this.#settle();
      });
    }
  }

  /** Handles SETTLED. `stale` lists the records that the broker has refused, numbered through all items. */
  #onSettled(items: Settlement[], stale: number[]): void {
    this.#confirmedAt = performance.now();
    if (stale.length === 0) return;

    const numbers = new Set(stale);
    let number = 0;
    for (const { first, fields } of items) {
      const [op, , , count] = fields;
      let late = 0;
      for (let i = 0; i < count; i++) {
        if (numbers.has(number)) late++;
        number++;
      }
      if (late === 0) continue;

      if (op === Op.extend) {
        for (const work of this.#running) {
          if (work.delivery === first) this.#lose(work, "lost", "the lease has ended");
        }
      } else {
        const text = `${late} of ${count} records were settled after their lease; does a handler block the event loop?`;
        this.link.warn(new WaxwingError("lease_lost", `${this.#describe(first)}: ${text}`));
      }
    }
  }

  #describe({ topic, partition, offset, attempt }: Delivery): string {
    return `${this.what}: ${topic}/${partition}@${offset}, attempt ${attempt}`;
  }

  stop(): Promise<void> {
    this.#queue = new Queue();
    this.#stopping ??= this.#stop();
    return this.#stopping;
  }

  async #stop(): Promise<void> {
    await this.changed.within(this.#grace, () => this.#running.size === 0);
    this.#giveUp(stopped());

    // The last settlements and the UNSUBSCRIBE share one deadline.
    let left = false;
    const deadline = performance.now() + leaveMs;
    await this.changed.within(leaveMs, () => this.#settlements.empty || this.ended !== undefined);

    const id = this.id;
    this.#leave(() => {
      left = true;
      this.changed.wake();
    });
    await this.changed.within(Math.max(deadline - performance.now(), 0), () => left || !this.connection);

    if (id === this.id) this.detach(); // otherwise it has joined again meanwhile, and must leave again
    this.end(stopped());
  }

  /**
   * Aborts the running handlers. Their records are then not listed as held when the member leaves, so they return to
   * the group and their delivery does not count.
   */
  #giveUp(reason: WaxwingError): void {
    const running = [...this.#running];
    this.#running.clear();
    for (const { delivery } of running) delivery.abort(reason);
  }

  override end(error: WaxwingError): void {
    if (this.ended) return;

    clearInterval(this.#timer);
    this.#giveUp(error);
    if (!this.#settlements.empty) this.link.warn(failure(`${this.what}: handled records may come again`, error));
    super.end(error);
  }
}

import { randomBytes } from "node:crypto";
import { clearInterval, setImmediate, setInterval } from "node:timers";
import type { Connection } from "./connection.js";
import type { Context } from "./context.js";
import type { Event, Frame, RecordFields, Run, Settled } from "./decode.js";
import type { Delivery } from "./delivery.js";
import { failure, WaxwingError } from "./errors.js";
import type { Link } from "./link.js";
import { Queue } from "./queue.js";
import { recordsOf } from "./record.js";
import { type Details, fieldsOf, Op, refuse, type Settlement, Settlements } from "./settlements.js";
import { Stream, stopped } from "./stream.js";
import { EventType, Kind, linearizable, type Request } from "./wire.js";

/** A delivery that the program has got. Times are those of `performance.now`. */
export interface Work {
  readonly delivery: Delivery;
  /** The listeners of the delivery's signal run in it. */
  readonly context: Context;
  readonly started: number;
  deadline: number;
  /** With `uncertain`, the lease may have ended: the signal has aborted, but a settlement may still count. */
  lease: "held" | "uncertain" | "lost";
}

export const windowDefault = 4096;
export const windowMax = 10_000;
const rejoinMs = 5000; // how long the broker keeps the records of a member without a connection
const leaveMs = 5000; // how long a stopping member waits for the broker's last answers

/** A member of a consumer group. It keeps leases and sends settlements; a subclass gives the records to the program. */
export abstract class Member<D extends Delivery> extends Stream {
  /** The deliveries that the program has got and not settled. */
  protected readonly running = new Map<Delivery, Work>();
  /** The deliveries that the program has not got yet. The broker may recall them. */
  protected queue = new Queue<D>();
  protected stopping = false;
  readonly #group: string;
  readonly #window: number;
  readonly #timeLimit: number;
  readonly #member = randomBytes(16);
  readonly #settlements = new Settlements();
  /** The number of records in the last DEMAND. */
  #demand = 0;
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
  #scheduled = false;
  #stopped: Promise<void> | undefined;

  /** `window` is the most records that it holds. A delivery fails `timeLimit` milliseconds after its start. */
  constructor(link: Link, group: string, window: number, timeLimit: number) {
    super(link, `consume ${group}`);
    this.#group = group;
    this.#window = window;
    this.#timeLimit = timeLimit;
  }

  protected abstract deliveryOf(record: RecordFields, run: Run, index: number): D;
  /** Returns how many records the program wants to work on at once. */
  protected abstract wanted(): number;
  /** Gives queued records to the program. Before a recall, it must give all that the program waits for. */
  protected abstract dispatch(beforeRecall: boolean): void;
  /** Ends the program's work at a stop. Deliveries that still run afterwards count as failed. */
  protected abstract finishWork(): Promise<void>;

  override get holdsRecords(): boolean {
    return this.running.size > 0;
  }

  protected register({ cluster }: Connection): Request {
    if (cluster !== this.#cluster) this.#forget();
    this.#cluster = cluster;

    const fields = [this.#member, this.#window, this.#held(), this.#resets, linearizable, ++this.#epoch, true];
    return [Kind.consume, this.id, this.#group, ...fields];
  }

  protected override onAccepted(): void {
    this.#extendedAt = -Infinity; // extend at the next check, because the answer says which leases are lost
    this.schedule();
  }

  protected override detach(): void {
    if (this.accepted) this.#detachedAt = performance.now();
    this.queue = new Queue();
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
    this.#settlements.dropReleases();
    this.connection?.ask([Kind.unsubscribe, this.id, true, this.#held()], done);
  }

  /** After a reset of the group, or in another cluster, the old deliveries mean nothing. */
  #forget(): void {
    this.#settlements.clear(leaseLost("the group was reset"));
    for (const work of this.running.values()) this.lose(work, "lost", "the group was reset");
  }

  /** The records that have been started, and are not known to be settled. The broker takes all others back. */
  #held(): number[][] {
    const held = this.#settlements.held();
    for (const { delivery, lease } of this.running.values()) {
      if (lease !== "lost") held.push([delivery.partitionId, delivery.offset, delivery.number]);
    }
    return held.slice(-windowMax);
  }

  override onEvent(connection: Connection, event: Event): void {
    super.onEvent(connection, event);
    if (connection !== this.connection) return;

    // The broker is holding up this connection's requests, and extends the leases itself meanwhile.
    if (event.type === EventType.extended) this.#confirmedAt = performance.now();
    if (event.type !== EventType.recall) return;

    // A recall takes back all records that have not started. On a slow link it comes right behind the records that the
    // program waits for, so start those first.
    this.dispatch(true);
    this.queue = new Queue();

    this.#demand = this.stopping ? 0 : Math.min(this.wanted(), this.#window);
    connection.tell([Kind.demand, this.id, this.#demand, true, this.#held()]);
  }

  /** Tells the broker if the program wants more records than before. Only a recall lowers the demand. */
  protected raiseDemand(): void {
    const demand = Math.min(this.wanted(), this.#window);
    if (demand <= this.#demand) return;

    this.#demand = demand;
    this.connection?.tell([Kind.demand, this.id, demand, false, []]);
  }

  onFrame(connection: Connection, frame: Frame): void {
    if (connection !== this.connection || frame.kind !== Kind.leased || this.stopping) return;

    const { resets, ackWait, runs } = frame;
    this.#resets = resets;
    if (ackWait !== this.#ackWait) {
      this.#ackWait = ackWait;
      clearInterval(this.#timer);
      this.#timer = setInterval(() => this.#watchLeases(), Math.min(ackWait / 6, 250));
    }

    for (const run of runs) {
      for (const [i, record] of recordsOf(run).entries()) this.queue.push(this.deliveryOf(record, run, i));
    }
    this.schedule();
  }

  /** Sends settlements and dispatches records after this turn of the event loop, so that settlements share frames. */
  protected schedule(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(() => {
      this.#scheduled = false;
      this.#settle();
      this.dispatch(false);
    });
  }

  /** Notes that the program gets a delivery. Its lease is extended until `finish`. */
  protected start(delivery: D, context: Context, started: number): Work {
    const work: Work = { delivery, context, started, deadline: started + this.#timeLimit, lease: "held" };
    this.running.set(delivery, work);
    return work;
  }

  /** Settles a delivery. It does nothing after the time limit, or once the member has stopped waiting for it. */
  protected finish(work: Work, op: number, details?: Details): void {
    const { delivery, lease } = work;
    const wasRunning = this.running.delete(delivery);
    if (!wasRunning) return;

    if (this.stopping) this.changed.wake();
    this.schedule();
    if (lease === "lost") return;

    if (isExcused(work, op)) this.#settlements.add(Op.release, delivery);
    else this.#settlements.add(op, delivery, details);
  }

  #timeOut(work: Work): void {
    const reason = `the job has not ended within ${this.#timeLimit} ms`;
    const cause = new WaxwingError("handler_timeout", reason);
    this.finish(work, Op.nack, { reason });
    this.link.warn(new WaxwingError(cause.code, `${this.describe(work.delivery)}: ${reason}`, { cause }));
    abort(work, cause);
  }

  /** Extends the leases of running deliveries, and aborts those that have timed out or may have lost their lease. */
  #watchLeases(): void {
    const now = performance.now();
    const due = now - this.#extendedAt >= this.#ackWait / 4;
    const extend = this.accepted && due && !this.#settlements.congested;
    if (extend) this.#extendedAt = now;

    for (const work of this.running.values()) {
      if (now > work.deadline) {
        this.#timeOut(work);
        continue;
      }

      const unconfirmed = now - Math.max(work.started, this.#confirmedAt) > Math.max(this.#ackWait, rejoinMs);
      const detachedTooLong = !this.accepted && now - this.#detachedAt > rejoinMs;
      if (unconfirmed || detachedTooLong) {
        this.lose(work, "uncertain", "the lease could not be extended in time");
      }

      // An uncertain lease is extended too, because the broker may still keep the record for this member.
      if (extend && work.lease !== "lost") this.#settlements.add(Op.extend, work.delivery);
    }

    this.#settle();
  }

  /** Downgrades a lease. Only the first downgrade warns and aborts the signal. */
  protected lose(work: Work, lease: "uncertain" | "lost", why: string): void {
    const first = work.lease === "held";
    if (work.lease !== "lost") work.lease = lease;
    if (!first) return;

    const error = leaseLost(`${this.describe(work.delivery)}: ${why}`);
    this.link.warn(error);
    abort(work, error);
    this.changed.wake();
  }

  /** Sends the waiting settlements, in as many frames as may be in flight. */
  #settle(): void {
    while (this.accepted) {
      const items = this.#settlements.next();
      if (!items) return;
      this.connection?.ask<Settled>([Kind.settle, this.id, items.map(fieldsOf)], (answer) => {
        if (!this.#settlements.inFlight(items)) return; // they were queued again or dropped meanwhile
        if (answer instanceof WaxwingError && (answer.transient || answer.outcome === "unknown")) {
          return this.onRefused(answer);
        }

        this.#settlements.answered(items);
        if (answer instanceof WaxwingError) this.#onNotSettled(items, answer);
        else this.#onSettled(items, answer.stale);
        if (this.stopping) this.changed.wake();
        this.#settle();
      });
    }
  }

  #onNotSettled(items: Settlement[], error: WaxwingError): void {
    this.link.warn(failure(`${this.what}: records will come again`, error));
    for (const item of items) refuse(item, error);
  }

  /** Handles SETTLED. `stale` lists the records that the broker has refused, numbered through all items. */
  #onSettled(items: Settlement[], stale: number[]): void {
    this.#confirmedAt = performance.now();

    const numbers = new Set(stale);
    let number = 0;
    for (const item of items) {
      const { count } = item;
      let late = 0;
      for (let i = 0; i < count; i++) {
        const confirm = item.confirms[i];
        if (numbers.has(number + i)) {
          late++;
          if (confirm) refuse(item, leaseLost("the lease has ended"), [confirm]);
        } else {
          confirm?.();
        }
      }

      number += count;
      if (late > 0 && item.confirms.length === 0) this.#onLate(item, late);
    }
  }

  /** Reports that the broker has refused `late` records of a settlement for which no call waits. */
  #onLate({ first, op, count }: Settlement, late: number): void {
    if (op === Op.extend) {
      const work = this.running.get(first);
      if (work) this.lose(work, "lost", "the lease has ended");
    } else if (op !== Op.release) {
      const text = `${late} of ${count} records were settled after their lease; does a handler block the event loop?`;
      this.link.warn(new WaxwingError("lease_lost", `${this.describe(first)}: ${text}`));
    }
  }

  describe({ topic, partition, offset, attempt }: Delivery): string {
    return `${this.what}: ${topic}/${partition}@${offset}, attempt ${attempt}`;
  }

  stop(): Promise<void> {
    this.queue = new Queue();
    this.stopping = true;
    this.changed.wake();

    this.#stopped ??= this.#stop();
    return this.#stopped;
  }

  async #stop(): Promise<void> {
    await this.finishWork();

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

  /** Aborts the running work, and releases its records. They use up no attempt, and no longer expire. */
  protected interrupt(reason: WaxwingError): void {
    const running = [...this.running.values()];
    for (const work of running) this.finish(work, Op.release);
    for (const work of running) abort(work, reason);
  }

  /**
   * Aborts the running work. Its records are then not listed as held when the member leaves, so they return to
   * the group and their delivery does not count.
   */
  #giveUp(reason: WaxwingError): void {
    const running = [...this.running.values()];
    this.running.clear();
    for (const work of running) abort(work, reason);
  }

  override end(error: WaxwingError): void {
    if (this.ended) return;

    clearInterval(this.#timer);
    this.#giveUp(error);
    super.end(error);

    const unreported = this.#settlements.clear(error);
    if (unreported) this.link.warn(failure(`${this.what}: handled records may come again`, error));
  }
}

/** The abort of the signal may have caused a failure that follows it, so such a failure uses up no attempt. */
export function isExcused({ lease }: Work, op: number): boolean {
  return (op === Op.nack || op === Op.reject) && lease !== "held";
}

function abort({ context, delivery }: Work, reason: WaxwingError): void {
  context.run(() => delivery.abort(reason));
}

function leaseLost(why: string): WaxwingError {
  return new WaxwingError("lease_lost", `${why}; another member may get it`);
}

import { Context } from "./context.js";
import type { RecordFields, Run } from "./decode.js";
import { Delivery } from "./delivery.js";
import { checkInteger, Postpone, Reject, Retry, textOf, WaxwingError } from "./errors.js";
import type { Link } from "./link.js";
import { Member, type Work, windowDefault, windowMax } from "./member.js";
import { Op } from "./settlements.js";
import { checkHandler, stopped } from "./stream.js";
import { checkOptions, checkTimeout } from "./wait.js";

export interface ConsumeOptions {
  /** How many handlers run at once. Default: 1. */
  concurrency?: number | undefined;
  /** Stops gracefully: no handler starts, those that run may finish, and their acknowledgements become durable. */
  signal?: AbortSignal | undefined;
  /** Milliseconds that handlers may go on after a stop. Default: 5,000. */
  grace?: number | undefined;
  /** Milliseconds for which a lease is extended. Then the delivery fails. Default: no limit. */
  handlerTimeout?: number | undefined;
}

/**
 * If it returns, the record is acknowledged, unless it has taken the delivery's signal and that has aborted. If it
 * throws, the record comes again; see also Retry, Postpone and Reject. Each call starts with the values that
 * AsyncLocalStorage had when `consume` was called.
 */
export type Handler = (delivery: Delivery) => unknown;

const sliceMs = 5; // handlers that never wait for I/O yield after this time, so that the connection is served

/** A member that calls a handler for each record. */
export class Worker extends Member<Delivery> {
  readonly #handler: Handler;
  readonly #concurrency: number;
  readonly #grace: number;
  readonly #context = new Context();
  #sliceEnd = 0;

  constructor(link: Link, group: string, handler: Handler, options: ConsumeOptions) {
    checkHandler(handler);
    checkOptions(options, ["concurrency", "signal", "grace", "handlerTimeout"]);
    const concurrency = checkInteger("concurrency", options.concurrency ?? 1, 1, windowMax);
    const timeLimit = checkTimeout("handlerTimeout", options.handlerTimeout ?? Infinity);

    super(link, group, Math.max(windowDefault, concurrency), timeLimit);
    this.#handler = handler;
    this.#concurrency = concurrency;
    this.#grace = checkTimeout("grace", options.grace ?? 5000);
  }

  protected deliveryOf(record: RecordFields, run: Run, index: number): Delivery {
    return new Delivery(record, run, index);
  }

  protected wanted(): number {
    return this.#concurrency;
  }

  protected dispatch(beforeRecall: boolean): void {
    if (!beforeRecall) {
      this.#sliceEnd = performance.now() + sliceMs;
      this.#work();
      return;
    }

    for (let idle = this.#concurrency - this.running.size; idle > 0 && this.queue.length > 0; idle--) {
      this.#startNext(performance.now());
    }
  }

  /** Starts handlers until the queue is empty, `concurrency` is reached, or the time slice is used up. */
  #work(): void {
    while (this.running.size < this.#concurrency && this.queue.length > 0) {
      const now = performance.now();
      if (now > this.#sliceEnd) break;
      this.#startNext(now);
    }

    if (this.running.size < this.#concurrency && this.queue.length > 0) this.schedule();
  }

  #startNext(now: number): void {
    const work = this.start(this.queue.shift() as Delivery, this.#context.copy(), now);
    work.context.run(() => this.#handle(work));
  }

  #handle(work: Work): void {
    try {
      const result = this.#handler(work.delivery) as PromiseLike<unknown> | undefined;
      if (typeof result?.then !== "function") this.finish(work, Op.ack);
      else void this.#await(work, result);
    } catch (error) {
      this.#onThrown(work, error);
    }
  }

  async #await(work: Work, result: PromiseLike<unknown>): Promise<void> {
    try {
      await result;
      // After an abort, the handler may have returned with its work undone.
      const isInterrupted = work.lease !== "held" && work.delivery.isWatched;
      this.finish(work, isInterrupted ? Op.release : Op.ack);
    } catch (error) {
      this.#onThrown(work, error);
    }
    this.#work();
  }

  #onThrown(work: Work, error: unknown): void {
    if (error instanceof Postpone) {
      this.finish(work, Op.postpone, { delay: error.delay });
      return;
    }

    const reason = textOf(error);
    if (error instanceof Retry) {
      this.finish(work, Op.nack, { reason, delay: error.delay });
    } else if (error instanceof Reject) {
      this.finish(work, Op.reject, { reason });
    } else {
      // A client that is closing refuses some calls of its handlers, which says nothing about the record.
      const interrupted = this.stopping && error instanceof WaxwingError && error.code === "closed";
      this.finish(work, interrupted ? Op.release : Op.nack, { reason });
    }

    if (repeatsAbort(error, work.delivery.signal)) return;
    const text = `${this.describe(work.delivery)}: ${reason}`;
    this.link.warn(new WaxwingError("handler_failed", text, { cause: error }));
  }

  protected async finishWork(): Promise<void> {
    await this.changed.within(this.#grace, () => this.running.size === 0);
    this.interrupt(stopped());
  }
}

/** Says whether a handler has only passed on the abort of its signal. Node's own functions wrap the reason. */
function repeatsAbort(error: unknown, { aborted, reason }: AbortSignal): boolean {
  return aborted && (error === reason || (error as Error | undefined)?.cause === reason);
}

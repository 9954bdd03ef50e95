import { Context } from "./context.js";
import type { RecordFields, Run } from "./decode.js";
import { Delivery } from "./delivery.js";
import { checkDelay, checkInteger, failure, textOf, WaxwingError } from "./errors.js";
import type { Link } from "./link.js";
import { isExcused, Member, type Work, windowDefault, windowMax } from "./member.js";
import { type Details, Op } from "./settlements.js";
import { stopped } from "./stream.js";
import { checkOptions, checkTimeout, Wait } from "./wait.js";

export interface ConsumerOptions {
  /** The most unsettled records that the consumer holds. Default: 4,096; at most 10,000. */
  window?: number | undefined;
  /** Milliseconds after which a job that was fetched and not settled has failed. Default: no limit. */
  timeLimit?: number | undefined;
}

export interface FetchOptions {
  /** Milliseconds to wait for the first job. Less than 100 counts as 100. Default: 30,000. */
  wait?: number | undefined;
  /** Ends the call with the code `aborted`. It then takes no record. */
  signal?: AbortSignal | undefined;
}

/** A member of a group that fetches batches. It joins again after a lost connection, and keeps the process alive. */
export interface Consumer extends AsyncDisposable {
  /**
   * Returns up to `count` jobs as soon as there is one, or none after `wait`. It fails with `closed` after `close`, and
   * with `not_found` or `denied` if the broker has ended the membership.
   */
  fetch(count: number, options?: FetchOptions): Promise<Job[]>;
  /** Waits up to 5 s for open settlements, and leaves. An unsettled job uses up its attempt, unless you release it. */
  close(): Promise<void>;
}

/**
 * A fetched record. Its lease is extended until you settle or release it, so do that even if its signal aborts.
 *
 * The promises resolve when the outcome is durable on a majority. They fail with `lease_lost` if it came too late, and
 * with the outcome `unknown` after the client's timeout. Repeating an outcome returns the first promise, and a
 * different one is `invalid`.
 */
export class Job extends Delivery {
  readonly #fetcher: Fetcher;
  #outcome: { op: number; confirmed: Promise<void> } | undefined;

  /** @internal */
  constructor(record: RecordFields, run: Run, index: number, fetcher: Fetcher) {
    super(record, run, index);
    this.#fetcher = fetcher;
  }

  /** The job is done. */
  ack(): Promise<void> {
    return this.#settle(Op.ack, () => ({}));
  }

  /** This attempt has failed. The record comes again after `delay` milliseconds, or else after the group's back-off. */
  retry(reason: string | Error = "", options: { delay?: number | undefined } = {}): Promise<void> {
    return this.#settle(Op.nack, () => {
      checkOptions(options, ["delay"]);
      return { reason: reasonOf(reason), delay: options.delay === undefined ? undefined : checkDelay(options.delay) };
    });
  }

  /** The record can never be handled. It is dead at once. */
  reject(reason: string | Error = ""): Promise<void> {
    return this.#settle(Op.reject, () => ({ reason: reasonOf(reason) }));
  }

  /** The record comes again after `delay` milliseconds, at most a year, and this attempt does not count. */
  postpone(delay: number): Promise<void> {
    return this.#settle(Op.postpone, () => ({ delay: checkDelay(delay) }));
  }

  /**
   * Gives the record back at once, without using up an attempt. The job has started, so its TTL no longer applies. It
   * does nothing after another outcome.
   */
  release(): void {
    this.#outcome ??= { op: Op.release, confirmed: Promise.resolve() };
    this.#fetcher.release(this);
  }

  /** If `details` throws for a wrong argument, the job stays unsettled. */
  #settle(op: number, details: () => Details): Promise<void> {
    try {
      this.#outcome ??= { op, confirmed: this.#fetcher.settle(this, op, details()) };
      if (this.#outcome.op === op) return this.#outcome.confirmed;
      throw new WaxwingError("invalid", "the job already has another outcome; settle each job only once");
    } catch (error) {
      return Promise.reject(failure(this.#fetcher.describe(this), error, "rejected"));
    }
  }
}

/** Refuses a delay or options in the place of the reason, where they would have no effect. */
function reasonOf(reason: string | Error): string {
  if (typeof reason === "string" || typeof reason?.message === "string") return textOf(reason);
  throw new WaxwingError("invalid", "the reason must be a string or an Error");
}

/** A call of `fetch` that waits for records. */
interface Fetch {
  count: number;
  context: Context;
  resolve(jobs: Job[]): void;
}

/** The broker sends records only while a call waits. With a shorter wait, a program that polls might never get any. */
const waitMsMin = 100;

/** @internal A member that gives its records to calls of `fetch`. */
export class Fetcher extends Member<Job> implements Consumer {
  /** In the order of the calls. */
  readonly #fetches = new Map<Wait, Fetch>();

  constructor(link: Link, group: string, options: ConsumerOptions) {
    checkOptions(options, ["window", "timeLimit"]);
    const window = checkInteger("window", options.window ?? windowDefault, 1, windowMax);
    super(link, group, window, checkTimeout("timeLimit", options.timeLimit ?? Infinity));
  }

  async fetch(count: number, options: FetchOptions = {}): Promise<Job[]> {
    checkInteger("count", count, 1);
    checkOptions(options, ["wait", "signal"]);
    const waitMs = Math.max(checkTimeout("wait", options.wait ?? 30_000), waitMsMin);

    const wait = new Wait(waitMs, options.signal);
    try {
      this.#checkOpen();
      return await wait.until((resolve) => {
        this.#fetches.set(wait, { count, context: new Context(), resolve });
        this.raiseDemand();
        this.schedule();
      });
    } catch (error) {
      if (!this.ended && wait.ended?.code === "timeout") return [];
      throw failure(this.what, error);
    } finally {
      this.#fetches.delete(wait);
      wait.dispose();
    }
  }

  #checkOpen(): void {
    if (this.ended || this.stopping) throw this.ended ?? stopped();
  }

  protected deliveryOf(record: RecordFields, run: Run, index: number): Job {
    return new Job(record, run, index, this);
  }

  protected wanted(): number {
    return [...this.#fetches.values()].reduce((sum, { count }) => sum + count, this.running.size);
  }

  protected dispatch(): void {
    const now = performance.now();
    for (const [wait, { count, context, resolve }] of this.#fetches) {
      if (this.queue.length === 0) return;
      this.#fetches.delete(wait);
      if (wait.ended) continue;

      const jobs = Array.from({ length: Math.min(count, this.queue.length) }, () => this.queue.shift() as Job);
      for (const job of jobs) this.start(job, context, now);
      resolve(jobs);
    }
  }

  /** Queues an outcome at once, and waits for the broker's answer. After a timeout, the member goes on trying. */
  settle(job: Job, op: number, details: Details): Promise<void> {
    return this.link.run(this.describe(job), true, {}, async (wait) => {
      this.#checkOpen();

      const work = this.running.get(job);
      if (!work || isExcused(work, op)) {
        this.release(job);
        throw new WaxwingError("lease_lost", "the lease has ended, so this did not count", {
          cause: job.signal.reason,
        });
      }

      wait.uncertain = true;
      const error = await wait.until<WaxwingError | undefined>((confirm) => {
        this.finish(work, op, { ...details, confirm });
      });

      wait.uncertain = error?.outcome === "unknown";
      if (error) throw error;
    });
  }

  release(job: Job): void {
    const work = this.running.get(job);
    if (work) this.finish(work, Op.release);
  }

  /** A job that is certainly lost takes no room, even if the program never settles it. */
  protected override lose(work: Work, lease: "uncertain" | "lost", why: string): void {
    if (lease === "lost") this.running.delete(work.delivery);
    super.lose(work, lease, why);
  }

  /** Unsettled jobs count unless they were aborted. Otherwise a record that ends the program would never die. */
  protected async finishWork(): Promise<void> {
    for (const wait of this.#fetches.keys()) wait.end(stopped());
    for (const work of this.running.values()) {
      if (work.lease !== "held") this.finish(work, Op.release);
    }
  }

  override end(error: WaxwingError): void {
    super.end(error);
    for (const wait of this.#fetches.keys()) wait.end(error);
  }

  close(): Promise<void> {
    return this.stop();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop();
  }
}

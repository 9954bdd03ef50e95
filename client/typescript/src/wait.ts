import { clearTimeout, setTimeout } from "node:timers";
import { checkInteger, WaxwingError } from "./errors.js";

export interface CallOptions {
  /** Ends the call with the code `aborted`. A write that was sent may still happen. */
  signal?: AbortSignal | undefined;
  /** Milliseconds, including all retries. Default: the client's. */
  timeout?: number | undefined;
}

const watchers = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls `callback` when the signal aborts, unless the returned function is called first. All callbacks of a signal
 * share one listener.
 */
export function onAbort(signal: AbortSignal, callback: () => void): () => void {
  const set = watchers.get(signal) ?? new Set();
  if (!watchers.has(signal)) {
    watchers.set(signal, set);
    signal.addEventListener("abort", () => {
      for (const watcher of set) watcher();
    });
  }

  set.add(callback);
  return () => set.delete(callback);
}

export function aborted(signal: AbortSignal): WaxwingError {
  return new WaxwingError("aborted", "aborted by its signal", { cause: signal.reason });
}

/** Plain JavaScript has no compiler that would notice a misspelt option. */
export function checkOptions<T extends object>(options: T, names: readonly (keyof T)[]): void {
  if (typeof options !== "object") throw new WaxwingError("invalid", "the options must be an object");
  for (const name in options) {
    const value = options[name];
    if (value === undefined) continue;
    if (!names.includes(name)) {
      throw new WaxwingError("invalid", `unknown option "${name}"; there are: ${names.join(", ")}`);
    }
    if (name === "signal" && value && typeof (value as Partial<AbortSignal>).aborted !== "boolean") {
      throw new WaxwingError("invalid", "signal must be an AbortSignal, such as controller.signal");
    }
  }
}

export const callOptions = ["signal", "timeout"] as const;

export function checkTimeout(name: string, ms: number): number {
  return ms === Infinity ? ms : checkInteger(name, Math.ceil(ms), 0, 2 ** 31 - 1);
}

/** The longest pause after the code `overloaded`. A full queue may have room at any moment. */
export const overloadedPauseMs = 500;

/** Returns the pause before a retry: from 50 ms, doubled for each failure up to `most`, with jitter. */
export function backoff(failures: number, most = 2000): number {
  return Math.min(50 * 2 ** failures, most) * (0.5 + Math.random() / 2);
}

/** The time limit and the signal of one call. Unlike Promise.race, it leaves nothing behind when the call ends. */
export class Wait {
  ended: WaxwingError | undefined;
  /** An attempt of this call may have reached the log. */
  uncertain = false;
  /** Why the last attempt has failed. */
  reason: WaxwingError | undefined;
  #interrupt: ((error: WaxwingError) => void) | undefined;
  readonly #timer: NodeJS.Timeout | undefined;
  readonly #unwatch: (() => void) | undefined;

  constructor(timeout: number, signal?: AbortSignal) {
    if (checkTimeout("timeout", timeout) !== Infinity) {
      this.#timer = setTimeout(() => this.end(timedOut(this.reason)), timeout);
    }
    if (signal?.aborted) this.end(aborted(signal));
    else if (signal) this.#unwatch = onAbort(signal, () => this.end(aborted(signal)));
  }

  end(error: WaxwingError): void {
    this.ended ??= error;
    this.#interrupt?.(error);
  }

  /** Waits until `start` has called back. It rejects if the call times out or is aborted first. */
  until<T>(start: (resolve: (value: T) => void) => void): Promise<T> {
    return new Promise((resolve, reject) => {
      if (this.ended) return reject(this.ended);
      this.#interrupt = reject;
      start(resolve);
    });
  }

  /** Waits for the next `wake` of a condition. */
  async on(condition: Condition): Promise<void> {
    let waiter = () => {};
    try {
      await this.until<void>((resolve) => {
        waiter = resolve;
        condition.waiters.add(resolve);
      });
    } finally {
      condition.waiters.delete(waiter);
    }
    if (this.ended) throw this.ended;
  }

  sleep(ms: number): Promise<void> {
    return this.until((resolve) => setTimeout(resolve, ms).unref());
  }

  dispose(): void {
    clearTimeout(this.#timer);
    this.#unwatch?.();
  }
}

export function timedOut(reason: WaxwingError | undefined): WaxwingError {
  return new WaxwingError("timeout", reason ? `timed out: ${reason.message}` : "timed out", { cause: reason });
}

export class Condition {
  readonly waiters = new Set<() => void>();

  wake(): void {
    for (const waiter of this.waiters) waiter();
  }

  wakeOne(): void {
    const [first] = this.waiters;
    if (!first) return;

    this.waiters.delete(first);
    first();
  }

  /** Waits until `test` passes, checking it at each `wake`. Returns false after the timeout. */
  async within(timeout: number, test: () => boolean): Promise<boolean> {
    const wait = new Wait(timeout);
    while (!test() && !wait.ended) await wait.on(this).catch(() => {});
    wait.dispose();
    return test();
  }
}

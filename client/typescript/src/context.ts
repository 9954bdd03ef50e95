import { AsyncResource } from "node:async_hooks";

/**
 * The values that all instances of AsyncLocalStorage have when it is created. Sockets and timers inherit those of the
 * call that happens to make them, so the program's callbacks must never run in their context.
 */
export class Context {
  readonly #resource = new AsyncResource("waxwing");

  /** Returns a context with the same values. An `enterWith` in it does not reach this one. */
  copy(): Context {
    return this.run(() => new Context());
  }

  run<T>(action: () => T): T {
    return this.#resource.runInAsyncScope(action);
  }
}

const atImport = new Context();

/** Runs work that belongs to the whole client, and so must neither see nor retain the values of one caller. */
export function outsideOfCalls<T>(action: () => T): T {
  return atImport.copy().run(action);
}

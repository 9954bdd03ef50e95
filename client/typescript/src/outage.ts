import { failure, WaxwingError } from "./errors.js";

const remindMs = 300_000;

/** Reports failed attempts to connect: one warning, rare reminders, and a last one at the end. */
export class Outage {
  readonly #warn: (warning: WaxwingError) => void;
  #warnedAt: number | undefined;
  #warnedOfRefusal = false;

  constructor(warn: (warning: WaxwingError) => void) {
    this.#warn = warn;
  }

  /** A refusal, as after a change of certificates, needs a person. So the first one waits for no reminder. */
  lasts(problem: WaxwingError, isRefusal: boolean): void {
    const isNews = isRefusal && !this.#warnedOfRefusal;
    if (!isNews && this.#warnedAt !== undefined && performance.now() - this.#warnedAt < remindMs) return;

    this.#warn(failure("cannot connect", problem));
    this.#warnedAt = performance.now();
    this.#warnedOfRefusal ||= isRefusal;
  }

  end(server: string): void {
    if (this.#warnedAt !== undefined) this.#warn(new WaxwingError("connection", `connected again, to ${server}`));
    this.#warnedAt = undefined;
    this.#warnedOfRefusal = false;
  }
}

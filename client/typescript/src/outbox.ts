import { writeSync } from "node:fs";
import { WaxwingError } from "./errors.js";
import { Condition } from "./wait.js";

const recordOverhead = 400; // about what the objects and the promise of a record take

/** Publishes without an outcome, of all clients of this thread. */
let unsent = 0;
let watchesExit = false;

function reportUnsent(): void {
  if (unsent === 0) return;
  writeSync(
    2,
    `waxwing: exit with ${unsent} unacknowledged publishes, which may be lost; await client.close() first\n`,
  );
}

/** Counts the publishes that have no outcome yet, and limits their memory. */
export class Outbox {
  readonly changed = new Condition();
  count = 0;
  #bytes = 0;
  readonly #most: number;

  constructor(most: number) {
    this.#most = most;
  }

  get crowded(): boolean {
    return this.#bytes > this.#most / 2;
  }

  add(bytes: number): void {
    if (this.count > 0 && this.#bytes + bytes + recordOverhead > this.#most) {
      const text = `${this.count} publishes wait for the broker; await client.drain() in between, or raise bufferBytes`;
      throw new WaxwingError("buffer_full", text);
    }
    if (!watchesExit) process.once("exit", reportUnsent);
    watchesExit = true;
    this.#bytes += bytes + recordOverhead;
    this.count++;
    unsent++;
  }

  remove(bytes: number): void {
    const crowded = this.crowded;
    this.#bytes -= bytes + recordOverhead;
    unsent--;
    if (--this.count === 0 || crowded !== this.crowded) this.changed.wake();
  }
}

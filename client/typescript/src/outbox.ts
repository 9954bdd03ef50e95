import { writeSync } from "node:fs";
import { WaxwingError } from "./errors.js";
import { Condition } from "./wait.js";

const recordOverhead = 400; // the approximate bytes of a record's objects and promise

/** The number of publishes without an outcome, in all clients of this thread. */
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
  readonly #bytesMax: number;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get overHalfFull(): boolean {
    return this.#bytes > this.#bytesMax / 2;
  }

  add(bytes: number): void {
    // An empty outbox takes any record, so that a record above the limit can still be published.
    if (this.count > 0 && this.#bytes + bytes + recordOverhead > this.#bytesMax) {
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
    const wasOverHalfFull = this.overHalfFull;
    this.#bytes -= bytes + recordOverhead;
    unsent--;
    this.count--;

    // Client.close waits for an empty outbox, and Client.drain for one that is at most half full.
    if (this.count === 0 || wasOverHalfFull !== this.overHalfFull) this.changed.wake();
  }
}

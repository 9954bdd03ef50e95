import { writeSync } from "node:fs";
import { WaxwingError } from "./errors.js";
import { Condition } from "./wait.js";

const recordOverhead = 400; // the approximate bytes of a record's objects and promise
const refusedBuffersMax = 3; // how many times bufferBytes may wait for full queues, besides other records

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
  /** Lists the topics whose records the broker refuses for now, with the number and the size of those records. */
  refusedTopics: () => { name: string; count: number; bytes: number }[] = () => [];
  #bytes = 0;
  readonly #bytesMax: number;

  constructor(bytesMax: number) {
    this.#bytesMax = bytesMax;
  }

  get overHalfFull(): boolean {
    return this.#bytes > this.#bytesMax / 2;
  }

  /** Counts a publish, or throws if there is no room. `topic` is missing if there may be several. */
  add(bytes: number, topic?: string): void {
    if (!this.#fits(this.#bytes, bytes) && !this.#fits(this.#bytes - this.#refusedBytes(topic), bytes)) {
      const text = `${this.count} publishes wait for the broker; await client.drain() in between, or raise bufferBytes`;
      throw new WaxwingError("buffer_full", text);
    }

    if (!watchesExit) process.once("exit", reportUnsent);
    watchesExit = true;

    this.#bytes += bytes + recordOverhead;
    this.count++;
    unsent++;
  }

  /** An empty outbox takes any record, so that a record above the limit can still be published. */
  #fits(used: number, bytes: number): boolean {
    return used === 0 || used + bytes + recordOverhead <= this.#bytesMax;
  }

  /** The memory of the records that wait for full queues other than `topic`. They must not block that topic. */
  #refusedBytes(topic: string | undefined): number {
    let refused = 0;
    for (const { name, count, bytes } of this.refusedTopics()) {
      if (name !== topic) refused += bytes + count * recordOverhead;
    }
    return Math.min(refused, refusedBuffersMax * this.#bytesMax);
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

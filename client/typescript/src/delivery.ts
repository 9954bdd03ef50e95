import type { RecordFields, Run } from "./decode.js";
import type { WaxwingError } from "./errors.js";
import { Message } from "./record.js";

/** A record that a group has leased to this member. */
export class Delivery extends Message {
  /** The number of this delivery, from 1. Postponed deliveries do not count. */
  readonly attempt: number;
  /** How often the record was postponed. */
  readonly postponed: number;
  /** @internal */
  readonly partitionId: number;
  /** @internal The program has taken the signal, and so may stop early. */
  isWatched = false;
  #controller: AbortController | undefined;

  /** @internal */
  constructor(record: RecordFields, run: Run, index: number) {
    super(record, run, index);
    this.partitionId = run.partitionId;
    this.postponed = run.postponed;
    this.attempt = run.attempt - this.postponed;
  }

  /** @internal The broker's number of this delivery. */
  get number(): number {
    return this.attempt + this.postponed;
  }

  /** Aborts when the work should end. Its reason has the code `lease_lost`, `handler_timeout` or `closed`. */
  get signal(): AbortSignal {
    this.isWatched = true;
    this.#controller ??= new AbortController();
    return this.#controller.signal;
  }

  /** @internal */
  abort(reason: WaxwingError): void {
    this.#controller ??= new AbortController();
    this.#controller.abort(reason);
  }
}

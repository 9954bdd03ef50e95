import type { Delivery } from "./delivery.js";
import { WaxwingError } from "./errors.js";

export const Op = { ack: 1, nack: 2, reject: 3, extend: 4, release: 5, postpone: 6 } as const;

/** Gets the broker's answer for one record. It is called once, and an error has an outcome. */
export type Confirm = (error?: WaxwingError) => void;

export interface Details {
  reason?: string;
  /** Milliseconds until the next delivery. */
  delay?: number | undefined;
  confirm?: Confirm;
}

export interface Settlement {
  op: number;
  first: Delivery;
  partitionId: number;
  /** It covers `count` consecutive records from this offset. */
  offset: number;
  count: number;
  /** The broker's number of their delivery. */
  number: number;
  delay: number | undefined;
  reason: string;
  /** One for each record if the program waits for the answer, and otherwise none. */
  confirms: Confirm[];
  /** It was sent before and got no answer, so it may have counted already. */
  repeated: boolean;
}

/** Returns a settlement as an item of SETTLE. */
export function fieldsOf({ op, partitionId, offset, count, number, delay, reason }: Settlement): unknown[] {
  return [op, partitionId, offset, count, number, delay !== undefined, delay ?? 0, shorten(reason)];
}

/** Cuts the middle out of an error of more than 512 bytes. Some traces name the error in their last line. */
function shorten(reason: string): string {
  if (Buffer.byteLength(reason) <= 512) return reason;

  // A character that is cut in two becomes U+FFFD.
  const encoded = Buffer.from(reason);
  const start = encoded.toString("utf8", 0, 128).replace(/\uFFFD$/, "");
  const end = encoded.toString("utf8", encoded.length - 381).replace(/^\uFFFD+/, "");
  return `${start}…${end}`;
}

const framesMax = 4;
const frameItemsMax = 1000;
const frameRecordsMax = 10_000;

/** The settlements of a member that have no answer yet. Acknowledgements of consecutive records become one. */
export class Settlements {
  #waiting: Settlement[] = [];
  readonly #sent = new Set<Settlement[]>();

  get empty(): boolean {
    return this.#waiting.length + this.#sent.size === 0;
  }

  /** No frame can be sent and an extension is already waiting, so more extensions would only pile up. */
  get congested(): boolean {
    return this.#sent.size === framesMax && this.#waiting.some((item) => item.op === Op.extend);
  }

  add(op: number, first: Delivery, { reason = "", delay, confirm }: Details = {}): void {
    const { partitionId, offset, number } = first;
    const last = this.#waiting.at(-1);
    if (last && op === Op.ack) {
      const follows = last.partitionId === partitionId && last.offset + last.count === offset;
      const sameKind = last.op === op && last.number === number;
      if (follows && sameKind && last.count < frameRecordsMax) {
        last.count++;
        if (confirm) last.confirms.push(confirm);
        return;
      }
    }

    const confirms = confirm ? [confirm] : [];
    this.#waiting.push({ op, first, partitionId, offset, count: 1, number, delay, reason, confirms, repeated: false });
  }

  /** Takes the items of the next frame, if one may be sent. */
  next(): Settlement[] | undefined {
    if (this.#waiting.length === 0 || this.#sent.size === framesMax) return undefined;

    let records = 0;
    const end = this.#waiting.findIndex(({ count }, i) => {
      records += count;
      return i === frameItemsMax || records > frameRecordsMax;
    });

    const items = this.#waiting.splice(0, end < 0 ? Infinity : end);
    this.#sent.add(items);
    return items;
  }

  inFlight(items: Settlement[]): boolean {
    return this.#sent.has(items);
  }

  answered(items: Settlement[]): void {
    this.#sent.delete(items);
  }

  /**
   * Queues the unanswered settlements again, without extensions. Settling twice is harmless. But a release that was
   * sent is not repeated: the record may come again with the same number, and the release would hit that delivery.
   */
  sendAgain(): void {
    for (const item of [...this.#sent].flat()) item.repeated = true;
    this.#waiting = this.#final();
    this.#sent.clear();
  }

  /** Gives up all settlements. Returns whether an outcome is lost that no caller learns of. */
  clear(error: WaxwingError): boolean {
    this.sendAgain();
    const items = this.#waiting.splice(0);
    for (const item of items) refuse(item, error);
    return items.some((item) => isOutcome(item) && item.confirms.length === 0);
  }

  /** A record that is still held when the member leaves uses up an attempt, which a released one must not. */
  dropReleases(): void {
    this.#waiting = this.#waiting.filter((item) => item.op !== Op.release);
  }

  /** Lists the records whose settlement the broker has not confirmed, so the member still holds them. */
  held(): number[][] {
    return this.#final().flatMap(({ partitionId, offset, count, number }) =>
      Array.from({ length: count }, (_, i) => [partitionId, offset + i, number]),
    );
  }

  /** Returns the sent and waiting settlements that are the outcome of a delivery, and the waiting releases. */
  #final(): Settlement[] {
    const sent = [...this.#sent].flat().filter(isOutcome);
    return [...sent, ...this.#waiting.filter((item) => item.op !== Op.extend)];
  }
}

function isOutcome({ op }: Settlement): boolean {
  return op !== Op.extend && op !== Op.release;
}

/** Fails the calls that wait for a settlement: all of them, or the given ones. */
export function refuse(item: Settlement, { code, message }: WaxwingError, confirms = item.confirms): void {
  // After the error `limit`, the broker may have accepted a part of the frame.
  const outcome = item.repeated || code === "limit" ? "unknown" : "rejected";
  for (const confirm of confirms) confirm(new WaxwingError(code, message, { outcome }));
}

import type { Delivery } from "./consumer.js";

export const Op = { ack: 1, nack: 2, reject: 3, extend: 4 } as const;

export interface Settlement {
  first: Delivery;
  // biome-ignore format: a table
  fields: [
    op: number, id: number, offset: number, count: number, attempt: number, hasDelay: boolean, delay: number,
    reason: string,
  ];
}

/** Indexes into the fields of a settlement. */
const Field = { op: 0, id: 1, offset: 2, count: 3, attempt: 4 } as const;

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
    return this.#sent.size === framesMax && this.#waiting.some((item) => item.fields[Field.op] === Op.extend);
  }

  add(op: number, first: Delivery, reason = "", delay?: number): void {
    const { partitionId, offset, attempt } = first;
    const last = this.#waiting.at(-1)?.fields;
    if (last && op === Op.ack) {
      const follows = last[Field.id] === partitionId && last[Field.offset] + last[Field.count] === offset;
      const sameKind = last[Field.op] === op && last[Field.attempt] === attempt;
      if (follows && sameKind && last[Field.count] < frameRecordsMax) {
        last[Field.count]++;
        return;
      }
    }

    this.#waiting.push({
      first,
      fields: [op, partitionId, offset, 1, attempt, delay !== undefined, delay ?? 0, reason],
    });
  }

  /** Takes the items of the next frame, if one may be sent. */
  next(): Settlement[] | undefined {
    if (this.#waiting.length === 0 || this.#sent.size === framesMax) return undefined;

    let records = 0;
    const end = this.#waiting.findIndex(({ fields }, i) => {
      records += fields[Field.count];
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

  /** Queues the unanswered settlements again, without the extensions. Settling twice is harmless. */
  sendAgain(): void {
    this.#waiting = this.#final();
    this.#sent.clear();
  }

  clear(): void {
    this.#waiting = [];
    this.#sent.clear();
  }

  /** Lists the records whose settlement the broker has not confirmed, so the member still holds them. */
  held(): number[][] {
    return this.#final().flatMap(({ fields: [, id, offset, length, attempt] }) =>
      Array.from({ length }, (_, i) => [id, offset + i, attempt]),
    );
  }

  /** Returns the sent and waiting settlements that end a delivery. */
  #final(): Settlement[] {
    return [...this.#sent, this.#waiting].flat().filter((item) => item.fields[Field.op] !== Op.extend);
  }
}

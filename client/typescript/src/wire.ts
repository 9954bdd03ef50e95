// The frames of PROTOCOL.md. A type lists the fields after the kind and the request ID, as far as they are used.
import { Decoder, Encoder } from "@msgpack/msgpack";
import { brokerError, type WaxwingError } from "./errors.js";

// biome-ignore format: a table
export const Kind = {
  hello: 1, refused: 3, error: 4, event: 5, ping: 6, pong: 7, publish: 16, schedule: 20, scheduleList: 22,
  subscribe: 24, credit: 27, unsubscribe: 28, scheduleCancel: 29, records: 30, topicPurge: 31, topicCreate: 32,
  topicGet: 33, topicList: 34, topicAlter: 35, topicDelete: 36, groupCreate: 40, groupGet: 41, groupList: 42,
  groupPause: 43, groupDelete: 44, groupAlter: 47, respond: 59, request: 60, call: 62, answer: 63, demand: 87,
  consume: 88, leased: 89, settle: 90, deadList: 92, deadSettle: 94, fence: 149, members: 163, topicResolve: 184,
  plainPublish: 206,
} as const;

// biome-ignore format: a table
export const EventType = {
  closing: 2, subClosed: 4, gap: 5, recreated: 6, assigned: 8, denied: 9, limited: 10, throttled: 11, recall: 12,
  extended: 13,
} as const;

/** As the field `after` of a request, it asks for an answer that shows every acknowledged change. */
export const linearizable = Number.MAX_SAFE_INTEGER;

export type Request = [kind: number, ...fields: unknown[]];
export type Limits = [frame: number, batch: number, record: number, batchRecords: number, window: number];
export type Fence = [old: string, replacement: string];
// biome-ignore format: a table
export type Welcome = [
  version: number, node: string, cluster: string, leader: string, broker: string, identity: string, resumed: boolean,
  expires: number, policy: number, limits: Limits, features: string[], realm: string, cell: string, topic?: unknown,
  replacedBy?: string, fences?: Fence[],
];
// biome-ignore format: a table
export type ErrorFields = [
  code: number, outcome: number, text: string, incident: string, rule: string, line: number, policy: number,
  part?: number, next?: number, retry?: boolean,
];
// biome-ignore format: a table
export type Event = [
  type: number, sub: number, topic: string, partition: number, value: number, code: number, text: string,
  retry?: boolean,
];
export type Stored = [incarnation: number, offset: number, time: number, duplicate: boolean];
export type Published = [applied: number, batches: Stored[], errors: ErrorFields[]];
export type Resolved = [applied: number, topics: [[incarnation: number, partitions: number]]];
// biome-ignore format: a table
export type Origin = [
  topic: string, partition: number, offset: number, time: number, publisher: string, spki: Uint8Array, reason: string,
  count: number,
];
// biome-ignore format: a table
export type Run = [
  topic: string, partition: number, incarnation: number, id: number, offset: number, count: number, attempt: number,
  time: number, publisher: string, spki: Uint8Array, policy: number, origin: Origin[], records: Uint8Array,
  postponed?: number,
];
// biome-ignore format: a table
export type RecordFields = [
  key: Uint8Array | null, headers: (string | Uint8Array | null)[] | null, body: Uint8Array | null, ttl: number | null,
  eventTime?: number | null,
];

const encoder = new Encoder({ ignoreUndefined: true });
/** @internal It is left out of the declarations, because its type depends on the types of a browser. */
export const decoder = new Decoder();

/** Encodes a value behind `room` bytes that the caller fills. */
export function encode(value: unknown, room = 0): Buffer {
  const shared = encoder.encodeSharedRef(value);
  const bytes = Buffer.allocUnsafe(room + shared.length);
  bytes.set(shared, room);
  return bytes;
}

export function errorOf([code, outcome, text, , , , , , next, retry]: ErrorFields): WaxwingError {
  const conflict = 15;
  return brokerError(code, text, {
    outcome: outcome === 2 ? "unknown" : "rejected",
    nextOffset: code === conflict ? next : undefined,
    transient: retry,
  });
}

export function errorOfEvent([, , , , , code, text, retry]: Event): WaxwingError {
  return brokerError(code, text, { transient: retry });
}

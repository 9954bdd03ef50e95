// The numbers of PROTOCOL.md, and the encoder. decode.ts reads what the broker sends.
import { Encoder } from "@msgpack/msgpack";

// biome-ignore format: a table
export const Kind = {
  hello: 1, welcome: 2, refused: 3, error: 4, event: 5, ping: 6, pong: 7, publish: 16, published: 17, schedule: 20,
  scheduled: 21, scheduleList: 22, subscribe: 24, subscribed: 25, credit: 27, unsubscribe: 28, scheduleCancel: 29,
  records: 30, topicPurge: 31, topicCreate: 32, topicGet: 33, topicList: 34, topicAlter: 35, topicDelete: 36,
  groupCreate: 40, groupGet: 41, groupList: 42, groupPause: 43, groupDelete: 44, groupAlter: 47, respond: 59,
  request: 60, reply: 61, call: 62, answer: 63, demand: 87, consume: 88, leased: 89, settle: 90, settled: 91,
  deadList: 92, deadSettle: 94, fence: 149, members: 163, topicResolve: 184, topicsResolved: 185, plainPublish: 206,
  plainPublished: 207,
} as const;

// biome-ignore format: a table
export const EventType = {
  closing: 2, subClosed: 4, gap: 5, recreated: 6, assigned: 8, denied: 9, limited: 10, throttled: 11, recall: 12,
  extended: 13,
} as const;

/** As the field `after` of a request, it asks for an answer that shows every acknowledged change. */
export const linearizable = Number.MAX_SAFE_INTEGER;

export type Request = [kind: number, ...fields: unknown[]];

const encoder = new Encoder({ ignoreUndefined: true });

/** Encodes a value behind `room` bytes that the caller fills. */
export function encode(value: unknown, room = 0): Buffer {
  const shared = encoder.encodeSharedRef(value);
  const bytes = Buffer.allocUnsafe(room + shared.length);
  bytes.set(shared, room);
  return bytes;
}

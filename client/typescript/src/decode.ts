// Turns the arrays that the broker sends into named fields. No other file knows the position of a received field.
//
// Each function follows one table of PROTOCOL.md, and leaves out the fields that the client does not use. They are
// object literals, and not one loop over lists of names, so that V8 builds each object in one step.
import { Decoder } from "@msgpack/msgpack";
import { decompress } from "./compression.js";
import { brokerError, type WaxwingError } from "./errors.js";
import { Kind } from "./wire.js";

/** The elements of an array. For a frame, they begin after the kind and the request ID. */
type Fields = unknown[];

const decoder = new Decoder();

/** Decodes a frame without its length. `id` names the request that it answers, or is 0. */
export function decodeFrame(bytes: Uint8Array): { id: number; frame: Frame } {
  const [kind, id, ...fields] = decoder.decode(bytes) as [number, number, ...Fields];
  const decode = Object.hasOwn(frames, kind) ? frames[kind as keyof typeof frames] : other;
  return { id, frame: decode(fields) };
}

export function decodeRecord(bytes: Uint8Array): RecordFields {
  return record(decoder.decode(bytes) as Fields);
}

/** Decodes records that follow each other, as in a run. */
export function decodeRecords(bytes: Uint8Array): RecordFields[] {
  const records = [];
  for (const fields of decoder.decodeMulti(decompress(bytes))) records.push(record(fields as Fields));
  return records;
}

/** Any frame of the broker. Its `kind` says which one it is. */
export type Frame = ReturnType<(typeof frames)[keyof typeof frames]> | Other;

const frames = {
  [Kind.welcome]: welcome,
  [Kind.refused]: refused,
  [Kind.error]: error,
  [Kind.event]: event,
  [Kind.ping]: ping,
  [Kind.members]: members,
  [Kind.fence]: fence,
  [Kind.topicsResolved]: topicsResolved,
  [Kind.published]: published,
  [Kind.plainPublished]: plainPublished,
  [Kind.scheduled]: scheduled,
  [Kind.subscribed]: subscribed,
  [Kind.records]: records,
  [Kind.leased]: leased,
  [Kind.settled]: settled,
  [Kind.call]: call,
  [Kind.reply]: reply,
};

/** A frame of any other kind. `keys` has a meaning only in the answer to a management request. */
export type Other = ReturnType<typeof other>;
function other(fields: Fields) {
  return { kind: "other" as const, keys: fields[0] as Record<string, unknown> };
}

function list<T>(value: unknown, item: (fields: Fields) => T): T[] {
  return (value as Fields[]).map(item);
}

// The connection.

export type Welcome = ReturnType<typeof welcome>;
function welcome(fields: Fields) {
  return {
    kind: Kind.welcome,
    cluster: fields[2] as string,
    identity: fields[5] as string,
    resumed: fields[6] as boolean,
    limits: limits(fields[9] as Fields),
    features: fields[10] as string[],
    replacedBy: fields[14] as string | undefined,
    fences: list(fields[15] ?? [], fence),
  };
}

export type Limits = ReturnType<typeof limits>;
function limits(fields: Fields) {
  return {
    frameBytes: fields[0] as number,
    batchBytes: fields[1] as number,
    recordBytes: fields[2] as number,
    batchRecords: fields[3] as number,
    windowBytes: fields[4] as number,
  };
}

export type Refused = ReturnType<typeof refused>;
function refused(fields: Fields) {
  return {
    kind: Kind.refused,
    code: fields[0] as number,
    text: fields[1] as string,
    retry: fields[3] as boolean | undefined,
  };
}

export type ErrorFields = ReturnType<typeof error>;
function error(fields: Fields) {
  return {
    kind: Kind.error,
    code: fields[0] as number,
    outcome: fields[1] as number,
    text: fields[2] as string,
    part: (fields[7] ?? 0) as number,
    next: fields[8] as number | undefined,
    retry: fields[9] as boolean | undefined,
    refused: list(fields[10] ?? [], refusedRecords),
  };
}

function refusedRecords(fields: Fields) {
  return {
    code: fields[0] as number,
    text: fields[1] as string,
    positions: fields[2] as Uint8Array,
  };
}

export type Event = ReturnType<typeof event>;
function event(fields: Fields) {
  return {
    kind: Kind.event,
    type: fields[0] as number,
    sub: fields[1] as number,
    topic: fields[2] as string,
    partition: fields[3] as number,
    value: fields[4] as number,
    code: fields[5] as number,
    text: fields[6] as string,
    retry: fields[7] as boolean | undefined,
  };
}

function ping(fields: Fields) {
  return {
    kind: Kind.ping,
    payload: fields[0],
  };
}

export type Members = ReturnType<typeof members>;
function members(fields: Fields) {
  return {
    kind: Kind.members,
    cluster: fields[0] as string,
    addresses: fields[1] as string[],
  };
}

export type Fence = ReturnType<typeof fence>;
function fence(fields: Fields) {
  return {
    kind: Kind.fence,
    old: fields[0] as string,
    replacement: fields[1] as string,
    /** All fields, because the client must present the signed statement unchanged. */
    statement: fields,
  };
}

// Publishing.

export type TopicsResolved = ReturnType<typeof topicsResolved>;
function topicsResolved(fields: Fields) {
  return {
    kind: Kind.topicsResolved,
    topics: list(fields[1], resolvedTopic),
  };
}

export type ResolvedTopic = ReturnType<typeof resolvedTopic>;
function resolvedTopic(fields: Fields) {
  return {
    incarnation: fields[0] as number,
    partitions: fields[1] as number,
  };
}

export type Published = ReturnType<typeof published>;
function published(fields: Fields) {
  return {
    kind: Kind.published,
    batches: list(fields[1], publishedBatch),
    errors: list(fields[2], error),
  };
}

export type PublishedBatch = ReturnType<typeof publishedBatch>;
function publishedBatch(fields: Fields) {
  return {
    offset: fields[1] as number,
    timestamp: fields[2] as number,
    duplicate: fields[3] as boolean,
  };
}

export type PlainPublished = ReturnType<typeof plainPublished>;
function plainPublished(fields: Fields) {
  return {
    kind: Kind.plainPublished,
    duplicate: fields[1] as boolean,
    timestamp: fields[2] as number,
    memo: fields[3] as number,
    offsets: fields[4] as number[],
  };
}

export type ScheduledFields = ReturnType<typeof scheduled>;
function scheduled(fields: Fields) {
  return {
    kind: Kind.scheduled,
    id: fields[0] as number,
    due: fields[1] as number,
    duplicate: fields[2] as boolean,
  };
}

// Subscriptions and groups.

export type Subscribed = ReturnType<typeof subscribed>;
function subscribed(fields: Fields) {
  return {
    kind: Kind.subscribed,
    assignments: list(fields[1], assignment),
  };
}

function assignment(fields: Fields) {
  return {
    ...position(fields),
    end: (fields[4] ?? 0) as number,
  };
}

export type Position = ReturnType<typeof position>;
function position(fields: Fields) {
  return {
    topic: fields[0] as string,
    partition: fields[1] as number,
    incarnation: fields[2] as number,
    next: fields[3] as number,
  };
}

function records(fields: Fields) {
  return {
    kind: Kind.records,
    sub: fields[0] as number,
    bytes: fields[1] as number,
    records: fields[2] as number,
    runs: list(fields[3], run),
    positions: list(fields[4], position),
  };
}

function leased(fields: Fields) {
  return {
    kind: Kind.leased,
    sub: fields[0] as number,
    resets: fields[1] as number,
    ackWait: fields[2] as number,
    runs: list(fields[3], run),
  };
}

export type Settled = ReturnType<typeof settled>;
function settled(fields: Fields) {
  return {
    kind: Kind.settled,
    stale: fields[1] as number[],
  };
}

export type Run = ReturnType<typeof run>;
function run(fields: Fields) {
  return {
    topic: fields[0] as string,
    partition: fields[1] as number,
    incarnation: fields[2] as number,
    partitionId: fields[3] as number,
    offset: fields[4] as number,
    count: fields[5] as number,
    attempt: fields[6] as number,
    timestamp: fields[7] as number,
    publisher: fields[8] as string,
    origin: list(fields[11], origin).at(0),
    /** They stay encoded, so that records that wait for the program take just their bytes. */
    records: fields[12] as Uint8Array,
    postponed: (fields[13] ?? 0) as number,
  };
}

function origin(fields: Fields) {
  return {
    topic: fields[0] as string,
    partition: fields[1] as number,
    offset: fields[2] as number,
    timestamp: fields[3] as number,
    publisher: fields[4] as string,
    reason: fields[6] as string,
    attempts: fields[7] as number,
  };
}

export type RecordFields = ReturnType<typeof record>;
function record(fields: Fields) {
  return {
    key: fields[0] as Uint8Array | null,
    /** Names and values alternate. */
    headers: fields[1] as (string | Uint8Array | null)[] | null,
    body: fields[2] as Uint8Array | null,
    ttl: fields[3] as number | null,
    eventTime: (fields[4] ?? null) as number | null,
  };
}

// Request and reply.

function call(fields: Fields) {
  return {
    kind: Kind.call,
    sub: fields[0] as number,
    id: fields[1] as number,
    topic: fields[2] as string,
    timeout: fields[3] as number,
    publisher: fields[4] as string,
    record: fields[7] as Uint8Array,
  };
}

export type ReplyFields = ReturnType<typeof reply>;
function reply(fields: Fields) {
  return {
    kind: Kind.reply,
    responder: fields[0] as string,
    failed: fields[3] as boolean,
    text: fields[4] as string,
    record: fields[5] as Uint8Array,
  };
}

/** Returns the error with which a request has ended. */
export function errorOf({ code, outcome, text, next, retry, refused }: ErrorFields): WaxwingError {
  const conflict = 15;
  return brokerError(code, text, {
    outcome: outcome === 2 ? "unknown" : "rejected",
    nextOffset: code === conflict ? next : undefined,
    transient: retry,
    refused: refused.map(({ code, text, positions }) => ({ reason: brokerError(code, text, {}), positions })),
  });
}

/** Returns the error with which the broker has refused or ended a connection or a stream. */
export function refusalOf({ code, text, retry }: Refused | Event): WaxwingError {
  return brokerError(code, text, { transient: retry });
}

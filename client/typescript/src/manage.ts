import type { Link } from "./link.js";
import { type Bytes, bytesOf } from "./record.js";
import { type Start, startOf } from "./subscription.js";
import type { CallOptions } from "./wait.js";
import { Kind, linearizable } from "./wire.js";

/** Durations are milliseconds. 0 is the default, which for a limit means none. */
export interface TopicSettings {
  partitions: number;
  maxAge: number;
  /** For each partition, like `maxRecords`. */
  maxBytes: number;
  maxRecords: number;
  maxMessageBytes: number;
  maxEventAhead: number;
  /** Keep only the latest record of each key. */
  compact: boolean;
  minAge: number;
  tombstoneAge: number;
  compactWithin: number;
  /** Delete the records that all groups have settled. */
  queue: boolean;
  appendTime: boolean;
  /** Move old records to the archive's bucket, where readers still get them. */
  tiered: boolean;
  /** Records move at this age. Default: when a disk is half full. */
  localAge: number;
}

export interface TopicInfo extends TopicSettings {
  name: string;
  createdBy: string;
  records: number;
  bytes: number;
  /** The size of the records that are only in the bucket. It is not part of `bytes`. */
  tieredBytes: number;
  /** The first readable offset of each partition, and the one that the next record gets. */
  offsets: { partition: number; low: number; next: number }[];
}

/** Durations are milliseconds. 0 is the default, which for a limit means none. */
export interface GroupSettings {
  /** Names or patterns. */
  topics: string[];
  /** How long a lease lasts. Default: 30,000. */
  ackWait: number;
  /** Deliveries before a record is dead. */
  maxDeliver: number;
  /** The delays before delivery 2, 3 and so on. Default: 1 s, 5 s, 30 s, and then 60 s. */
  backoff: number[];
  maxInFlight: number;
  /** With `key`, only one record of a key is leased at a time. */
  order: "none" | "key";
  /** The topic for copies of dead records. Without one they are parked. */
  deadLetter: string;
}

export interface GroupInfo extends GroupSettings {
  name: string;
  createdBy: string;
  paused: boolean;
  positions: { topic: string; partition: number; ackFloor: number; end: number; pending: number; parked: number }[];
  lag: { records: number; seconds: number; dead: number };
  members: { count: number; inFlight: number };
  retries: { count: number; list: { topic: string; partition: number; offset: number; reason: string }[] };
}

export interface CreateOptions extends CallOptions {
  /** If it exists with other settings, return it as it is. Default: fail with `exists`. */
  ifMissing?: boolean | undefined;
}

export interface CreateGroupOptions extends CreateOptions, Partial<GroupSettings> {
  topics: string[];
  /** Default: `earliest`. */
  from?: Start | undefined;
  /** Deliver only the records that have all these headers. */
  filterHeaders?: Readonly<Record<string, Bytes>> | undefined;
}

// The broker leaves out zero values. These are the shapes of its answers; a list shows the shape of its items.
// biome-ignore format: a table
const topicShape: TopicInfo = {
  name: "", createdBy: "", partitions: 0, maxAge: 0, maxBytes: 0, maxRecords: 0, maxMessageBytes: 0, maxEventAhead: 0,
  compact: false, minAge: 0, tombstoneAge: 0, compactWithin: 0, queue: false, appendTime: false, records: 0, bytes: 0,
  tiered: false, localAge: 0, tieredBytes: 0, offsets: [{ partition: 0, low: 0, next: 0 }],
};
// biome-ignore format: a table
const groupShape: GroupInfo = {
  name: "", createdBy: "", paused: false, topics: [""], ackWait: 0, maxDeliver: 0, backoff: [0], maxInFlight: 0,
  order: "none", deadLetter: "", positions: [{ topic: "", partition: 0, ackFloor: 0, end: 0, pending: 0, parked: 0 }],
  lag: { records: 0, seconds: 0, dead: 0 }, members: { count: 0, inFlight: 0 },
  retries: { count: 0, list: [{ topic: "", partition: 0, offset: 0, reason: "" }] },
};

function snake(name: string): string {
  return name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}

function specOf(settings: object): object {
  return Object.fromEntries(Object.entries(settings).map(([name, value]) => [snake(name), value]));
}

/** Converts an answer to the given shape: keys get their camel case names, and missing values their defaults. */
function fill(shape: unknown, value: unknown): unknown {
  if (Array.isArray(shape)) return ((value ?? []) as unknown[]).map((item) => fill(shape[0], item));
  if (typeof shape !== "object" || shape === null) return value ?? shape;
  const map = (value ?? {}) as Record<string, unknown>;
  return Object.fromEntries(Object.entries(shape).map(([name, inner]) => [name, fill(inner, map[snake(name)])]));
}

function manage<T>(link: Link, what: string, options: CallOptions, shape: T, kind: number, keys: object): Promise<T> {
  const write = kind === Kind.topicCreate || kind === Kind.groupCreate;
  return link.run(what, write, options, async (wait) => {
    const [answer] = await link.ask<[{ info: unknown }]>(wait, [kind, keys]);
    return fill(shape, answer.info) as T;
  });
}

export class Topics {
  readonly #link: Link;

  /** @internal */
  constructor(link: Link) {
    this.#link = link;
  }

  /** Repeating it with the same settings succeeds. */
  create(name: string, options: CreateOptions & Partial<TopicSettings> = {}): Promise<TopicInfo> {
    const { signal, timeout, ifMissing, ...settings } = options;
    const keys = { name, spec: specOf(settings), if_not_exists: ifMissing };
    return manage(this.#link, `create topic ${name}`, { signal, timeout }, topicShape, Kind.topicCreate, keys);
  }

  describe(name: string, options: CallOptions = {}): Promise<TopicInfo> {
    const keys = { name, after: linearizable };
    return manage(this.#link, `describe topic ${name}`, options, topicShape, Kind.topicGet, keys);
  }
}

export class Groups {
  readonly #link: Link;

  /** @internal */
  constructor(link: Link) {
    this.#link = link;
  }

  /** Repeating it with the same settings succeeds. */
  async create(name: string, options: CreateGroupOptions): Promise<GroupInfo> {
    const { signal, timeout, ifMissing, from = "earliest", filterHeaders = {}, ...settings } = options;
    const filters = Object.entries(filterHeaders).map(([name, value]) =>
      value === null ? { name, nil: true } : { name, value: bytesOf(`header ${name}`, value) },
    );
    const [start, value] = startOf(from);
    const keys = { name, spec: specOf({ ...settings, filterHeaders: filters }), start, value };

    try {
      return await manage(this.#link, `create group ${name}`, { signal, timeout }, groupShape, Kind.groupCreate, keys);
    } catch (error) {
      // Unlike TOPIC_CREATE, GROUP_CREATE has no key `if_not_exists`.
      if (ifMissing && (error as { code: string }).code === "exists") return this.describe(name, { signal, timeout });
      throw error;
    }
  }

  describe(name: string, options: CallOptions = {}): Promise<GroupInfo> {
    const keys = { name, after: linearizable };
    return manage(this.#link, `describe group ${name}`, options, groupShape, Kind.groupGet, keys);
  }
}

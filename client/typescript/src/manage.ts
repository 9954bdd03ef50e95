import { type DeadRecord, type DeadRecords, type ListDeadOptions, listDead, settleDead } from "./dead.js";
import { checkDeclaredGroup, checkDeclaredTopic, type GroupKind } from "./declared.js";
import { checkInteger, type WaxwingError } from "./errors.js";
import { fill, type Keys, keysOf, manage, pages, snake } from "./keys.js";
import type { Link } from "./link.js";
import { type Bytes, bytesOf } from "./record.js";
import { type Start, startOf } from "./subscription.js";
import { type CallOptions, callOptions, checkOptions } from "./wait.js";
import { Kind } from "./wire.js";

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
  /** Refuse a removal, a purge and a shorter retention. Only `waxwing topic unprotect` turns it off. */
  protected: boolean;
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
  /** Topics or patterns whose records are delivered first, the most urgent first. Other topics come last. */
  ranks: string[];
}

export interface GroupInfo extends GroupSettings {
  name: string;
  createdBy: string;
  paused: boolean;
  positions: { topic: string; partition: number; ackFloor: number; end: number; pending: number; parked: number }[];
  lag: {
    records: number;
    seconds: number;
    dead: number;
    /** The counts may be too low: you may not see all topics of the group, or there are too many. */
    incomplete: boolean;
  };
  members: { count: number; inFlight: number };
  /** The failed and postponed records that wait. The list has the first 50; `due` is in Unix milliseconds. */
  retries: {
    count: number;
    list: { topic: string; partition: number; offset: number; reason: string; due: number; postponed: boolean }[];
  };
}

export interface CreateOptions extends CallOptions {
  /**
   * If it exists with other tunable settings, return it as it is. The call still fails with `exists` if a given
   * `queue`, `compact`, `order` or `filterHeaders` differs, or if a group does not consume all `topics`.
   */
  ifMissing?: boolean | undefined;
}

export interface CreateGroupOptions extends CreateOptions, Partial<GroupSettings> {
  topics: string[];
  /** Default: `earliest`. */
  from?: Start | undefined;
  /** Deliver only the records that have all these headers. */
  filterHeaders?: Readonly<Record<string, Bytes>> | undefined;
}

// These are the shapes of settings and answers, as `fill` uses them.
// biome-ignore format: a table
const topicSettings: TopicSettings = {
  partitions: 0, maxAge: 0, maxBytes: 0, maxRecords: 0, maxMessageBytes: 0, maxEventAhead: 0, compact: false, minAge: 0,
  tombstoneAge: 0, compactWithin: 0, queue: false, appendTime: false, tiered: false, localAge: 0, protected: false,
};
const topicSpec = { ...topicSettings, kafkaCompression: "", kafkaConfigs: "" };
// biome-ignore format: a table
const topicShape: TopicInfo = {
  name: "", createdBy: "", ...topicSettings, records: 0, bytes: 0, tieredBytes: 0,
  offsets: [{ partition: 0, low: 0, next: 0 }],
};
// biome-ignore format: a table
const groupChanges = {
  topics: [""], ackWait: 0, maxDeliver: 0, backoff: [0], maxInFlight: 0, deadLetter: "", ranks: [""],
};
const groupSettings: GroupSettings = { ...groupChanges, order: "none" };
// biome-ignore format: a table
const groupShape: GroupInfo = {
  name: "", createdBy: "", paused: false, ...groupSettings,
  positions: [{ topic: "", partition: 0, ackFloor: 0, end: 0, pending: 0, parked: 0 }],
  lag: { records: 0, seconds: 0, dead: 0, incomplete: false }, members: { count: 0, inFlight: 0 },
  retries: { count: 0, list: [{ topic: "", partition: 0, offset: 0, reason: "", due: 0, postponed: false }] },
};

/**
 * Refuses an option that is not a setting of `shape` or one of `others`. The broker would take it for a setting of a
 * later release, and advise an upgrade. A setting may also be spelt as in the protocol.
 */
function checkSettings(options: object, shape: object, ...others: string[]): void {
  const names = Object.keys(shape);
  const aliases = names.map(snake).filter((key) => !names.includes(key) && key in Object(options));
  checkOptions(options as Keys, [...names, ...aliases, ...others, ...callOptions]);

  // The broker would only report a value of the wrong type, without its name.
  for (const [name, value] of Object.entries(options)) {
    if (names.includes(name) && Number.isNaN(value)) checkInteger(name, value);
  }
}

/** Returns the keys of an alter. The broker checks a zero in `spec`, but applies it only if `reset` names it. */
function changesOf(settings: object): Keys {
  const spec = keysOf(settings);
  const isZero = (value: unknown) => (Array.isArray(value) ? value.length === 0 : value !== undefined && !value);
  return { spec, reset: Object.keys(spec).filter((key) => isZero(spec[key])) };
}

/** Changes need the `manage` permission. In a list, the timeout applies to each page. */
export class Topics {
  readonly #link: () => Link;

  /** @internal */
  constructor(link: () => Link) {
    this.#link = link;
  }

  /** Repeating it with the same settings succeeds. */
  async create(name: string, options: CreateOptions & Partial<TopicSettings> = {}): Promise<TopicInfo> {
    checkSettings(options, topicSpec, "ifMissing");
    const { signal, timeout, ifMissing, ...settings } = options;

    const keys = { name, spec: keysOf(settings), if_not_exists: ifMissing };
    const info = await this.#info("create", { signal, timeout }, Kind.topicCreate, keys);

    // The broker cannot tell a declared `false` from an omitted setting.
    checkDeclaredTopic(name, info, keys.spec);
    return info;
  }

  describe(name: string, { signal, timeout }: CallOptions = {}): Promise<TopicInfo> {
    return this.#info("describe", { signal, timeout }, Kind.topicGet, { name });
  }

  /** Yields the topics that match the pattern and on which the caller has any permission, sorted by name. */
  list(pattern = ">", options: CallOptions = {}): AsyncGenerator<TopicInfo, void> {
    return pages("topics", topicShape, (last) =>
      manage(this.#link(), "list topics", options, Kind.topicList, { pattern, from: last?.name }),
    );
  }

  /** Changes only the given settings. 0 or false gives a setting its default again. */
  async alter(name: string, options: CallOptions & Partial<TopicSettings>): Promise<TopicInfo> {
    checkSettings(options, topicSpec);
    const { signal, timeout, ...settings } = options;
    return this.#info("alter", { signal, timeout }, Kind.topicAlter, { name, ...changesOf(settings) });
  }

  /** Deletes all records so far. Offsets are not used again. After a lost response, the outcome is `unknown`. */
  purge(name: string, options: CallOptions = {}): Promise<TopicInfo> {
    return this.#info("purge", options, Kind.topicPurge, { name });
  }

  /** Removes the topic and its records. After a lost response, the outcome is `unknown`. */
  async delete(name: string, options: CallOptions = {}): Promise<void> {
    await manage(this.#link(), `delete topic ${name}`, options, Kind.topicDelete, { name });
  }

  async #info(verb: string, options: CallOptions, kind: number, keys: Keys): Promise<TopicInfo> {
    const { info } = await manage(this.#link(), `${verb} topic ${keys.name}`, options, kind, keys);
    return fill(topicShape, info);
  }
}

/**
 * Changes need the `manage` permission. Only `describe` and `list` measure `lag` and `members`. In a list, the timeout
 * applies to each page.
 */
export class Groups {
  readonly #link: () => Link;

  /** @internal */
  constructor(link: () => Link) {
    this.#link = link;
  }

  /** Repeating it with the same settings succeeds. */
  async create(name: string, options: CreateGroupOptions): Promise<GroupInfo> {
    checkSettings(options, groupSettings, "ifMissing", "from", "filterHeaders");
    const { signal, timeout, ifMissing, from = "earliest", filterHeaders, ...settings } = options;

    const filters = Object.entries(filterHeaders ?? {}).map(([name, value]) =>
      value === null ? { name, nil: true } : { name, value: bytesOf(`header ${name}`, value) },
    );
    const [start, value] = startOf(from);
    const keys = { name, spec: keysOf({ ...settings, filterHeaders: filters }), start, value };

    try {
      return await this.#info("create", { signal, timeout }, Kind.groupCreate, keys);
    } catch (error) {
      // Unlike TOPIC_CREATE, GROUP_CREATE has no key `if_not_exists`.
      if (!ifMissing || (error as WaxwingError).code !== "exists") throw error;
    }

    const { info } = await manage(this.#link(), `describe group ${name}`, { signal, timeout }, Kind.groupGet, { name });
    const declared = { topics: settings.topics, order: settings.order, filter_headers: filterHeaders && filters };
    checkDeclaredGroup(name, info as GroupKind, declared);
    return fill(groupShape, info);
  }

  describe(name: string, { signal, timeout }: CallOptions = {}): Promise<GroupInfo> {
    return this.#info("describe", { signal, timeout }, Kind.groupGet, { name });
  }

  /** Yields the groups that the caller may describe or consume, sorted by name, without `positions` and `retries`. */
  list(options: CallOptions = {}): AsyncGenerator<GroupInfo, void> {
    return pages("groups", groupShape, (last) =>
      manage(this.#link(), "list groups", options, Kind.groupList, { lag: true, from: last?.name }),
    );
  }

  /** Changes only the given settings. 0, "" or [] gives a setting its default again. `topics` replaces the list. */
  async alter(name: string, options: CallOptions & Partial<Omit<GroupSettings, "order">>): Promise<GroupInfo> {
    checkSettings(options, groupChanges);
    const { signal, timeout, ...settings } = options;
    return this.#info("alter", { signal, timeout }, Kind.groupAlter, { name, ...changesOf(settings) });
  }

  /** Stops deliveries until `resume`. Members may still settle the records that they hold. */
  pause(name: string, options: CallOptions = {}): Promise<GroupInfo> {
    return this.#info("pause", options, Kind.groupPause, { name, paused: true });
  }

  resume(name: string, options: CallOptions = {}): Promise<GroupInfo> {
    return this.#info("resume", options, Kind.groupPause, { name });
  }

  /** Removes the group, and its members fail with `not_found`. After a lost response, the outcome is `unknown`. */
  async delete(name: string, options: CallOptions = {}): Promise<void> {
    await manage(this.#link(), `delete group ${name}`, options, Kind.groupDelete, { name });
  }

  /** Yields the dead records. If the caller may not consume all topics of the group, `denied` follows the last one. */
  listDead(name: string, options: ListDeadOptions = {}): AsyncGenerator<DeadRecord, void> {
    return listDead(this.#link(), name, options);
  }

  /** Delivers dead records again, to this group only and from attempt 1. Returns how many were still dead. */
  replayDead(name: string, records: DeadRecords, options: CallOptions = {}): Promise<number> {
    return settleDead(this.#link(), "replay", name, records, options);
  }

  /** Forgets dead records for good. Returns how many were still dead. */
  purgeDead(name: string, records: DeadRecords, options: CallOptions = {}): Promise<number> {
    return settleDead(this.#link(), "purge", name, records, options);
  }

  async #info(verb: string, options: CallOptions, kind: number, keys: Keys): Promise<GroupInfo> {
    const { info } = await manage(this.#link(), `${verb} group ${keys.name}`, options, kind, keys);
    return fill(groupShape, info);
  }
}

// Management requests, whose only field is a map with keys in snake case.
import { isDate } from "node:util/types";
import type { Other } from "./decode.js";
import type { Link } from "./link.js";
import { type CallOptions, callOptions, checkOptions } from "./wait.js";
import { Kind, linearizable } from "./wire.js";

export type Keys = Record<string, unknown>;

const reads: number[] = [
  Kind.topicGet,
  Kind.topicList,
  Kind.groupGet,
  Kind.groupList,
  Kind.scheduleList,
  Kind.deadList,
];

/** After a lost answer, a repeat could remove what was made since, or report `not_found` for its own success. */
const sentOnce: number[] = [Kind.topicPurge, Kind.topicDelete, Kind.groupDelete, Kind.scheduleCancel];

/** Sends a request, and returns the keys of its answer. A read shows every change that was acknowledged before. */
export function manage(link: Link, what: string, options: CallOptions, kind: number, keys: Keys): Promise<Keys> {
  const read = reads.includes(kind);
  return link.run(what, !read, options, async (wait) => {
    checkOptions(options, callOptions);

    const all = read ? { ...keys, after: linearizable } : keys;
    const answer = await link.ask<Other>(wait, [kind, all], sentOnce.includes(kind));
    return answer.keys;
  });
}

/** Yields the items in the key `list` of each page. `load` gets the last item so far, and asks for the next page. */
export async function* pages<T>(list: string, shape: T, load: (last?: T) => Promise<Keys>): AsyncGenerator<T, void> {
  let last: T | undefined;
  do {
    const page = await load(last);
    const items = fill([shape], page[list]);

    // The copy keeps the position even if the caller changes the item.
    last = page.more ? structuredClone(items.at(-1)) : undefined;
    yield* items;
  } while (last);
}

export function snake(name: string): string {
  return name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);
}

export function keysOf(object: object): Keys {
  return Object.fromEntries(Object.entries(object).map(([name, value]) => [snake(name), value]));
}

/**
 * Converts an answer to the given shape, in which a list shows the shape of its items. Keys get their camel case names,
 * and times become Unix milliseconds. The broker leaves out zero values, so those come from the shape.
 */
export function fill<T>(shape: T, value: unknown): T {
  if (isDate(value)) return value.getTime() as T;
  if (Array.isArray(shape)) return ((value ?? []) as unknown[]).map((item) => fill(shape[0], item)) as T;
  if (typeof shape !== "object" || shape === null) return (value ?? shape) as T;

  const keys = (value ?? {}) as Keys;
  return Object.fromEntries(Object.entries(shape).map(([name, inner]) => [name, fill(inner, keys[snake(name)])])) as T;
}

// Compares an existing topic or group with what a program declares. Tunable settings may differ.
import { WaxwingError } from "./errors.js";
import type { Keys } from "./keys.js";

/** A header filter as on the wire. The broker leaves out zero values. */
interface Filter {
  name?: string;
  nil?: boolean;
  value?: Uint8Array | null;
}

/** The keys of a group's settings that must match, as on the wire. */
export interface GroupKind {
  topics: string[];
  order?: string | undefined;
  filter_headers?: Filter[] | undefined;
}

/** Throws `exists` if a declared `queue` or `compact` differs. */
export function checkDeclaredTopic(name: string, existing: { queue: boolean; compact: boolean }, declared: Keys): void {
  for (const setting of ["queue", "compact"] as const) {
    const has = existing[setting];
    const wants = declared[setting] ?? has;
    if (wants !== has) {
      const remedy = "change the topic or the declaration";
      throw exists(`create topic ${name}: it exists with ${setting}=${has}, but ${wants} is declared; ${remedy}`);
    }
  }
}

/** Throws `exists` if a declared order or filter differs, or if the group lacks a declared topic. */
export function checkDeclaredGroup(name: string, existing: GroupKind, declared: GroupKind): void {
  const what = `create group ${name}: it exists`;
  const recreate = "this setting cannot be altered, so use another group name, or remove the group first";

  if (declared.order && declared.order !== existing.order) {
    throw exists(`${what} with order ${existing.order}, but ${declared.order} is declared; ${recreate}`);
  }
  if (declared.filter_headers && canonical(declared.filter_headers) !== canonical(existing.filter_headers ?? [])) {
    throw exists(`${what} with other header filters than are declared; ${recreate}`);
  }

  for (const wanted of declared.topics) {
    if (!existing.topics.some((pattern) => covers(pattern.split("."), wanted.split(".")))) {
      throw exists(`${what}, but does not consume ${wanted}; add it to the group's topics with: waxwing group alter`);
    }
  }
}

function exists(message: string): WaxwingError {
  return new WaxwingError("exists", message, { outcome: "rejected" });
}

/** Returns a text that is equal for equal sets of filters. */
function canonical(filters: Filter[]): string {
  const texts = filters.map(({ name = "", nil, value }) => JSON.stringify([name, nil ? null : [...(value ?? [])]]));
  return texts.sort().join();
}

/** Says whether the pattern `wide` matches every topic that `narrow` matches. Both are lists of segments. */
function covers(wide: string[], narrow: string[]): boolean {
  for (const [i, inner] of narrow.entries()) {
    const outer = wide[i];
    if (outer === ">") return true;
    if (inner === ">" || (outer !== "*" && outer !== inner)) return false;
  }
  return wide.length === narrow.length;
}

import { inspect } from "node:util";

/** The codes of docs/reference/errors.md, from number 1. */
// biome-ignore format: one name on each line would fill a screen
const brokerCodes = [
  "internal", "malformed", "unsupported", "invalid", "too_large", "limit", "identity", "revoked", "denied", "not_found",
  "exists", "recreated", "sequence", "fenced", "conflict", "policy_invalid", "lockout", "full", "overloaded",
  "not_leader", "no_quorum", "not_caught_up", "unknown_outcome", "corrupt", "trimmed", "out_of_range", "shutdown",
  "expired", "timeout", "not_member", "wrong_cluster", "wrong_node", "stale", "no_responders", "moved", "apart",
] as const;

/** The codes behind the first unused number. */
const laterCodes = { 40: "outdated", 41: "old_program", 47: "removed" } as const;

/** A code of the broker, or of this client. A code that is newer than this client is `code_NUMBER`. */
export type Code =
  | (typeof brokerCodes)[number]
  | (typeof laterCodes)[keyof typeof laterCodes]
  | `code_${number}`
  | "aborted"
  | "buffer_full"
  | "closed"
  | "connection"
  | "handler_failed"
  | "handler_timeout"
  | "lease_lost"
  | "options"
  | "tls";

/** The outcome of a failed write. `rejected`: it will never appear. `unknown`: it may appear once, or never. */
export type Outcome = "rejected" | "unknown";

const transientCodes: Code[] = [
  "connection",
  "expired",
  "no_quorum",
  "not_caught_up",
  "not_leader",
  "overloaded",
  "shutdown",
  "stale",
  "timeout",
  "unknown_outcome",
];

const advice: { [code in Code]?: string } = {
  denied: "run 'waxwing policy explain', and ask an admin for the permission",
  identity: "run 'waxwing cert inspect FILE --identity'",
  revoked: "get a new certificate with a new key",
  expired: "renew the certificate, for example with 'waxwing cert agent'",
  not_found: "create it, or correct the name",
  tls: "run 'waxwing doctor'",
};

/** The records of a batch that the broker refuses for the same reason. */
interface RefusedRecords {
  reason: WaxwingError;
  /** A bitmap with one bit for each record. */
  positions: Uint8Array;
}

interface Details {
  outcome?: Outcome | undefined;
  nextOffset?: number | undefined;
  transient?: boolean | undefined;
  refused?: RefusedRecords[] | undefined;
  cause?: unknown;
}

/** Every error of this package. Branch on `code` and `outcome`; the message is for people. */
export class WaxwingError extends Error {
  override readonly name = "WaxwingError";
  readonly code: Code;
  /** Set for every publish and request. */
  readonly outcome: Outcome | undefined;
  /** After a `conflict` of `expectOffset`: the offset that the record would get. */
  readonly nextOffset: number | undefined;
  /** @internal The client itself tries again. */
  readonly transient: boolean;
  readonly #refused: RefusedRecords[];

  constructor(code: Code, message: string, details: Details = {}) {
    super(message, details.cause === undefined ? {} : { cause: details.cause });
    this.code = code;
    this.outcome = details.outcome;
    this.nextOffset = details.nextOffset;
    this.transient = details.transient === true || transientCodes.includes(code);
    this.#refused = details.refused ?? [];
  }

  /** @internal Says why the record at this position of a batch is refused, if the broker has named it. */
  reasonFor(position: number): WaxwingError | undefined {
    return this.#refused.find(({ positions }) => ((positions[position >> 3] ?? 0) >> (position & 7)) & 1)?.reason;
  }

  /** It is safe to repeat the call, and that may succeed after a pause. */
  get retryable(): boolean {
    const later = this.transient || ["buffer_full", "full", "no_responders"].includes(this.code);
    return later && this.outcome !== "unknown";
  }
}

/** Makes the error of an ERROR, REFUSED or EVENT frame. */
export function brokerError(number: number, text: string, details: Details): WaxwingError {
  const later: Record<number, Code> = laterCodes;
  return advised(brokerCodes[number - 1] ?? later[number] ?? `code_${number}`, text, details);
}

/** Makes an error whose message ends with the advice for its code, if there is any. */
export function advised(code: Code, text: string, details: Details): WaxwingError {
  return new WaxwingError(code, advice[code] ? `${text}; ${advice[code]}` : text, details);
}

/** Adds the name of the failed call and its outcome to an error. Foreign errors count as invalid arguments. */
export function failure(what: string, error: unknown, outcome?: Outcome): WaxwingError {
  const ours = error instanceof WaxwingError ? error : new WaxwingError("invalid", textOf(error), { cause: error });
  const note = outcome === "unknown" ? " (it may or may not have happened)" : "";
  return new WaxwingError(ours.code, `${what}: ${ours.message}${note}`, { ...ours, cause: ours.cause, outcome });
}

/** Describes whatever was thrown, in valid UTF-8 of a size that every frame can carry. */
export function textOf(error: unknown): string {
  const message = (error as Error | undefined)?.message;
  if (message === "") return Error.prototype.toString.call(error).slice(0, 1000); // as from an AggregateError

  const text = typeof message === "string" ? message : typeof error === "string" ? error : inspect(error);
  return Buffer.from(text.slice(0, 1000)).toString();
}

/**
 * Returns the stacks of whatever was thrown and of its causes. It leaves out the other properties of an error, where
 * HTTP clients keep the request with its credentials. `depth` ends a cycle of causes.
 */
export function stackOf(error: unknown, depth = 6): string {
  const { stack, cause, errors } = (error ?? {}) as Partial<AggregateError>;
  const own = typeof stack === "string" ? stack : textOf(error);
  if (depth === 0) return own;

  const aggregated = Array.isArray(errors) ? errors.slice(0, 3) : [];
  const causes = cause === undefined ? aggregated : [cause, ...aggregated];
  return [own, ...causes.map((inner) => stackOf(inner, depth - 1))].join("\ncaused by: ");
}

/** A handler throws this to get its record again after `delay` milliseconds, or else after the group's back-off. */
export class Retry extends Error {
  override readonly name = "Retry";
  readonly delay: number | undefined;

  constructor(reason: string, options: { delay?: number | undefined; cause?: unknown } = {}) {
    super(reason, options);
    if (typeof options !== "object") throw new WaxwingError("invalid", "write the delay of a Retry as { delay }");
    this.delay = options.delay === undefined ? undefined : checkDelay(options.delay);
  }
}

/**
 * A handler throws this to get its record again after `delay` milliseconds, at most a year, without using up an
 * attempt. Before cluster version 2, the record comes again after at most 5 s, with the warning `unsupported`.
 */
export class Postpone extends Error {
  override readonly name = "Postpone";
  readonly delay: number;

  constructor(delay: number) {
    super(`postponed by ${delay} ms`);
    this.delay = checkDelay(delay);
  }
}

/** Returns the delay of a redelivery in whole milliseconds, or throws if it is not from 0 to a year. */
export function checkDelay(ms: number): number {
  return checkInteger("delay", typeof ms === "number" ? Math.ceil(ms) : ms, 0, 365 * 86_400_000);
}

/** A handler throws this if its record can never be handled. The record is dead at once. */
export class Reject extends Error {
  override readonly name = "Reject";
}

/** Returns a caller's number, or throws if it is not a whole number within the range. */
export function checkInteger(name: string, value: number, min = 0, max = Number.MAX_SAFE_INTEGER): number {
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  throw new WaxwingError("invalid", `${name} is ${inspect(value)}; it must be a whole number from ${min} to ${max}`);
}

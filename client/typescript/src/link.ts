import { clearInterval, setInterval } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import { type Answer, Connection, tickMs } from "./connection.js";
import { outsideOfCalls } from "./context.js";
import { type Credentials, loadCredentials } from "./credentials.js";
import type { Event, Fence, Frame, Members } from "./decode.js";
import { type Code, failure, stackOf, WaxwingError } from "./errors.js";
import { type ClientOptions, resolveTarget, type Server, type Target } from "./options.js";
import { Outage } from "./outage.js";
import { Round } from "./round.js";
import { Servers } from "./servers.js";
import { backoff, type CallOptions, Condition, checkTimeout, overloadedPauseMs, Wait } from "./wait.js";
import { EventType, Kind, type Request } from "./wire.js";

const reloadTicks = 2000 / tickMs;
/**
 * A running process pings sooner than this, so a longer silence means that the process was frozen. A firewall may have
 * forgotten the connection meanwhile.
 */
const frozenMs = 30_000;
const fencesMax = 32;

/** After these refusals of a new certificate, the previous one may still work. */
const fallbackCodes: Code[] = ["expired", "identity", "tls"];

/**
 * The state of a client's connection. An `idle` client has none and needs none. After `refused`, a person must correct
 * the settings or the certificate; the next call tries again.
 */
export type State = "idle" | "connecting" | "connected" | "reconnecting" | "refused" | "closed";

/** Work that needs a connection. While there is any, the link reconnects and keeps the process alive. */
export interface User {
  onConnected?(connection: Connection): void;
  onLost?(connection: Connection): void;
  onTick?(): void;
  end(error: WaxwingError): void;
}

/** What a link needs of a subscription, a group member or a responder, which get frames under an ID of their own. */
export interface Receiver {
  readonly holdsRecords: boolean;
  onFrame(connection: Connection, frame: Frame): void;
  onEvent(connection: Connection, event: Event): void;
  stop(): Promise<void>;
}

/** Keeps one connection to any of the servers, with the newest certificate. */
export class Link {
  readonly timeout: number;
  readonly streams = new Map<number, Receiver>();
  connection: Connection | undefined;
  /** Why there is no connection. */
  reason: WaxwingError | undefined;
  closed: WaxwingError | undefined;
  identity = "";
  /** Until this time the broker throttles publishes, so they do not time out. */
  throttledUntil = 0;
  readonly #options: ClientOptions;
  readonly #users = new Set<User>();
  readonly #open = new Set<Connection>(); // includes connections that are being opened or replaced
  readonly #connected = new Condition();
  readonly #fences = new Map<string, Fence>();
  readonly #dialing = new Set<Connection>();
  readonly #outage = new Outage((warning) => this.warn(warning));
  #target: Target | undefined;
  #servers = new Servers([]);
  #credentials: Credentials | undefined;
  /** The last credentials that have worked. */
  #fallback: Credentials | undefined;
  #round: Round | undefined;
  #connecting = false;
  /** The last attempt to connect has failed in a way that waiting does not cure. */
  #refused = false;
  #failures = 0;
  #ticker: NodeJS.Timeout | undefined;
  #ticks = 0;
  #lastProblem = "";

  constructor(options: ClientOptions) {
    this.#options = options;
    this.timeout = checkTimeout("timeout", options.timeout ?? 30_000);
  }

  get state(): Exclude<State, "closed"> {
    if (this.connection) return "connected";
    if (this.#refused) return "refused";
    if (this.#users.size === 0) return "idle";
    return this.identity ? "reconnecting" : "connecting";
  }

  warn(warning: WaxwingError): void {
    const report = this.#options.onWarning ?? logWarning;
    outsideOfCalls(() => queueMicrotask(() => report(warning)));
  }

  /** Keeps the link connected and the process alive, until the user is released. */
  hold(user: User): void {
    if (this.closed) throw this.closed;
    if (this.#users.size === 0 && this.connection && Date.now() - this.connection.heardAt > frozenMs) {
      this.connection.close(new WaxwingError("connection", "the process was frozen"));
    }

    this.#users.add(user);
    this.#ticker ??= outsideOfCalls(() => setInterval(() => this.#tick(), tickMs));
    this.#ticker.ref();
    if (!this.connection) void outsideOfCalls(() => this.#connect());
  }

  release(user: User): void {
    this.#users.delete(user);
    if (this.#users.size === 0) this.#ticker?.unref();
  }

  /** Runs a call with its timeout and signal. If it is a write, its errors have an outcome. */
  async run<T>(what: string, write: boolean, options: CallOptions, call: (wait: Wait) => Promise<T>): Promise<T> {
    let wait: Wait | undefined;
    try {
      wait = new Wait(options.timeout ?? this.timeout, options.signal);
      this.hold(wait);
      return await call(wait);
    } catch (error) {
      const outcome = wait?.uncertain ? "unknown" : "rejected";
      throw failure(what, error, write ? outcome : undefined);
    } finally {
      wait?.dispose();
      if (wait) this.release(wait);
    }
  }

  async connected(wait: Wait): Promise<Connection> {
    while (!this.connection) {
      wait.reason = this.reason ?? wait.reason;
      await wait.on(this.#connected);
    }
    return this.connection;
  }

  /** Sends a request until it has a definite answer. With `once`, it stops when an attempt may have had an effect. */
  async ask<T extends Frame>(wait: Wait, request: Request, once = false): Promise<T> {
    for (let failures = 0; ; failures++) {
      const connection = await this.connected(wait);

      // While the request is in flight, a timeout or an abort leaves its outcome unknown. A definite answer clears that
      // for this attempt, but not for earlier ones.
      const before = wait.uncertain;
      const answer = await wait.until<Answer<T>>((resolve) => {
        connection.ask(request, resolve);
        wait.uncertain = true;
      });

      wait.uncertain = before || (answer instanceof WaxwingError && answer.outcome === "unknown");
      if (!(answer instanceof WaxwingError)) return answer;

      const final = answer.outcome === "unknown" ? once : !answer.transient;
      if (final) throw answer;

      wait.reason = answer;
      await wait.sleep(backoff(failures, answer.code === "overloaded" ? overloadedPauseMs : undefined));
    }
  }

  close(error: WaxwingError): void {
    this.closed = error;
    this.#round?.end();
    clearInterval(this.#ticker);
    for (const user of this.#users) user.end(error);
    for (const connection of this.#open) connection.close(error);
  }

  /** Handles a frame that is not the answer to a request. */
  onFrame(connection: Connection, frame: Frame): void {
    if (frame.kind === Kind.fence) this.#keepFence(frame);
    else if (frame.kind === Kind.members) this.#onMembers(connection, frame);
    else if (frame.kind === Kind.event) this.#onEvent(connection, frame);
    else if ("sub" in frame) this.streams.get(frame.sub)?.onFrame(connection, frame);
  }

  #onEvent(connection: Connection, event: Event): void {
    // The broker repeats `throttled` about once a second.
    if (event.type === EventType.throttled) this.throttledUntil = performance.now() + 3000;
    else this.streams.get(event.sub)?.onEvent(connection, event);
  }

  #onMembers(connection: Connection, { cluster, addresses }: Members): void {
    if (!this.#target?.discovery || cluster !== connection.cluster || addresses.length === 0) return;

    connection.members = addresses;
    if (connection === this.connection) this.#servers.learn(addresses);
  }

  onEnd(connection: Connection, error: WaxwingError): void {
    this.#open.delete(connection);
    if (connection !== this.connection) return;

    this.connection = undefined;
    this.reason = failure(`connection to ${connection.server}`, error);

    // An idle client reconnects at its next use.
    if (this.#users.size === 0 || this.closed) return;
    this.warn(this.reason);
    for (const user of this.#users) user.onLost?.(connection);
    void this.#connect();
  }

  #tick(): void {
    const holdsRecords = [...this.streams.values()].some((stream) => stream.holdsRecords);
    for (const connection of this.#open) {
      const replaced = connection !== this.connection && !this.#dialing.has(connection);
      if (replaced && connection.idle) connection.close(new WaxwingError("closed", "the connection was replaced"));
      else connection.tick(this.streams.size > 0, holdsRecords);
    }

    for (const user of this.#users) user.onTick?.();

    this.#ticks++;
    if (this.#ticks % reloadTicks === 0 && this.connection) {
      // The back-off is reset here and not on connecting, so it keeps growing if connections end at once.
      this.#failures = 0;
      if (this.#reload() !== this.connection.credentials) void this.#connect();
    }

    if (this.#open.size + this.#users.size === 0) {
      clearInterval(this.#ticker);
      this.#ticker = undefined;
    }
  }

  /** Reads the certificate files again. If they are bad, the last good ones stay in use. */
  #reload(): Credentials {
    try {
      if (!this.#target) {
        this.#target = resolveTarget(this.#options, (warning) => this.warn(warning));
        this.#servers = new Servers(this.#target.servers);
      }
      this.#credentials = loadCredentials(this.#target, this.#credentials);
    } catch (error) {
      if (!this.#credentials) throw error;
      this.#warnOnce(failure("keep the old certificate", error));
    }
    return this.#credentials;
  }

  #warnOnce(problem: WaxwingError): void {
    if (problem.message !== this.#lastProblem) this.warn(problem);
    this.#lastProblem = problem.message;
  }

  /** Connects, or replaces a connection that has an old certificate. It never rejects. */
  async #connect(): Promise<void> {
    if (this.#connecting) return;
    this.#connecting = true;

    do {
      const failures = this.#failures;
      this.#failures++;
      await (failures > 0 ? sleep(backoff(failures - 1), null, { ref: false }) : null);

      const problem = await this.#tryAll().catch((error) => failure("settings", error));
      if (!problem || this.closed) continue;

      // While the old connection works, a refused renewal is only a warning.
      this.#refused = problem.code !== "connection" && !this.connection;
      if (this.#refused) {
        for (const user of [...this.#users]) user.end(problem);
      } else if (this.connection) {
        this.#warnOnce(problem);
      } else {
        this.#outage.lasts(problem, this.#round?.hasRefusals ?? false);
      }
      if (!this.connection) this.reason = problem;
      this.#connected.wake();
    } while (!this.connection && this.#users.size > 0 && !this.closed);

    this.#connecting = false;
  }

  /** Tries each server. It returns the problem if none has worked. */
  async #tryAll(): Promise<WaxwingError | undefined> {
    if (this.closed) return this.closed;
    this.#reload();

    const configured = this.#servers.configured(!this.connection);
    const round: Round = new Round(configured, this.#servers.learned(), (server, address) =>
      this.#tryAddress(round, server, address),
    );
    this.#round = round;
    const connected = await round.run();
    for (const connection of this.#dialing) connection.close(givenUp());

    // TLS errors are final only if the client has never been connected. Otherwise a renewal may repair them.
    return connected ? undefined : round.problem(!this.identity);
  }

  /** Connects to one address. If the broker refuses a new certificate, the last one that has worked is used. */
  async #tryAddress(round: Round, server: Server, address: string): Promise<void> {
    const target = this.#target as Target;
    const newest = this.#credentials as Credentials;
    try {
      await this.#adopt(round, server, new Connection(server, address, target, newest, this));
    } catch (error) {
      const refusal = failure("keep the old certificate", error);
      const previous = this.#fallback?.pem;
      const canFallBack = previous && previous.cert !== newest.pem.cert && fallbackCodes.includes(refusal.code);
      if (!canFallBack || this.connection || !round.wants(server)) throw error;

      // Falling back must not bring back a root that was removed.
      const fallback = loadCredentials({ ...target, ...previous, ca: newest.pem.ca }, this.#fallback);
      try {
        await this.#adopt(round, server, new Connection(server, address, target, fallback, this));
      } catch {
        throw error;
      }
      this.#warnOnce(refusal);
    }
  }

  /** Waits for WELCOME, checks that the client can use this broker, and makes the connection the current one. */
  async #adopt(round: Round, server: Server, connection: Connection): Promise<void> {
    this.#open.add(connection);
    this.#dialing.add(connection);
    try {
      const { identity, features, replacedBy, fences } = await connection.welcome;
      if (!this.#servers.allows(server, connection.cluster)) {
        const text = `this learned address now belongs to another cluster, ${connection.cluster}`;
        throw new WaxwingError("wrong_cluster", text);
      }
      if (!features.includes("plain")) throw new WaxwingError("unsupported", "the broker is too old; upgrade it");

      for (const fence of fences) this.#keepFence(fence);
      const successor = replacedBy || (await this.#presentFence(connection));
      if (successor) {
        throw new WaxwingError(
          "no_quorum",
          `this cluster is fenced; connect to cluster ${successor}, which replaces it`,
        );
      }
      if (connection.ended) throw connection.ended;
      if (!round.wants(server)) throw givenUp();

      this.identity = identity;
    } catch (error) {
      connection.close(failure("connect", error));
      throw error;
    } finally {
      this.#dialing.delete(connection);
    }

    round.end(true);
    this.#fallback = connection.credentials;
    this.#servers.use(server, connection.cluster);
    this.#servers.learn(connection.members);

    this.connection = connection;
    this.reason = undefined;
    this.#refused = false;
    this.#lastProblem = "";
    this.#outage.end(connection.server);
    for (const user of this.#users) user.onConnected?.(connection);
    this.#connected.wake();
  }

  /** Keeps a FENCE statement, to present it to the replaced cluster. At the limit, the oldest is dropped. */
  #keepFence(fence: Fence): void {
    this.#fences.set(fence.old, fence);
    if (this.#fences.size > fencesMax) this.#fences.delete(this.#fences.keys().next().value as string);
  }

  /** Tells a cluster that it was replaced. It returns the new cluster, unless the old one refuses the statement. */
  async #presentFence(connection: Connection): Promise<string | undefined> {
    const fence = this.#fences.get(connection.cluster);
    if (!fence) return undefined;

    const answer = await new Promise((resolve) => connection.ask([Kind.fence, ...fence.statement], resolve));
    if (!(answer instanceof WaxwingError)) return fence.replacement;
    if (answer.code === "invalid" || answer.code === "conflict") return undefined;
    throw new WaxwingError("no_quorum", `the cluster cannot decide whether it is fenced: ${answer.message}`);
  }
}

/** The default of `onWarning`. For a handler's error it adds the stack, and the chain of causes. */
function logWarning({ code, message, cause }: WaxwingError): void {
  const details = code === "handler_failed" ? `\n${stackOf(cause)}` : "";
  console.warn(`waxwing: ${message}${details}`);
}

function givenUp(): WaxwingError {
  return new WaxwingError("connection", "the attempt was given up");
}

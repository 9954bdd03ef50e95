import { lookup } from "node:dns/promises";
import { clearInterval, setInterval } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import { type Answer, Connection, tickMs } from "./connection.js";
import { type Credentials, loadCredentials } from "./credentials.js";
import { type Code, failure, textOf, WaxwingError } from "./errors.js";
import { type ClientOptions, resolveTarget, type Server, type Target } from "./options.js";
import type { Stream } from "./stream.js";
import { backoff, type CallOptions, Condition, checkTimeout, Wait } from "./wait.js";
import { type Event, EventType, type Fence, Kind, type Request } from "./wire.js";

const reloadTicks = 2000 / tickMs;
/**
 * A running process pings sooner than this, so a longer silence means that the process was frozen. A firewall may have
 * forgotten the connection meanwhile.
 */
const frozenMs = 30_000;
const fencesMax = 32;

/** Only a person can fix these, so calls do not wait for their timeout. */
const finalCodes: Code[] = ["denied", "identity", "options", "revoked", "unsupported"];

/** Work that needs a connection. While there is any, the link reconnects and keeps the process alive. */
export interface User {
  onConnected?(connection: Connection): void;
  onLost?(connection: Connection): void;
  onTick?(): void;
  end(error: WaxwingError): void;
}

/** Keeps one connection to any of the servers, with the newest certificate. */
export class Link {
  readonly timeout: number;
  readonly streams = new Map<number, Stream>();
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
  #target: Target | undefined;
  #credentials: Credentials | undefined;
  #dialing: Connection | undefined;
  #connecting = false;
  #nextServer = 0; // the index of the server to try next
  #failures = 0;
  #ticker: NodeJS.Timeout | undefined;
  #ticks = 0;
  #lastProblem = "";

  constructor(options: ClientOptions) {
    this.#options = options;
    this.timeout = checkTimeout("timeout", options.timeout ?? 30_000);
  }

  warn(warning: WaxwingError): void {
    const report = this.#options.onWarning ?? (() => console.warn(`waxwing: ${warning.message}`));
    queueMicrotask(() => report(warning));
  }

  /** Keeps the link connected and the process alive, until the user is released. */
  hold(user: User): void {
    if (this.closed) throw this.closed;
    if (this.#users.size === 0 && this.connection && Date.now() - this.connection.heardAt > frozenMs) {
      this.connection.close(new WaxwingError("connection", "the process was frozen"));
    }

    this.#users.add(user);
    this.#ticker ??= setInterval(() => this.#tick(), tickMs);
    this.#ticker.ref();
    if (!this.connection) void this.#connect();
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
  async ask<T>(wait: Wait, request: Request, once = false): Promise<T> {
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
      await wait.sleep(backoff(failures));
    }
  }

  close(error: WaxwingError): void {
    this.closed = error;
    clearInterval(this.#ticker);
    for (const user of this.#users) user.end(error);
    for (const connection of this.#open) connection.close(error);
  }

  /** Handles a frame that is not the answer to a request. `throttled` is repeated about once a second. */
  onFrame(connection: Connection, kind: number, fields: unknown[]): void {
    if (kind === Kind.fence) this.#keepFence(fields as Fence);
    else if (kind !== Kind.event) this.streams.get(fields[0] as number)?.onFrame(connection, kind, fields);
    else if (fields[0] === EventType.throttled) this.throttledUntil = performance.now() + 3000;
    else this.streams.get(fields[1] as number)?.onEvent(connection, fields as Event);
  }

  onEnd(connection: Connection, error: WaxwingError): void {
    this.#open.delete(connection);
    if (connection !== this.connection) return;

    this.connection = undefined;
    this.reason = failure(`connection to ${connection.server}`, error);
    this.#nextServer++;

    // An idle client reconnects at its next use.
    if (this.#users.size === 0 || this.closed) return;
    this.warn(this.reason);
    for (const user of this.#users) user.onLost?.(connection);
    void this.#connect();
  }

  #tick(): void {
    for (const connection of this.#open) {
      const replaced = connection !== this.connection && connection !== this.#dialing;
      if (replaced && connection.idle) connection.close(new WaxwingError("closed", "the connection was replaced"));
      else connection.tick(this.streams.size > 0);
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
      this.#target ??= resolveTarget(this.#options);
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

      const errors = await this.#tryAll().catch((error) => [failure("settings", error)]);
      if (errors.length === 0 || this.closed) continue;

      // TLS errors are final only if the client has never been connected. Otherwise a renewal may repair them.
      const tlsNeverWorked = !this.identity && errors.every((error) => error.code === "tls");
      const final = errors.find((error) => tlsNeverWorked || finalCodes.includes(error.code));
      const problem = final ?? new WaxwingError("connection", errors.map((error) => error.message).join("; "));

      // While the old connection works, a refused renewal is only a warning.
      if (final && !this.connection) {
        for (const user of [...this.#users]) user.end(final);
      } else {
        this.#warnOnce(problem);
      }
      if (!this.connection) this.reason = problem;
      this.#connected.wake();
    } while (!this.connection && this.#users.size > 0 && !this.closed);

    this.#connecting = false;
  }

  /** Tries each server once. It returns no errors if one has worked. */
  async #tryAll(): Promise<WaxwingError[]> {
    const credentials = this.#reload();
    const { servers, serverName } = this.#target as Target;
    const errors: WaxwingError[] = [];

    for (let left = servers.length; left > 0; left--, this.#nextServer++) {
      const server = servers[this.#nextServer % servers.length] as Server;
      try {
        await this.#tryServer(server, serverName || server.host, credentials);
        return [];
      } catch (error) {
        errors.push(failure(`connect to ${server.host}:${server.port}`, error));
      }
    }
    return errors;
  }

  /** Tries each address of a name, beginning at a random one. A refusal says more than an unreachable address. */
  async #tryServer(server: Server, name: string, credentials: Credentials): Promise<void> {
    if (this.closed) throw this.closed;
    const addresses = await lookup(server.host, { all: true }).catch((cause) => {
      throw new WaxwingError("connection", textOf(cause), { cause });
    });
    addresses.push(...addresses.splice(0, Math.random() * addresses.length));

    let problem: WaxwingError | undefined;
    for (const { address } of addresses) {
      if (this.closed) throw this.closed;
      try {
        return await this.#adopt(new Connection(server, address, name, credentials, this));
      } catch (error) {
        if (!problem || problem.code === "connection") problem = error as WaxwingError;
      }
    }
    throw problem;
  }

  /** Waits for WELCOME, checks that the client can use this broker, and makes the connection the current one. */
  async #adopt(connection: Connection): Promise<void> {
    this.#open.add(connection);
    this.#dialing = connection;
    try {
      const [, , , , , identity, , , , , features, , , , replacedBy, fences] = await connection.welcome;
      if (!features.includes("plain")) throw new WaxwingError("unsupported", "the broker is too old; upgrade it");

      for (const fence of fences ?? []) this.#keepFence(fence);
      const successor = replacedBy || (await this.#presentFence(connection));
      if (successor) {
        throw new WaxwingError(
          "no_quorum",
          `this cluster is fenced; connect to cluster ${successor}, which replaces it`,
        );
      }
      if (connection.ended) throw connection.ended;

      this.identity = identity;
    } catch (error) {
      connection.close(failure("connect", error));
      throw error;
    } finally {
      this.#dialing = undefined;
    }

    this.connection = connection;
    this.reason = undefined;
    this.#lastProblem = "";
    for (const user of this.#users) user.onConnected?.(connection);
    this.#connected.wake();
  }

  /** Keeps a FENCE statement, to present it to the replaced cluster. At the limit, the oldest is dropped. */
  #keepFence(fence: Fence): void {
    this.#fences.set(fence[0], fence);
    if (this.#fences.size > fencesMax) this.#fences.delete(this.#fences.keys().next().value as string);
  }

  /** Tells a cluster that it was replaced. It returns the new cluster, unless the old one refuses the statement. */
  async #presentFence(connection: Connection): Promise<string | undefined> {
    const fence = this.#fences.get(connection.cluster);
    if (!fence) return undefined;

    const answer = await new Promise((resolve) => connection.ask([Kind.fence, ...fence], resolve));
    if (!(answer instanceof WaxwingError)) return fence[1];
    if (answer.code === "invalid" || answer.code === "conflict") return undefined;
    throw new WaxwingError("no_quorum", `the cluster cannot decide whether it is fenced: ${answer.message}`);
  }
}

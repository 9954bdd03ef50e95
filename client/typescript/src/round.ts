import { lookup } from "node:dns/promises";
import { clearTimeout, setTimeout } from "node:timers";
import { setTimeout as sleep } from "node:timers/promises";
import { type Code, failure, textOf, WaxwingError } from "./errors.js";
import { nameOf, type Server } from "./options.js";
import { backoff } from "./wait.js";

const staggerMs = 250;
/** After a failover, the configured names lead to the new cluster, while the learned ones still lead to the old one. */
const headStartMs = 1000;

/** Only a person can fix these, so calls do not wait for their timeout. */
const finalCodes: Code[] = ["denied", "identity", "options", "revoked", "unsupported"];

function isFinal(error: WaxwingError | undefined): boolean {
  return error !== undefined && finalCodes.includes(error.code);
}

interface Candidate {
  server: Server;
  /** It is missing until the server's name is resolved. */
  address?: string;
}

/**
 * Tries each address of the configured servers, and then of the learned ones, until one of them works. The attempts
 * overlap, because a frozen node or a firewall leaves an address silent. See MEMBERS in PROTOCOL.md.
 */
export class Round {
  readonly #configured: Server[];
  readonly #learned: Server[];
  readonly #connect: (server: Server, address: string) => Promise<void>;
  readonly #errors = new Map<Server, WaxwingError>();
  readonly #busy = new Set<Candidate>();
  readonly #repeated = new Set<Server>();
  #waiting: Candidate[];
  /** How many first attempts are running. Repeated attempts do not prolong the round. */
  #firstAttempts = 0;
  #startedAt = 0;
  #startedLearned = false;
  #timer: NodeJS.Timeout | undefined;
  #ended = false;
  #onEnd = (_connected: boolean) => {};

  /** `connect` makes one attempt. Before it uses a connection, it must ask `wants`, and call `end`. */
  constructor(configured: Server[], learned: Server[], connect: (server: Server, address: string) => Promise<void>) {
    this.#configured = configured;
    this.#learned = learned;
    this.#connect = connect;
    this.#waiting = [...configured, ...learned].map((server) => ({ server }));
  }

  /** Waits for `end`, or until each address has failed. Returns whether the client has connected. */
  run(): Promise<boolean> {
    return new Promise((resolve) => {
      this.#onEnd = resolve;
      this.#startNext();
    });
  }

  end(connected = false): void {
    this.#ended = true;
    clearTimeout(this.#timer);
    this.#onEnd(connected);
  }

  /** If a configured server has refused the client, a learned one that accepts it may belong to the old site. */
  wants(server: Server): boolean {
    const refused = this.#configured.some((other) => isFinal(this.#errors.get(other)));
    return !this.#ended && !(refused && this.#learned.includes(server));
  }

  get hasRefusals(): boolean {
    return [...this.#errors.values()].some(({ code }) => code === "tls" || code === "expired");
  }

  /** Says why the round has failed. Unless the code is `connection`, another round cannot help. */
  problem(tlsIsFinal: boolean): WaxwingError {
    const configured = this.#configured.map((server) => this.#errors.get(server));
    const learned = this.#learned.map((server) => this.#errors.get(server));

    // One learned address proves nothing, because it may belong to another cluster by now.
    let final = configured.find(isFinal);
    if (learned.every(isFinal)) final ??= learned[0];
    if (tlsIsFinal && configured.every((error) => error?.code === "tls")) final ??= configured[0];

    // The order of the servers changes. Sorting lets the link recognise a problem that it has already reported.
    const messages = [...this.#errors.values()].map((error) => error.message);
    return final ?? new WaxwingError("connection", messages.sort().join("; "));
  }

  /** Starts the next candidate if it is due, and otherwise sets the timer for it. */
  #startNext(): void {
    clearTimeout(this.#timer);
    this.#waiting = this.#waiting.filter(({ server }) => this.wants(server));
    const [next] = this.#waiting;
    if (!next) {
      if (this.#firstAttempts === 0) this.end();
      return;
    }

    const learned = this.#learned.includes(next.server);
    if (this.#firstAttempts > 0) {
      const delay = this.#startedAt + (learned && !this.#startedLearned ? headStartMs : staggerMs) - performance.now();
      if (delay > 0) {
        this.#timer = setTimeout(() => this.#startNext(), delay).unref();
        return;
      }
    }

    this.#waiting.shift();
    this.#startedAt = performance.now();
    this.#startedLearned = learned;
    this.#firstAttempts++;
    void this.#tryFirst(next);
    this.#startNext();
  }

  async #tryFirst({ server, address }: Candidate): Promise<void> {
    const [first, ...others] = address ? [address] : await this.#resolve(server);
    this.#waiting.unshift(...others.map((address) => ({ server, address })));
    this.#startNext();

    if (first) await this.#try(server, first);
    this.#firstAttempts--;
    this.#startNext();

    if (this.#repeated.has(server)) return;
    this.#repeated.add(server);
    await this.#repeat(server);
  }

  /** Keeps trying a server that has failed, so that silent addresses do not delay the return to it. */
  async #repeat(server: Server): Promise<void> {
    for (let failures = 1; ; failures++) {
      await sleep(backoff(failures, 1000), null, { ref: false });
      if (!this.wants(server)) return;

      for (const address of await this.#resolve(server)) {
        const open = [...this.#busy, ...this.#waiting].some((c) => c.server === server && c.address === address);
        if (!open) void this.#try(server, address);
      }
    }
  }

  /** Returns the addresses of a server, beginning at a random one. */
  async #resolve(server: Server): Promise<string[]> {
    try {
      const found = await lookup(server.host, { all: true });
      found.push(...found.splice(0, Math.random() * found.length));
      return found.map(({ address }) => address);
    } catch (cause) {
      this.#note(server, new WaxwingError("connection", textOf(cause), { cause }));
      return [];
    }
  }

  async #try(server: Server, address: string): Promise<void> {
    if (!this.wants(server)) return;

    const candidate = { server, address };
    this.#busy.add(candidate);
    await this.#connect(server, address).catch((error) => this.#note(server, error));
    this.#busy.delete(candidate);
  }

  /** Keeps one error for each server. A refusal says more than an unreachable address. */
  #note(server: Server, cause: unknown): void {
    const known = this.#errors.get(server);
    const error = failure(`connect to ${nameOf(server)}`, cause);
    if (!known || known.code === "connection" || isFinal(error)) this.#errors.set(server, error);
  }
}

import { isIP } from "node:net";
import { connect, type TLSSocket } from "node:tls";
import { type Credentials, checkBroker } from "./credentials.js";
import { advised, brokerError, textOf, WaxwingError } from "./errors.js";
import type { Server } from "./options.js";
import type { ErrorFields, Event, Limits, Request, Welcome } from "./wire.js";
import { decoder, EventType, encode, errorOf, errorOfEvent, Kind } from "./wire.js";

/** Silence is counted in ticks, so a blocked or frozen process does not blame the broker. */
export const tickMs = 250;
const answerMs = 5000;
const frameBytesMax = 17 << 20;
const protocol = "waxwing/1";

export type Answer<T> = T | WaxwingError;

interface Listener {
  onFrame(connection: Connection, kind: number, fields: unknown[]): void;
  onEnd(connection: Connection, error: WaxwingError): void;
}

/** One TLS connection. It never keeps the process alive; the link does, while there is work. */
export class Connection {
  readonly credentials: Credentials;
  readonly server: string;
  readonly welcome: Promise<Welcome>;
  limits: Limits = [8192, 0, 0, 0, 0];
  cluster = "";
  ended: WaxwingError | undefined;
  unansweredBytes = 0;
  /** By the wall clock, which also counts the time for which the machine was suspended. */
  heardAt = 0;
  /** Handlers that must answer over this connection. */
  calls = 0;
  readonly #socket: TLSSocket;
  readonly #listener: Listener;
  readonly #requests = new Map<number, { bytes: number; callback: (answer: Answer<never>) => void }>();
  #lastId = 0;
  #chunks: Buffer[] = [];
  #have = 0;
  #need = 4;
  #silentMs = 0;
  #pingedAt: number | undefined;

  constructor(server: Server, address: string, name: string, credentials: Credentials, listener: Listener) {
    this.credentials = credentials;
    this.server = `${server.host}:${server.port}`;
    this.#listener = listener;
    const ticketKey = `${name} ${address} ${server.port}`;
    const socket = connect({
      host: address,
      port: server.port,
      servername: isIP(name) || name.startsWith("cn:") ? "" : name,
      secureContext: credentials.context,
      session: credentials.tickets.get(ticketKey),
      ALPNProtocols: [protocol],
      rejectUnauthorized: true, // whatever NODE_TLS_REJECT_UNAUTHORIZED says
      checkServerIdentity: (_, cert) => checkBroker(name, cert, credentials.trustDomain),
    });
    credentials.tickets.delete(ticketKey);
    this.#socket = socket.setNoDelay().unref();
    // Node checks nothing when it resumes, but it gives out tickets only after a check has passed.
    socket.on("session", (ticket) => credentials.tickets.set(ticketKey, ticket));
    socket.on("data", (chunk: Buffer) => this.#onData(chunk));
    socket.on("error", (error) => this.close(this.#explain(error)));
    socket.on("close", () => this.close(new WaxwingError("connection", "the broker closed the connection")));
    this.welcome = new Promise((resolve, reject) => {
      this.#expect(0, (answer: Answer<Welcome>) => {
        if (answer instanceof WaxwingError) return reject(answer);
        [, , this.cluster, , , , , , , this.limits] = answer;
        resolve(answer);
      });
    });
    socket.once("secureConnect", () => {
      if (socket.alpnProtocol !== protocol) this.close(advised("tls", "this is not a Waxwing port for clients", {}));
      else socket.write(frame(1, [Kind.hello, [1], "waxwing-mq/node", ["plain"]]));
    });
  }

  get idle(): boolean {
    return this.#requests.size + this.calls === 0;
  }

  /** Sends a request. The callback is called once, and never before this returns. */
  ask<T>(request: Request, callback: (answer: Answer<T>) => void): void {
    const bytes = frame(this.#lastId + 1, request);
    if (this.ended || bytes.length - 4 > this.limits[0]) {
      const text = this.ended?.message ?? `the request has ${bytes.length} bytes; at most ${this.limits[0]} fit`;
      const error = new WaxwingError(this.ended ? "connection" : "too_large", text, { outcome: "rejected" });
      queueMicrotask(() => callback(error));
      return;
    }
    this.#expect(bytes.length, callback);
    this.#socket.write(bytes);
  }

  /** Sends a frame whose answer does not matter. */
  tell(request: Request, id = 0): void {
    if (!this.ended) this.#socket.write(frame(id, request));
  }

  #expect(bytes: number, callback: (answer: Answer<never>) => void): void {
    this.#requests.set(++this.#lastId, { bytes, callback });
    this.unansweredBytes += bytes;
  }

  /** Pings a silent broker, and gives it up if it stays silent. */
  tick(waitsForRecords: boolean): void {
    this.#silentMs += tickMs;
    const quietMs = this.#requests.size > 0 ? 1000 : waitsForRecords ? 5000 : 15_000;
    if (this.#pingedAt === undefined && (this.#silentMs >= quietMs || !this.cluster)) {
      this.#pingedAt = this.#silentMs;
      if (this.cluster) this.tell([Kind.ping, 0], ++this.#lastId);
    }
    const uploadMs = this.unansweredBytes / 256; // on a slow link, the ping waits behind these bytes
    if (this.#silentMs - (this.#pingedAt ?? Infinity) >= answerMs + uploadMs) {
      this.close(new WaxwingError("connection", "the broker does not answer"));
    }
  }

  close(error: WaxwingError): void {
    if (this.ended) return;
    this.ended = error;
    this.#socket.destroy();
    this.#listener.onEnd(this, error);
    const lost = new WaxwingError("connection", error.message, { outcome: "unknown", cause: error });
    for (const [id, { callback }] of this.#requests) callback(id === 1 ? error : lost);
    this.#requests.clear();
  }

  #explain(error: NodeJS.ErrnoException & { reason?: string }): WaxwingError {
    const network = error.syscall !== undefined || error.code === "ECONNRESET" || this.cluster !== "";
    if (network) return new WaxwingError("connection", error.message, { cause: error });
    const who = error.code?.includes("ALERT") ? "the broker refused this client" : "this client refused the server";
    return advised("tls", `${who}: ${error.reason ?? error.message}`, { cause: error });
  }

  #onData(chunk: Buffer): void {
    this.heardAt = Date.now();
    this.#silentMs = 0;
    this.#pingedAt = undefined;
    this.#chunks.push(chunk);
    this.#have += chunk.length;
    if (this.#have < this.#need) return;
    let rest = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks);
    try {
      while (!this.ended) {
        this.#need = 4 + (rest.length < 4 ? 0 : rest.readUInt32BE());
        if (this.#need > 4 + frameBytesMax) throw new Error(`it has ${this.#need} bytes`);
        if (rest.length < this.#need) break;
        const [kind, id, ...fields] = decoder.decode(rest.subarray(4, this.#need)) as [number, number, ...unknown[]];
        rest = rest.subarray(this.#need);
        this.#onFrame(kind, id, fields);
      }
    } catch (cause) {
      this.close(new WaxwingError("malformed", `read a frame of the broker: ${textOf(cause)}`, { cause }));
    }
    this.#chunks = rest.length > 0 ? [rest] : [];
    this.#have = rest.length;
  }

  #onFrame(kind: number, id: number, fields: unknown[]): void {
    const request = this.#requests.get(id);
    if (kind === Kind.ping) {
      this.tell([Kind.pong, fields[0]], id);
    } else if (kind === Kind.refused) {
      const [code, text, , transient] = fields as [number, string, string, boolean?];
      this.close(brokerError(code, text, { transient }));
    } else if (kind === Kind.event && fields[0] === EventType.closing) {
      this.close(errorOfEvent(fields as Event));
    } else if (id === 0) {
      this.#listener.onFrame(this, kind, fields);
    } else if (request) {
      const answer = kind === Kind.error ? errorOf(fields as ErrorFields) : (fields as never);
      this.#requests.delete(id);
      this.unansweredBytes -= request.bytes;
      request.callback(answer);
      if (kind === Kind.error && (answer.code === "no_quorum" || answer.code === "shutdown")) this.close(answer);
    }
  }
}

function frame(id: number, [kind, ...fields]: Request): Buffer {
  const bytes = encode([kind, id, ...fields], 4);
  bytes.writeUInt32BE(bytes.length - 4);
  return bytes;
}

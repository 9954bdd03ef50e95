import { isIP } from "node:net";
import { connect, type TLSSocket } from "node:tls";
import { type Credentials, checkBroker, checkIssuers, expiryOf } from "./credentials.js";
import { decodeFrame, errorOf, type Frame, type Limits, refusalOf, type Welcome } from "./decode.js";
import { advised, textOf, WaxwingError } from "./errors.js";
import { nameOf, type Server, type Target } from "./options.js";
import { dropTicket, findTicket, keepTicket } from "./tickets.js";
import { EventType, encode, Kind, type Request } from "./wire.js";

/** Silence is counted in ticks, so a blocked or frozen process does not blame the broker. */
export const tickMs = 250;
/** How long the broker may take to answer a ping, or to send WELCOME. */
const answerMs = 5000;
/** The slowest upload that is expected if the broker does not report its progress. */
const uploadBytesPerMs = 256;
const frameBytesMax = 17 << 20;
const protocol = "waxwing/1";

export type Answer<T> = T | WaxwingError;

interface Listener {
  onFrame(connection: Connection, frame: Frame): void;
  onEnd(connection: Connection, error: WaxwingError): void;
}

/** One TLS connection. It never keeps the process alive; the link does, while there is work. */
export class Connection {
  readonly credentials: Credentials;
  readonly server: string;
  readonly welcome: Promise<Welcome>;
  /** Until WELCOME brings the broker's limits, only a frame of the size of HELLO is allowed. */
  limits: Limits = { frameBytes: 8192, batchBytes: 0, recordBytes: 0, batchRecords: 0, windowBytes: 0 };
  /** The cluster's ID. It is empty until WELCOME has arrived. */
  cluster = "";
  /** The broker has resumed a TLS session. */
  resumed = false;
  /** From the last MEMBERS, which may come before the link uses the connection. */
  members: string[] = [];
  ended: WaxwingError | undefined;
  unansweredBytes = 0;
  /** When data last arrived. It uses the wall clock, which also runs while the machine is suspended. */
  heardAt = 0;
  /** The number of running request handlers that must answer over this connection. */
  calls = 0;
  readonly #socket: TLSSocket;
  readonly #listener: Listener;
  readonly #requests = new Map<number, { bytes: number; callback: (answer: Answer<never>) => void }>();
  #lastId = 0;
  #chunks: Buffer[] = [];
  #bufferedBytes = 0;
  #neededBytes = 4;
  #silentMs = 0;
  /** The value of `#silentMs` when the wait for the broker's answer began. */
  #pingedAt: number | undefined;
  /** The broker pings while a frame arrives, so a slow link is never silent. */
  #reportsProgress = false;

  /** Connects to one `address` of a server. Await `welcome` before use. */
  constructor(server: Server, address: string, target: Target, credentials: Credentials, listener: Listener) {
    this.credentials = credentials;
    this.server = nameOf(server);
    this.#listener = listener;

    const name = target.serverName || server.host;
    const features = ["plain", "progress", "zstd", "zstd_runs"];
    if (target.discovery) features.push("members");
    if (target.worker) features.push("worker");
    const offered = findTicket(credentials, name);

    // A resumed session shows no certificate, so it inherits the expiry.
    let expires = offered?.expires ?? 0;
    const socket = connect({
      host: address,
      port: server.port,
      servername: isIP(name) || name.startsWith("cn:") ? "" : name, // SNI carries only host names
      secureContext: credentials.context,
      session: offered?.session,
      ALPNProtocols: [protocol],
      rejectUnauthorized: true, // whatever NODE_TLS_REJECT_UNAUTHORIZED says
      checkServerIdentity: (_, cert) => {
        expires = expiryOf(cert, credentials);
        return checkBroker(name, cert, credentials.trustDomain) ?? checkIssuers(cert, credentials);
      },
    });
    this.#socket = socket.setNoDelay().unref();

    // Node checks nothing when it resumes, but it gives out tickets only after a check has passed.
    socket.on("session", (session) => keepTicket(credentials, name, { session, expires }));
    socket.on("data", (chunk: Buffer) => this.#onData(chunk));
    socket.on("error", (error) => {
      const explained = this.#explain(error);

      // The ticket may be the cause, and would then fail each attempt.
      if (explained.code === "tls") dropTicket(credentials, name);
      this.close(explained);
    });
    socket.on("close", () => this.close(new WaxwingError("connection", "the broker closed the connection")));

    // WELCOME answers HELLO, which is request 1. It is expected from now on, so that a failed handshake rejects it.
    this.welcome = new Promise((resolve, reject) => {
      this.#expect(0, (answer: Answer<Welcome>) => {
        if (answer instanceof WaxwingError) return reject(answer);
        this.cluster = answer.cluster;
        this.resumed = answer.resumed;
        this.limits = answer.limits;
        this.#reportsProgress = answer.features?.includes("progress");
        resolve(answer);
      });
    });

    socket.once("secureConnect", () => {
      if (socket.alpnProtocol !== protocol) this.close(advised("tls", "this is not a Waxwing port for clients", {}));
      else socket.write(encodeFrame(1, [Kind.hello, [1], "waxwing-mq/node", features]));
    });
  }

  get idle(): boolean {
    return this.#requests.size + this.calls === 0;
  }

  /** Sends a request. The callback is called once, and never before this returns. */
  ask<T extends Frame>(request: Request, callback: (answer: Answer<T>) => void): void {
    const bytes = encodeFrame(this.#lastId + 1, request);
    if (this.ended || bytes.length - 4 > this.limits.frameBytes) {
      const text =
        this.ended?.message ?? `the request has ${bytes.length} bytes; at most ${this.limits.frameBytes} fit`;
      const error = new WaxwingError(this.ended ? "connection" : "too_large", text, { outcome: "rejected" });
      queueMicrotask(() => callback(error));
      return;
    }

    this.#expect(bytes.length, callback);
    this.#socket.write(bytes);
  }

  /** Sends a frame whose answer does not matter. */
  tell(request: Request, id = 0): void {
    if (!this.ended) this.#socket.write(encodeFrame(id, request));
  }

  #expect(bytes: number, callback: (answer: Answer<never>) => void): void {
    this.#requests.set(++this.#lastId, { bytes, callback });
    this.unansweredBytes += bytes;
  }

  /** Pings a silent broker, and closes the connection if it stays silent. The times are those of PROTOCOL.md. */
  tick(waitsForRecords: boolean, holdsRecords: boolean): void {
    this.#silentMs += tickMs;
    const quietMs = this.#requests.size > 0 || holdsRecords ? 1000 : waitsForRecords ? 5000 : 15_000;

    // Before WELCOME no ping is sent, but the same deadline limits the handshake.
    if (this.#pingedAt === undefined && (this.#silentMs >= quietMs || !this.cluster)) {
      this.#pingedAt = this.#silentMs;
      if (this.cluster) this.tell([Kind.ping, 0], ++this.#lastId);
    }

    const overdueMs = this.#silentMs - (this.#pingedAt ?? Infinity) - answerMs;
    if (overdueMs >= 0 && overdueMs >= this.#uploadMs()) {
      this.close(new WaxwingError("connection", "the broker does not respond"));
    }
  }

  /**
   * Returns how long a slow upload may keep a healthy broker silent. Each answer ends the silence, so only one request
   * counts. The sum of all would grow faster than the silence while the program keeps publishing.
   */
  #uploadMs(): number {
    if (this.#reportsProgress) return 0;

    let largest = 0;
    for (const { bytes } of this.#requests.values()) largest = Math.max(largest, bytes);
    return largest / uploadBytesPerMs;
  }

  close(error: WaxwingError): void {
    if (this.ended) return;

    this.ended = error;
    this.#socket.destroy();
    this.#listener.onEnd(this, error);

    // Open requests may have reached the broker, so their outcome is unknown. Only HELLO gets the error itself.
    const lost = new WaxwingError("connection", error.message, { outcome: "unknown", cause: error });
    for (const [id, { callback }] of this.#requests) callback(id === 1 ? error : lost);
    this.#requests.clear();
  }

  /** Classifies an error of the socket as a network problem or a failed TLS handshake. */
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
    this.#bufferedBytes += chunk.length;

    // Chunks are joined only when a frame is complete, so that a large frame is not copied again for each chunk.
    if (this.#bufferedBytes < this.#neededBytes) return;

    let rest = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks);
    try {
      while (!this.ended) {
        this.#neededBytes = 4 + (rest.length < 4 ? 0 : rest.readUInt32BE());
        if (this.#neededBytes > 4 + frameBytesMax) throw new Error(`it has ${this.#neededBytes} bytes`);
        if (rest.length < this.#neededBytes) break;

        const { id, frame } = decodeFrame(rest.subarray(4, this.#neededBytes));
        rest = rest.subarray(this.#neededBytes);
        this.#onFrame(id, frame);
      }
    } catch (cause) {
      this.close(new WaxwingError("malformed", `read a frame of the broker: ${textOf(cause)}`, { cause }));
    }

    this.#chunks = rest.length > 0 ? [rest] : [];
    this.#bufferedBytes = rest.length;
  }

  #onFrame(id: number, frame: Frame): void {
    const { kind } = frame;
    const request = this.#requests.get(id);
    if (kind === Kind.ping) {
      this.tell([Kind.pong, frame.payload], id);
    } else if (kind === Kind.refused) {
      this.close(refusalOf(frame));
    } else if (kind === Kind.event && frame.type === EventType.closing) {
      this.close(refusalOf(frame));
    } else if (id === 0) {
      this.#listener.onFrame(this, frame);
    } else if (request) {
      const answer = kind === Kind.error ? errorOf(frame) : (frame as never);
      this.#requests.delete(id);
      this.unansweredBytes -= request.bytes;
      request.callback(answer);

      // This node cannot serve requests now. Closing makes the link try the next server.
      if (kind === Kind.error && (answer.code === "no_quorum" || answer.code === "shutdown")) this.close(answer);
    }
  }
}

function encodeFrame(id: number, [kind, ...fields]: Request): Buffer {
  const bytes = encode([kind, id, ...fields], 4);
  bytes.writeUInt32BE(bytes.length - 4);
  return bytes;
}

import { setImmediate } from "node:timers/promises";
import { checkInteger, WaxwingError } from "./errors.js";
import { Link } from "./link.js";
import { type ClientOptions, checkBoolean } from "./options.js";
import { Outbox } from "./outbox.js";
import { Producer } from "./producer.js";
import { Writer } from "./writer.js";

/** All that a client holds and knows of its cluster. */
export class Core {
  readonly link: Link;
  readonly outbox: Outbox;
  readonly producer: Producer;
  readonly writer: Writer;
  closing: Promise<void> | undefined;
  readonly #options: ClientOptions;

  constructor(options: ClientOptions) {
    this.#options = options;
    this.link = new Link(options);
    this.outbox = new Outbox(checkInteger("bufferBytes", options.bufferBytes ?? 64 << 20, 1));
    this.producer = new Producer(this.link, this.outbox, checkBoolean("compression", options.compression ?? true));
    this.writer = new Writer(this.link, this.outbox);
  }

  /** Returns this core, or its substitute while a test's broker is the default. */
  current(): Core {
    if (!substitutes || this.#options.servers) return this;

    const core = substitutes.get(this) ?? new Core({ ...this.#options, context: undefined });
    substitutes.set(this, core);
    return core;
  }

  /** Stops all streams, and then waits up to `timeout` milliseconds for open publishes. */
  close(timeout: number): Promise<void> {
    this.closing ??= this.#close(timeout);
    return this.closing;
  }

  async #close(timeout: number): Promise<void> {
    // The streams stop first, because their handlers may still publish.
    await Promise.all([...this.link.streams.values()].map((stream) => stream.stop()));
    await this.outbox.changed.within(timeout, () => this.outbox.count === 0);

    const left = this.outbox.count;
    if (left > 0) this.link.warn(new WaxwingError("closed", `closed with ${left} unacknowledged publishes`));
    this.link.close(closed());

    // Node reports unhandled rejections only between turns. A process.exit right after closing would hide them.
    await setImmediate();
  }
}

let substitutes: Map<Core, Core> | undefined;

/**
 * Gives each client without `servers` a new core, which reads the variables again and remembers nothing. The returned
 * function closes these, and the clients return to their own cores.
 */
export function substituteCores(): () => Promise<void> {
  if (substitutes) {
    throw new WaxwingError(
      "invalid",
      "another broker is the default; stop it first, or give broker.options to clients",
    );
  }

  const cores = new Map<Core, Core>();
  substitutes = cores;
  return async () => {
    // A handler that is finishing may use a further client. This loop visits its core, too.
    for (const core of cores.values()) await core.close(0);
    substitutes = undefined;
  };
}

export function closed(): WaxwingError {
  return new WaxwingError("closed", "the client is closed");
}

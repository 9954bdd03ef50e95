import { nameOf, parseServer, type Server } from "./options.js";

/** The servers that a client knows: those of its configuration, and the members of its cluster. */
export class Servers {
  readonly #configured: Server[];
  #learned: Server[] = [];
  /** The learned servers count only for the cluster with this ID. */
  #cluster = "";
  #lastUsed = "";

  constructor(configured: Server[]) {
    this.#configured = configured;
  }

  /** Begins with the server in use, or after a lost connection with the next one. */
  configured(lost: boolean): Server[] {
    const used = this.#configured.findIndex((server) => nameOf(server) === this.#lastUsed);
    const first = lost ? used + 1 : Math.max(used, 0);
    return [...this.#configured.slice(first), ...this.#configured.slice(0, first)];
  }

  /** Returns the members that are not configured, in random order, but the last one in use at the end. */
  learned(): Server[] {
    return this.#learned
      .map((server) => ({ server, rank: nameOf(server) === this.#lastUsed ? 1 : Math.random() }))
      .sort((a, b) => a.rank - b.rank)
      .map(({ server }) => server);
  }

  /** Only a configured server may lead to another cluster. */
  allows(server: Server, cluster: string): boolean {
    return cluster === this.#cluster || this.#configured.includes(server);
  }

  /** Notes a new connection. */
  use(server: Server, cluster: string): void {
    if (cluster !== this.#cluster) this.#learned = [];
    this.#cluster = cluster;
    this.#lastUsed = nameOf(server);
  }

  /** Replaces the learned servers. A list without a usable address says nothing. */
  learn(addresses: string[]): void {
    const members = addresses.flatMap((address) => parseServer(address) ?? []);
    const configured = this.#configured.map(nameOf);
    if (members.length > 0) this.#learned = members.filter((server) => !configured.includes(nameOf(server)));
  }
}

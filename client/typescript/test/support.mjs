import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { createInterface } from "node:readline";
import { Transform } from "node:stream";
import { test as nodeTest } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { Client } from "waxwing-mq";

export { after } from "node:test";

export const root = fileURLToPath(new URL("..", import.meta.url));
export const binary = process.env.WAXWING_BINARY || "waxwing";
export const exec = promisify(execFile);
export const range = (length) => Array.from({ length }, (_, i) => `${i}`);

export const test = (name, body) => nodeTest(name, { timeout: 180_000 }, body);

export async function cli(broker, ...args) {
  return (await exec(binary, args, { env: { ...process.env, ...broker.env } })).stdout;
}

/** Returns a client that the test closes, with the list of its warnings. */
export function clientOf(t, broker, options) {
  const warnings = [];
  const client = new Client({ ...broker.options, timeout: 90_000, onWarning: (w) => warnings.push(w), ...options });
  t.after(() => client.close({ timeout: 0 }));
  return Object.assign(client, { warnings });
}

export async function issue(broker, name, ...flags) {
  await cli(broker, "cert", "issue", name, "--pki", `${broker.dir}/pki`, "-o", `${broker.dir}/${name}`, ...flags);
  return { certFile: `${broker.dir}/${name}/${name}.crt`, keyFile: `${broker.dir}/${name}/${name}.key` };
}

export async function until(what, condition) {
  for (const deadline = Date.now() + 90_000; !(await condition()); await sleep(20)) {
    assert.ok(Date.now() < deadline, `waited in vain until ${what}`);
  }
}

export async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

export async function readAll(client, topics, options) {
  return collect(await client.subscribe(topics, { from: "earliest", stopAtEnd: true, ...options }));
}

export const texts = async (...args) => (await readAll(...args)).map((m) => m.text());

/** Creates a topic and a group of one name, with records. */
export async function fill(client, name, bodies, settings) {
  await client.topics.create(name);
  await client.groups.create(name, { topics: [name], ...settings });
  await Promise.all(bodies.map((body) => client.publish(name, body)));
}

export const settled = (client, group) =>
  until(`${group} is settled`, async () => (await client.groups.describe(group)).lag.records === 0);

/** Starts Node. `line()` returns the next line of its output, and `exit` its code and standard error. */
export function node(t, args, env, cwd = root) {
  const child = spawn(process.execPath, args, { cwd, env: { ...process.env, NODE_TEST_CONTEXT: undefined, ...env } });
  t.after(() => child.kill("SIGKILL"));
  let stderr = "";
  child.stderr.on("data", (text) => {
    stderr += text;
  });
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const exit = once(child, "close").then(([code]) => ({ code, stderr }));
  const line = async () => (await lines.next()).value ?? assert.fail(`no more output: ${(await exit).stderr}`);
  return Object.assign(child, { line, exit });
}

/** Runs a module that has a `client`. */
export function program(t, env, source, ...flags) {
  const head = `import { Client } from "waxwing-mq"; const client = new Client({ onWarning() {} });`;
  return node(t, [...flags, "--input-type=module", "-e", head + source], env);
}

export async function listen(t, server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => void server.close());
  return `127.0.0.1:${server.address().port}`;
}

/** Returns a stream that passes bytes on at a rate. It catches up after a pause of this process. */
function throttle(bytesPerSecond) {
  let due;
  return new Transform({
    transform(bytes, _, done) {
      due = (due ?? performance.now()) + (1000 * bytes.length) / bytesPerSecond;
      setTimeout(() => done(null, bytes), Math.max(due - performance.now(), 0));
    },
  });
}

/** Stands between a client and a node. While `deaf`, it drops what the node sends. While `down`, it takes nobody. */
export async function proxyOf(t, address, { uploadBytesPerSecond } = {}) {
  const sockets = new Set();
  const proxy = { deaf: false, down: false, cut: () => [...sockets].map((socket) => socket.destroy()) };
  proxy.stall = () => [...sockets].map((socket) => socket.unpipe().pause());
  const server = createServer((near) => {
    if (proxy.down) return near.destroy();
    const far = connect(Number(address.split(":").pop()), "127.0.0.1");
    const upload = uploadBytesPerSecond ? near.pipe(throttle(uploadBytesPerSecond)) : near;
    upload.pipe(far);
    far.on("data", (bytes) => proxy.deaf || near.write(bytes));
    for (const socket of [near, far]) {
      sockets.add(socket.setNoDelay());
      socket.on("error", () => {}).on("close", () => [near.destroy(), far.destroy(), sockets.delete(socket)]);
    }
  });
  t.after(proxy.cut);

  // With discovery, a client would go around the proxy.
  const servers = await listen(t, server);
  const env = { WAXWING_SERVER: servers, WAXWING_DISCOVERY: "off" };
  return Object.assign(proxy, { options: { servers, discovery: false }, env });
}

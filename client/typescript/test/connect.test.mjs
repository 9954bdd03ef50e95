import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { chmodSync, copyFileSync, readFileSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { basename } from "node:path";
import tls from "node:tls";
import { decode, encode } from "@msgpack/msgpack";
import { startBroker } from "waxwing-mq/testing";
import {
  after,
  cli,
  clientOf,
  fill,
  issue,
  listen,
  program,
  proxyOf,
  range,
  settled,
  test,
  until,
} from "./support.mjs";

const broker = await startBroker();
after(broker.stop);
const pem = ({ certFile, keyFile }) => ({ cert: readFileSync(certFile), key: readFileSync(keyFile) });

/** A TLS server with a certificate of the broker's CA. */
function impostor(t, files, onSocket, ALPNProtocols = ["waxwing/1"]) {
  return listen(
    t,
    tls.createServer({ ...pem(files), ALPNProtocols }, (socket) => onSocket(socket.on("error", () => {}))),
  );
}

function frame(...fields) {
  const body = encode(fields);
  return Buffer.concat([Buffer.from([0, 0, body.length >> 8, body.length]), body]);
}

const brokerFiles = await issue(broker, "fake", "--role", "broker", "--ip", "127.0.0.1");
const limits = [1e6, 1e6, 1e6, 1000, 1e6, 10, "new"];
const welcome = (cluster, ...more) =>
  frame(2, 1, 1, "n", cluster, "", "", "me", false, 0, 0, limits, ["plain"], "", "", [0, 0], ...more);

test("options come before variables, and those before the context", async (t) => {
  const [a, b] = [await issue(broker, "a"), await issue(broker, "b")];
  const context = (files) => ({
    servers: broker.options.servers,
    cert: files.certFile,
    key: files.keyFile,
    ca: broker.options.caFile,
  });
  const contexts = { version: 1, current: "a", contexts: { a: context(a), b: context(b) } };
  contexts.contexts.a.cert = basename(a.certFile); // from the folder of the file
  writeFileSync(`${broker.dir}/a/contexts.json`, JSON.stringify(contexts));
  const who = (env, options) => {
    const source = `console.log(await new Client(${JSON.stringify(options ?? {})}).connect().catch((e) => e.message))`;
    return program(t, { WAXWING_CONFIG_DIR: `${broker.dir}/a`, ...env }, source).line();
  };
  const envOfB = { WAXWING_CERT: b.certFile, WAXWING_KEY: b.keyFile };
  assert.match(await who({}), /client\/a$/);
  assert.match(await who({ WAXWING_CONTEXT: "b" }), /client\/b$/);
  assert.match(await who(envOfB), /client\/b$/);
  assert.match(await who(envOfB, a), /client\/a$/);
  assert.match(await who({ ...envOfB, WAXWING_SERVER: "localhost:1" }, { context: "a" }), /client\/a$/);
  assert.match(await who({ WAXWING_WORKLOAD_API: "unix:///agent" }, { context: "b" }), /client\/b$/);

  const contradicting = { WAXWING_CONFIG_DIR: `${broker.dir}/a`, WAXWING_CONTEXT: "a", WAXWING_SERVER: "localhost:1" };
  const warns = "await new Client({ onWarning: (w) => console.log(w.message) }).connect()";
  assert.match(await program(t, contradicting, warns).line(), /WAXWING_SERVER names localhost:1/);

  assert.match(await who({}, { context: "" }), /context is empty/);
  assert.match(await who({}, { servers: [] }), /servers is empty/);
  assert.match(await who({}, { keyFile: "" }), /keyFile is empty/);
  assert.match(await who({ WAXWING_CONTEXT: "" }), /WAXWING_CONTEXT is empty/);
  assert.match(await who({ WAXWING_SERVER: "" }), /WAXWING_SERVER is empty/);

  assert.match(await who({ WAXWING_CONTEXT: "c" }), /"c" does not exist/);
  assert.match(await who({ WAXWING_DISCOVERY: "no" }), /on or off/);
  assert.match(
    await clientOf(t, broker, { ...pem(b), ca: readFileSync(broker.options.caFile) }).connect(),
    /client\/b$/,
  );
});

test("each step of connecting fails with an error that can be caught", async (t) => {
  const open = await issue(broker, "open");
  chmodSync(open.keyFile, 0o644);
  const other = `${broker.dir}/other`;
  await cli(broker, "pki", "init", other, "--trust-domain", "other.example");
  const fake = (bytes, ...alpn) => impostor(t, brokerFiles, (socket) => socket.end(bytes), ...alpn);
  const cases = [
    [{ certFile: "/no/such" }, "options", /no such file/],
    [{ keyFile: brokerFiles.keyFile }, "options", /does not belong/],
    [{ cert: "me.crt" }, "options", /certFile/],
    [open, "options", /chmod 600/],
    [{ servers: "https://x:1" }, "options", /HOST:PORT/],
    [{ discovery: "off" }, "options", /true or false/],
    [{ caFile: `${other}/roots.crt` }, "tls", /refused the server/],
    [{ serverName: "elsewhere.example" }, "tls", /elsewhere.example/],
    [{ trustDomain: "other.example" }, "tls", /not spiffe:\/\/other.example\/broker/],
    [{ servers: await fake("", null) }, "tls", /not a Waxwing port/],
    [brokerFiles, "identity", /cert inspect/],
    [{ servers: "127.0.0.1:1" }, "connection", /ECONNREFUSED/],
    [
      {
        servers: await listen(
          t,
          createServer((socket) => socket.resetAndDestroy()),
        ),
      },
      "connection",
      /ECONNRESET|disconnected/,
    ],
    [{ servers: await fake(Buffer.from([255, 255, 255, 255])) }, "connection", /read a frame/],
    [{ servers: await fake(frame(2, 1)) }, "connection", /connect to/],
    [{ servers: await fake(welcome("old", "new", [])) }, "connection", /fenced/],
  ];
  for (const [options, code, message] of cases) {
    const client = clientOf(t, broker, options);
    const error = await Promise.race([
      client.publish("never", "").catch((error) => error),
      until("it fails", () => client.warnings.length > 0 || client.failed).then(() => client.warnings[0]),
    ]);
    client.failed = true;
    assert.match(error.message, message);
    assert.equal(error.code, code, error.message);
    await client.close({ timeout: 0 });
  }
  await clientOf(t, broker, { ...open, keyMode: "any" }).connect();
});

test("only a broker of the trust domain passes as a server", async () => {
  const { checkBroker } = await import("../dist/credentials.js");
  const passes = (name, subjectaltname) => !checkBroker(name, { subject: { CN: "n1.x" }, subjectaltname }, "td");
  const uris = (...list) => ["DNS:h", ...list.map((uri) => `URI:spiffe://${uri}`)].join(", ");
  assert.ok(passes("h", uris("td/broker/n1")) && passes("h", uris()) && passes("cn:*.x") && passes("cn:n1.x"));
  for (const bad of [["td/client/n1"], ["td2/broker/n1"], ["td/broker/n1/x"], ["td/broker/n1", "td/broker/n2"]]) {
    assert.ok(!passes("h", uris(...bad)), `${bad}`);
  }
  assert.ok(!passes("n1.x") && !passes("cn:*") && !passes("cn:n1.x", "DNS:h") && !passes("cn:n2.x"));
});

test("a later broker may add fields, kinds, events and codes", async (t) => {
  const error = (id, retry) => frame(4, id, 999, 0, "new trouble", "", "", 0, 0, 0, 0, retry, [], "new");
  const answers = [
    Buffer.concat([welcome("c", "", [], "new"), frame(250, 0, "new"), frame(5, 0, 99, 0, "", 0, 0, 0, "", false)]),
    error(2, true),
    frame(37, 3, { info: { name: "t", new: 1 }, new: 1 }),
    error(4, false),
  ];
  const servers = await impostor(t, brokerFiles, (socket) => socket.on("data", () => socket.write(answers.shift())));
  const client = clientOf(t, broker, { servers });
  assert.equal((await client.topics.describe("t")).name, "t");
  await assert.rejects(client.topics.describe("t"), { code: "code_999", retryable: false });
});

test("a fence is carried to the cluster that it replaces, which is then not used", async (t) => {
  const fence = ["old", "new", 1, Buffer.from("signer"), Buffer.from("signature")];
  const received = [];
  const current = await impostor(t, brokerFiles, (s) => s.once("data", () => s.end(welcome("new", "", [fence]))));
  const old = await impostor(t, brokerFiles, (socket) => {
    socket.once("data", () =>
      socket.on("data", (bytes) => received.push(bytes) && socket.write(frame(8, 2, 0))).write(welcome("old")),
    );
  });
  const client = clientOf(t, broker, { servers: [current, old] });
  client.publish("t", "x").catch(() => {});
  await until("the old cluster is asked twice", () => received.length >= 2);
  assert.deepEqual(received.slice(0, 2), Array(2).fill(frame(149, 2, ...fence)));
});

test("sessions are resumed, and a renewed certificate is used without losing work", async (t) => {
  const [files, proxy] = [await issue(broker, "renew"), await proxyOf(t, broker.options.servers[0])];
  const connects = t.mock.method(tls, "connect");
  const socket = () => connects.mock.calls.at(-1).result;
  const client = clientOf(t, broker, { ...files, ...proxy.options });
  await fill(client, "renew", ["0"]);
  proxy.cut();
  await client.topics.describe("renew");
  assert.ok(socket().isSessionReused());
  const [old, attempts, subscription] = [socket(), [], await client.subscribe("renew")];
  const closed = once(old, "close");
  void client.consume("renew", (d) => attempts.push(d.attempt) && closed);
  await client.respond("renew", () => until("it has moved", () => socket() !== old).then(() => "answer"));
  const reply = client.request("renew", "");
  await until("the handler runs", () => attempts.length > 0);
  client.warnings.length = 0;
  await cli(broker, "cert", "renew", files.certFile, "--pki", `${broker.dir}/pki`);
  let count = 0;
  while (!old.destroyed) await client.publish("renew", `${count++}`);
  assert.equal((await reply).text(), "answer");
  assert.equal((await client.request("renew", "")).text(), "answer");
  for (const i of range(count)) assert.equal((await subscription.read()).text(), i);
  await settled(client, "renew");
  assert.ok(!socket().isSessionReused());
  assert.equal(socket().getCertificate().serialNumber, new X509Certificate(pem(files).cert).serialNumber);
  assert.deepEqual([attempts, client.warnings], [Array(count + 1).fill(1), []]);
});

test("during a renewal the key may be in KEY.new, and a damaged file changes nothing", async (t) => {
  const [files, proxy] = [await issue(broker, "half"), await proxyOf(t, broker.options.servers[0])];
  copyFileSync(files.keyFile, `${files.keyFile}.new`);
  copyFileSync(brokerFiles.keyFile, files.keyFile);
  const client = clientOf(t, broker, { ...files, ...proxy.options });
  await client.connect();
  writeFileSync(files.certFile, "");
  proxy.cut();
  await client.publish("half", "x");
  assert.ok(client.warnings.some((w) => /keep the old certificate/.test(w.message)));
});

test("a revoked worker ends with an error", async (t) => {
  const client = clientOf(t, broker, await issue(broker, "thief"));
  await fill(client, "thief", ["x"]);
  const ended = assert.rejects(
    client.consume("thief", () => {}),
    { code: "revoked" },
  );
  await settled(client, "thief");
  await cli(broker, "revoke", "add", "--identity", await client.connect(), "--yes");
  await ended;
  await assert.rejects(client.publish("thief", "x"), { code: "revoked", outcome: "rejected" });
});

test("closing returns and the process ends, whatever the connection does", async (t) => {
  await fill(clientOf(t, broker), "close", []);
  const source = `
    const worker = client.consume("close", () => {}, { grace: 100 });
    await client.respond("close", () => {}, { grace: 100 });
    await client.subscribe("close");
    console.log("connected");
    for await (const _ of process.stdin);
    const publish = client.publish("close", "x").then(() => "stored", (error) => error.code);
    await client.close({ timeout: Number(process.env.CLOSE_MS) });
    await worker;
    console.log(await publish, await client.publish("close", "x").catch((error) => error.code));`;
  const run = async (state) => {
    const proxy = await proxyOf(t, broker.options.servers[0]);
    const env = { ...broker.env, ...proxy.env, CLOSE_MS: state === "up" ? 60_000 : 100 };
    const child = program(t, env, source);
    await child.line();
    Object.assign(proxy, { down: state === "down", deaf: state !== "up" });
    if (state === "down" || state === "handshake") proxy.cut();
    child.stdin.end();
    assert.equal(await child.line(), state === "up" ? "stored closed" : "closed closed");
    assert.deepEqual(await child.exit, { code: 0, stderr: "" });
  };
  await Promise.all(["up", "down", "deaf", "handshake"].map(run));
});

test("a failed publish that nobody has seen is reported before closing returns", async (t) => {
  await clientOf(t, broker).topics.create("unseen", { maxMessageBytes: 1000 });
  for (const options of ["{}", `{ idempotencyKey: "k" }`, "{ misspelt: 1 }"]) {
    const source = `
      client.publish("unseen", "x".repeat(2000), ${options});
      await client.close({ timeout: 60_000 });
      process.exit(0);`;
    const { code, stderr } = await program(t, broker.env, source).exit;
    assert.equal(code, 1, options);
    assert.match(stderr, /publish to unseen/);
  }
});

test("a publish that closing gives up on is reported before closing returns", async (t) => {
  for (const options of ["{}", `{ idempotencyKey: "k" }`]) {
    const proxy = await proxyOf(t, broker.options.servers[0]);
    const source = `
      await client.publish("given-up", "answered");
      console.log("connected");
      for await (const _ of process.stdin);
      client.publish("given-up", "unanswered", ${options});
      await client.close({ timeout: 50 });
      process.exit(0);`;
    const child = program(t, { ...broker.env, ...proxy.env }, source);
    await child.line();
    proxy.deaf = true;
    child.stdin.end();

    const { code, stderr } = await child.exit;
    assert.equal(code, 1, options);
    assert.match(stderr, /publish to given-up/);
  }
});

test("variables may hold PEM text, and no error shows a key", async (t) => {
  const { cert, key } = pem(broker.options);
  const connect = (WAXWING_KEY) => {
    const env = { ...broker.env, WAXWING_CERT: `${cert}`, WAXWING_KEY };
    return program(t, env, "console.log(JSON.stringify(await client.connect().catch((e) => e.message)))").line();
  };
  assert.match(await connect(`${key}`), /^"spiffe:/);
  assert.match(await connect(key.toString("base64")), /^"connect: .*if it is base64, decode it"$/);
  assert.match(await connect(`wxt1_${"marked_".repeat(12)}`), /^"connect: .*if it is base64, decode it"$/);
});

test("PEM may have a byte order mark, and lack a line end", async (t) => {
  const { cert, key } = pem(broker.options);
  const ca = readFileSync(broker.options.caFile, "utf8");
  const joined = { cert: `${cert}`.trimEnd() + ca, key: `\ufeff${key}`, ca: ca.trimEnd() + ca };
  assert.match(await clientOf(t, broker, joined).connect(), /^spiffe:/);
});

test("wrong options and handlers are refused, and nothing is done", async (t) => {
  const client = clientOf(t, broker);
  await fill(client, "wrong", []);
  const stop = { signal: AbortSignal.timeout(30_000) };
  const calls = {
    'option "server"': async () => clientOf(t, broker, { server: "other:7420" }),
    'option "delay"': () => client.publish("wrong", "x", { delay: 60_000 }),
    'option "idempotencyKey"': () => client.publishAtomic([{ topic: "wrong", body: "x", idempotencyKey: "k" }]),
    'option "expectOffset"': () => client.schedule("wrong", "x", { delay: 0, expectOffset: 9 }),
    "either delay or at": () => client.schedule("wrong", "x", { delay: 60_000, at: 1 }),
    AbortSignal: () => client.publish("wrong", "x", { signal: new AbortController() }),
    Uint8Array: () => client.publish("wrong", "x", { key: new DataView(new ArrayBuffer(8)) }),
    'option "start"': () => client.subscribe("wrong", { start: "earliest" }),
    '"latest", "earliest"': () => client.subscribe("wrong", { from: "beginning" }),
    'option "concurency"': () => client.consume("wrong", () => {}, { concurency: 8, ...stop }),
    "concurrency is '8'": () => client.consume("wrong", () => {}, { concurrency: "8", ...stop }),
    "maxDeliver is NaN": () => client.groups.create("nan", { topics: ["wrong"], maxDeliver: Number.NaN }),
    "not a generator": () => client.consume("wrong", async function* () {}, stop),
    "must be a function": () => client.respond("wrong", undefined),
    'option "timeoutMs"': () => client.request("wrong", "x", { timeoutMs: 1 }),
  };
  const failures = await Promise.all(Object.values(calls).map((call) => call().catch((error) => error)));
  const missed = Object.keys(calls).filter(
    (text, i) => failures[i]?.code !== "invalid" || !failures[i].message.includes(text),
  );
  assert.deepEqual(missed, []);
  assert.equal((await client.topics.describe("wrong")).records, 0);
});

test("every code of the reference has its name", async () => {
  const { brokerError } = await import("../dist/errors.js");
  const page = readFileSync(new URL("../../../docs/reference/errors.md", import.meta.url), "utf8");
  const codes = [...page.matchAll(/^## (\d+) (\w+)$/gm)];
  assert.ok(codes.length > 0);
  for (const [, number, name] of codes) assert.equal(brokerError(Number(number), "", {}).code, name);
});

/** A server that answers each SUBSCRIBE with the offsets 0 and 1 of the topic t, whose bodies name the cluster. */
async function serveTwoRecords(t) {
  const server = { cluster: "old" };
  const answer = (socket, [kind, id, sub, , , , , , cursors]) => {
    if (kind === 1) socket.write(welcome(server.cluster));
    if (kind !== 24) return;

    Object.assign(server, { socket, cursors });
    const records = Buffer.concat(range(2).map((i) => encode([null, null, Buffer.from(server.cluster + i), null])));
    const run = ["t", 0, 1, 1, 0, 2, 0, 0, "p", Buffer.alloc(32), 1, [], records];
    socket.write(frame(25, id, 1, [["t", 0, 1, 0, 2]]));
    socket.write(frame(30, 0, sub, 20, 2, [run], [["t", 0, 1, 2]]));
  };

  server.servers = await impostor(t, brokerFiles, (socket) => {
    let rest = Buffer.alloc(0);
    socket.on("data", (bytes) => {
      rest = Buffer.concat([rest, bytes]);
      while (rest.length >= 4 && rest.length >= 4 + rest.readUInt32BE()) {
        const end = 4 + rest.readUInt32BE();
        answer(socket, decode(rest.subarray(4, end)));
        rest = rest.subarray(end);
      }
    });
  });
  return server;
}

test("in a restored cluster, a subscription with onGap starts again, and one without it ends", async (t) => {
  const server = await serveTwoRecords(t);
  const client = clientOf(t, broker, { servers: server.servers });
  const seen = [];
  const tolerant = await client.subscribe("t", { onGap: (gap) => seen.push(gap.code) });
  const strict = await client.subscribe("t");
  for (const _ of range(2)) await strict.read();

  server.cluster = "new";
  server.socket.destroy();
  for (const _ of range(4)) seen.push((await tolerant.read()).text());
  assert.deepEqual([seen, server.cursors], [["old0", "old1", "recreated", "new0", "new1"], []]);
  await assert.rejects(strict.read(), { code: "wrong_cluster" });
});

test("a partition whose cursor does not fit into SUBSCRIBE repeats no record", async (t) => {
  const server = await serveTwoRecords(t);
  const client = clientOf(t, broker, { servers: server.servers });
  const cursors = range(10_001).map((i) => ({ topic: "t", partition: 10_000 - i, incarnation: 1, offset: 1 }));
  await assert.rejects(client.subscribe("t", { cursors, from: "latest" }), { code: "invalid" });

  const subscription = await client.subscribe("t", { cursors });
  const message = await subscription.read();
  assert.deepEqual([server.cursors.length, message.offset, message.text()], [10_000, 1, "old1"]);
});
